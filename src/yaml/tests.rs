//! Tests each limit at its boundary.

use super::*;

fn exceeded(text: &str) -> Option<Problem> {
    check(text, None).err().map(|error| error.problem)
}

fn nested(depth: usize, inner: &str) -> String {
    format!("{}{inner}{}", "[".repeat(depth), "]".repeat(depth))
}

#[test]
fn limits_aliases_of_a_long_string() {
    let file = |count| format!("a: &a {}\nb: [{}]\n", "x".repeat(64 << 10), "*a,".repeat(count));
    assert_eq!(exceeded(&file(1_024)), None);
    for prefix in ["", "\u{feff}"] {
        assert_eq!(
            check(&format!("{prefix}{}", file(1_025)), None).unwrap_err().to_string(),
            "line 2: YAML aliases expand to more than the limit of 64 MiB; use fewer aliases"
        );
    }
}

#[test]
fn limits_nested_aliases_and_merges() {
    for (open, close) in [("[", "]"), ("{<<: [", "]}")] {
        let level =
            |n: usize| format!("a{n}: &a{n} {open}{}{close}\n", format!("*a{},", n - 1).repeat(9));
        let file = "a0: &a0 {x: 1}\n".to_owned() + &(1..=9).map(level).collect::<String>();
        assert_eq!(exceeded(&file), Some(Problem::Nodes("aliases")));
    }
}

#[test]
fn limits_nested_anchors() {
    let file = format!("{}{}{}", "&a [".repeat(70), "1,".repeat(15_000), "]".repeat(70));
    assert_eq!(exceeded(&file), Some(Problem::Nodes("anchors")));
}

#[test]
fn limits_depth() {
    assert_eq!(exceeded(&nested(DEPTH_MAX, "1")), None);
    let through_alias = format!("a: &a {}\nb: {}", nested(40, "1"), nested(40, "*a"));
    for file in [nested(DEPTH_MAX + 1, ""), nested(100_000, ""), "- ".repeat(1_000), through_alias]
    {
        assert_eq!(exceeded(&file), Some(Problem::Depth));
    }
}

#[test]
fn stops_reading_at_an_oversized_value() {
    let limit = Some(ValueLimit { bytes: 21, depth: &|_| 1 });
    let file = |items| format!("small: 1\nlarge:\n{}", "- 0x01\n".repeat(items));
    assert!(check(&file(10), limit).is_ok());
    let expected = Problem::Value { key: "large".to_owned(), has_aliases: false };
    assert_eq!(check(&file(1_000), limit).unwrap_err(), Rejection { line: 13, problem: expected });
}

#[test]
fn merged_fields_do_not_count_toward_a_value() {
    let limit = Some(ValueLimit { bytes: 20, depth: &|_| 1 });
    for file in [
        "<<: {a: abcdefghijkl, b: abcdefghijkl}",
        "a: &a {x: abcdefghijkl}\nb: {<<: *a, x: abcdefghijkl}",
    ] {
        assert!(check(file, limit).is_ok(), "{file}");
    }
}

#[test]
fn limits_the_number_of_nodes() {
    assert_eq!(exceeded(&"-\n".repeat(NODES_MAX)), Some(Problem::Length));
}

#[test]
fn rejects_tags_outside_the_core_schema() {
    for (text, name) in [
        ("api_key: !ENV OPENAI_API_KEY", " !ENV"),
        ("content: !include system.md", " !include"),
        ("model: !ENV [MODEL, gpt-4o]", " !ENV"),
        ("model: !Sub\n  a: b", " !Sub"),
        ("logo: !!binary aGk=", " !!binary"),
        ("password: !Passw0rd", ""),
        ("password: !!Passw0rd", ""),
        ("note: ! important", ""),
        ("!key a: 1", ""),
        ("count: !int 1", ""),
    ] {
        let error = check(&format!("first: 1\n{text}\nlast: 1"), None).unwrap_err().to_string();
        assert!(error.starts_with(&format!("line 2: unsupported YAML tag{name};")), "{error}");
    }
    assert_eq!(exceeded("a: &a !!map {b: !!str 1, c: '!ENV x'}\nd: {!!merge <<: *a}"), None);
}
