//! Recognizes values by their contents alone. Each check takes linear time, because nodes run them on
//! values of up to 1 MiB.

use super::VARIABLE;

/// The prefixes of well-known providers' keys, and of this product's tokens.
const KEY_PREFIXES: &str = "sk- sk_live_ sk_test_ AIza AKIA ghp_ github_pat_ glpat- gsk_ lcm_ \
    lsv2_ nvapi- pcsk_ r8_ tvly- whsec_ xoxb-";
/// Key prefixes that also start the names of models, as in `xai-grok-2-vision-1212`.
const KEY_OR_MODEL_PREFIXES: &str = "hf_ pplx- xai-";
/// URLs whose path is a credential.
const WEBHOOK_PREFIXES: [&str; 2] =
    ["https://hooks.slack.com/", "https://discord.com/api/webhooks/"];
/// The prefixes of references to a variable or to a secret manager.
const REFERENCE_PREFIXES: &str = "env: env/ op:// vault: ref+ arn:aws:secretsmanager: arn:aws:ssm: \
    @Microsoft.KeyVault(";
/// The delimiters around a variable in shells, templates and configuration libraries.
const REFERENCE_DELIMITERS: [(&str, &str); 10] = [
    ("${", "}"),
    ("{{", "}}"),
    ("{env:", "}"),
    ("$(", ")"),
    ("env(", ")"),
    ("%(", ")s"),
    ("%env(", ")%"),
    ("<%=", "%>"),
    ("@format {", "}"),
    ("ENC[", "]"),
];
const KEY_FILE_EXTENSIONS: [&str; 5] = [".json", ".pem", ".key", ".crt", ".p12"];

const KEY_LENGTH_MIN: usize = 20;
/// Names such as `support-assistant-v2` have shorter parts between their separators.
const RANDOM_PART_LENGTH_MIN: usize = 10;
/// The length of a full line of a PEM block.
const PEM_LINE_LENGTH: usize = 64;
const PROSE_WORDS_MIN: usize = 4;

/// Returns true if a value is a credential under any name.
pub(super) fn has_credential_format(text: &str) -> bool {
    if is_private_key(text) {
        return true;
    }
    let token = without_scheme(text);
    let is_authorization = token.len() < text.len() && is_random(token);
    // The default in `${NAME:-DEFAULT}` is a literal.
    let default = text.strip_suffix('}').and_then(|rest| rest.rsplit_once(":-"));
    let is_match = is_authorization
        || is_provider_key(token)
        || is_webhook(text)
        || default.is_some_and(|(_, default)| is_provider_key(default))
        || text.contains("://") && text.split_whitespace().any(has_url_password)
        || text.contains('=') && has_password_parameter(text);
    is_match && !is_prose(text)
}

/// Returns true if a value is a placeholder that another tool resolves, or is built from one, such as
/// `${OPENAI_API_KEY}` or `postgres://app:${DB_PASSWORD}@db`.
pub(crate) fn is_reference(text: &str) -> bool {
    let text = without_scheme(text.trim());
    if is_placeholder(text) || is_stand_in(text) {
        return true;
    }
    // Searching for one character is much faster than the searches below.
    if !text.contains('{') && !text.contains('/') {
        return false;
    }
    // A random password can contain `${`, but hardly a variable's name after it.
    let has_variable = text.split("${").skip(1).any(|rest| {
        rest.split_once('}')
            .is_some_and(|(inner, _)| inner.split(':').next().is_some_and(is_variable))
    });
    let is_composed = has_variable
        || [VARIABLE, "{{env.", "{{ env."].iter().any(|start| text.contains(start))
        || url_password(text).is_some_and(is_placeholder);
    is_composed && !text.contains('\n') && !is_prose(text)
}

/// Returns true if the whole text is one reference.
fn is_placeholder(text: &str) -> bool {
    let is_delimited = REFERENCE_DELIMITERS.iter().any(|(open, close)| {
        let inner = text.strip_prefix(open).and_then(|rest| rest.strip_suffix(close));
        inner.is_some_and(|inner| !inner.is_empty() && !inner.contains(open))
    });
    let has_prefix = REFERENCE_PREFIXES.split(' ').any(|prefix| text.starts_with(prefix));
    let windows_name = text.strip_prefix('%').and_then(|rest| rest.strip_suffix('%'));
    is_delimited
        || text.starts_with(VARIABLE)
        || has_prefix && !text.contains(char::is_whitespace)
        || text.strip_prefix('$').or(windows_name).is_some_and(is_variable)
}

/// Returns true for what users write in place of a key: `<your-api-key>`, or what remains of the YAML
/// `!ENV OPENAI_API_KEY` after they have quoted it or removed its tag.
fn is_stand_in(text: &str) -> bool {
    if let Some(hint) = text.strip_prefix('<').and_then(|rest| rest.strip_suffix('>')) {
        return hint.chars().all(|char| char.is_ascii_alphabetic() || " -_".contains(char));
    }
    match text.split_once(' ') {
        Some((tag, name)) => tag.starts_with('!') && is_variable(name),
        None => text.ends_with("_API_KEY") && is_variable(text),
    }
}

/// Returns true for a conventional variable name. `A1B2` is more likely a part of a password.
pub(super) fn is_variable(name: &str) -> bool {
    let has_digit = name.contains(|char: char| char.is_ascii_digit());
    name.starts_with(|char: char| char.is_ascii_uppercase())
        && name.chars().all(|char| matches!(char, 'A'..='Z' | '0'..='9' | '_'))
        && (name.contains('_') || !has_digit)
}

