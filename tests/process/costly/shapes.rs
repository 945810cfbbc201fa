//! Legal values that cost the most to parse, indent, compare or render.

use llm_config_values::json::{RESERVED_KEY, quoted};
use rand::Rng as _;
use rand::rngs::StdRng;

/// As large and deep as a value can be inside a proposal or a rollout.
const FULL_BYTES: usize = 940 << 10;
const DEPTH: usize = 58;

/// `make test` uses smaller values and lower caps, because the full size takes minutes.
pub fn is_full_size() -> bool {
    std::env::var_os("COSTLY_FULL_SIZE").is_some()
}

fn bytes() -> usize {
    if is_full_size() { FULL_BYTES } else { FULL_BYTES / 16 }
}

/// Each call returns a value that differs from the previous one throughout.
pub type Shape = fn(&mut StdRng) -> String;

fn fill(size: usize, separator: &str, mut item: impl FnMut(usize) -> String) -> String {
    let mut text = item(0);
    for index in 1.. {
        if text.len() >= size {
            break;
        }
        text += separator;
        text += &item(index);
    }
    text
}

fn nested(depth: usize, inner: &str) -> String {
    "[".repeat(depth) + inner + &"]".repeat(depth)
}

fn digit(random: &mut StdRng) -> String {
    char::from(random.random_range(b'0'..=b'9')).into()
}

fn digits(size: usize, random: &mut StdRng) -> String {
    fill(size, ",", |_| digit(random))
}

pub fn flat_digits(random: &mut StdRng) -> String {
    nested(1, &digits(bytes(), random))
}

pub fn empty_strings(_: &mut StdRng) -> String {
    nested(1, &fill(bytes(), ",", |_| quoted("")))
}

pub fn deep_digits(random: &mut StdRng) -> String {
    nested(DEPTH, &digits(bytes(), random))
}

pub fn containers(random: &mut StdRng) -> String {
    nested(1, &fill(bytes(), ",", |_| nested(DEPTH - 1, &digit(random))))
}

pub fn many_keys(random: &mut StdRng) -> String {
    format!("{{{}}}", fill(bytes(), ",", |index| format!(r#""{index:x}":{}"#, digit(random))))
}

/// Every item looks like a credential, and has a path of half a megabyte.
pub fn long_path(random: &mut StdRng) -> String {
    let strings =
        fill(bytes() / 2, ",", |_| quoted(&format!("sk-{:032x}", random.random::<u128>())));
    format!(r#"{{"{}":[{strings}]}}"#, "k".repeat(bytes() / 2))
}

pub fn deep_lines(random: &mut StdRng) -> String {
    nested(DEPTH, &format!(r#""{}""#, fill(bytes(), r"\n", |_| digit(random))))
}

/// One line, in which every other character is shown as a symbol.
pub fn invisible_text(random: &mut StdRng) -> String {
    format!(r#""{}""#, fill(bytes(), "\u{7f}", |_| digit(random)))
}

pub fn unclosed_tags(random: &mut StdRng) -> String {
    format!(r#""{}""#, fill(bytes(), r"{% {# \\{{ ${ a://b:", |_| digit(random)))
}

pub fn many_variables(random: &mut StdRng) -> String {
    let version = random.random_range('a'..='z');
    let declared = fill(bytes() / 3, ",", |index| format!(r#""{version}{index}":"""#));
    let content = fill(bytes() / 2, "", |index| format!(r"\\{{{{{version}{index}}}}}"));
    format!(
        r#"{{"messages":[{{"role":"user","content":"{content}"}}],"variables":{{{declared}}}}}"#
    )
}

pub fn many_messages(random: &mut StdRng) -> String {
    let message =
        |index| format!(r#"{{"role":"user","content":"{{{{v{index}_{}}}}}"}}"#, digit(random));
    format!(r#"{{"messages":[{}]}}"#, fill(bytes(), ",", message))
}

pub fn many_parts(random: &mut StdRng) -> String {
    let parts = digits(bytes() / 2, random);
    let tools = digits(bytes() / 2, random);
    format!(
        r#"{{"messages":[{{"role":"user","content":[{parts}]}}],"params":{{"tools":[{tools}]}}}}"#
    )
}

pub fn many_deployments(random: &mut StdRng) -> String {
    let deployment = |index| {
        let key = format!("os.environ/K{index}_{}", digit(random));
        format!(r#"{{"litellm_params":{{"model":"openai/{index}","api_key":"{key}"}}}}"#)
    };
    nested(1, &fill(bytes(), ",", deployment))
}

/// This is one level deep, but `serde_json` would parse each string with a new depth limit.
pub fn reserved_keys(random: &mut StdRng) -> String {
    let mut value = digit(random);
    while value.len() < bytes() * 3 / 4 {
        let text = nested(100, &value).replace('\\', r"\u005c").replace('"', r"\u0022");
        value = format!(r#"{{"{RESERVED_KEY}":"{text}"}}"#);
    }
    value
}