/// Removes the scheme from the value of an `Authorization` header.
pub(super) fn without_scheme(text: &str) -> &str {
    let Some((scheme, token)) = text.split_once(' ') else { return text };
    let is_scheme = ["Bearer", "Basic", "Token"].iter().any(|it| scheme.eq_ignore_ascii_case(it));
    if is_scheme { token } else { text }
}

/// Returns true for human language, as opposed to a command, a connection string or embedded JSON.
pub(super) fn is_prose(text: &str) -> bool {
    let text = without_scheme(text.trim_start());
    let mut words = text.split_whitespace();
    let Some(first) = words.next() else { return false };
    let is_json = text.starts_with('{') && text[1..].trim_start().starts_with('"');
    let is_connection_string = text.split_once('=').is_some_and(|(name, rest)| {
        name.split(' ').count() <= 2 && rest.contains(';') && !text.contains('\n')
    });
    if is_json || is_connection_string {
        return false;
    }
    // Chinese, Japanese and Thai have no spaces between words.
    let is_unspaced_script = |char: char| char >= '\u{e00}' && char.is_alphabetic();
    let is_word = |word: &str| {
        let letters = word.trim_end_matches(['.', ',', ':', '!', '?']);
        !letters.is_empty() && letters.chars().all(char::is_alphabetic)
    };
    let starts_sentence = is_word(first) && first.starts_with(char::is_uppercase);
    first.starts_with(is_unspaced_script)
        || starts_sentence && words.next().is_some()
        || text.split_whitespace().filter(|word| is_word(word)).nth(PROSE_WORDS_MIN - 1).is_some()
}

fn is_opaque(text: &str) -> bool {
    text.len() >= KEY_LENGTH_MIN
        && text.contains(|char: char| char.is_ascii_digit())
        && text.chars().all(|char| char.is_ascii_alphanumeric() || "+-./:=_".contains(char))
}

/// Returns true for generated text, such as hex, base64 or a UUID.
pub(super) fn is_random(text: &str) -> bool {
    let is_random_part = |part: &str| {
        let has = |class: fn(&u8) -> bool| part.as_bytes().iter().any(class);
        let has_both_cases = has(u8::is_ascii_uppercase) && has(u8::is_ascii_lowercase);
        part.len() >= RANDOM_PART_LENGTH_MIN && (has(u8::is_ascii_digit) || has_both_cases)
    };
    is_opaque(text) && text.split(|char: char| !char.is_ascii_alphanumeric()).any(is_random_part)
}

pub(super) fn is_provider_key(text: &str) -> bool {
    let has_prefix = |list: &str| list.split(' ').any(|prefix| text.starts_with(prefix));
    text.len() >= KEY_LENGTH_MIN
        && (has_prefix(KEY_PREFIXES) && is_opaque(text)
            || has_prefix(KEY_OR_MODEL_PREFIXES) && is_random(text))
}

/// Returns false if no part of `text` can be a provider's key. This is much faster than masking it.
pub(super) fn could_contain_key(text: &str) -> bool {
    let ends_key = |byte: &u8| !byte.is_ascii_alphanumeric() && !matches!(byte, b'-' | b'_');
    let mut words = text.as_bytes().split(ends_key);
    words.any(|word| word.len() >= KEY_LENGTH_MIN && word.iter().any(u8::is_ascii_digit))
}

pub(super) fn is_webhook(text: &str) -> bool {
    WEBHOOK_PREFIXES.iter().any(|prefix| text.starts_with(prefix)) && is_opaque(text)
}

/// Returns true for a PEM block or a file that has one, but not for prose about its first line.
fn is_private_key(text: &str) -> bool {
    let Some((_, body)) = text.split_once("PRIVATE KEY-----") else { return false };
    let has_encoded_line =
        body.split_whitespace().any(|line| line.len() >= PEM_LINE_LENGTH && is_opaque(line));
    has_encoded_line || text.trim_start().starts_with("-----") || !is_prose(text)
}

pub(super) fn is_url(text: &str) -> bool {
    text.starts_with("https://") || text.starts_with("http://")
}

pub(super) fn is_file_path(text: &str) -> bool {
    // A base64 key or a generated password can also start with a slash.
    let is_directory = |name: &str| !name.chars().skip(1).any(char::is_uppercase);
    let has_directory = ["/", "./", "~/", "file://"].iter().any(|start| {
        let first = text.strip_prefix(start).and_then(|rest| rest.split_once('/'));
        first.is_some_and(|(name, _)| is_directory(name)) && !is_random(text)
    });
    let has_extension = KEY_FILE_EXTENSIONS.iter().any(|extension| text.ends_with(extension));
    (has_directory || has_extension) && !text.contains(char::is_whitespace)
}

fn url_password(text: &str) -> Option<&str> {
    let (_, rest) = text.split_once("://")?;
    let (user, _) = rest.split(['/', ' ']).next()?.rsplit_once('@')?;
    // The colon in `${USER:-app}` isn't the separator.
    let user_length = if user.starts_with("${") { user.find('}')? } else { 0 };
    Some(user[user_length..].split_once(':')?.1)
}

fn is_literal(password: &str) -> bool {
    !password.is_empty() && !is_placeholder(password)
}

/// Returns true for a URL with a password, such as `postgresql://user:password@host/database`.
pub(super) fn has_url_password(word: &str) -> bool {
    url_password(word).is_some_and(is_literal)
}

/// Returns true for a connection string or a query with a part such as `Password=…`.
fn has_password_parameter(text: &str) -> bool {
    let mut parameters = text.split([';', '?', '&']).skip(1).filter_map(|it| it.split_once('='));
    parameters.any(|(name, value)| {
        let names = ["password", "pwd", "accountkey", "sharedaccesskey"];
        names.iter().any(|known| name.trim().eq_ignore_ascii_case(known)) && is_literal(value)
    })
}
