//! Tests the keywords that draft-07 spells or treats differently.

use serde_json::{Value, json};

use crate::{Contract, takes_fractions};

fn text(mut schema: Value) -> Vec<u8> {
    schema["$schema"] = json!("http://json-schema.org/draft-07/schema#");
    schema.to_string().into_bytes()
}

fn contract(schema: Value) -> Contract {
    Contract::read(&text(schema)).unwrap()
}

#[test]
fn validates_with_draft_7_keywords() {
    let number = json!({"$id": "#number", "type": "number"});
    for (schema, valid, invalid) in [
        (json!({"$ref": "#/definitions/n", "definitions": {"n": number}}), json!(1), json!("a")),
        (
            json!({"items": {"$ref": "#number"}, "definitions": {"n": number}}),
            json!([1]),
            json!([""]),
        ),
        (json!({"items": [{"type": "string"}]}), json!(["a", 1]), json!([1])),
        (json!({"items": [{}], "additionalItems": false}), json!([1]), json!([1, 2])),
        (json!({"dependencies": {"a": ["b"]}}), json!({"b": 1}), json!({"a": 1})),
        (json!({"dependencies": {"a": {"required": ["b"]}}}), json!({}), json!({"a": 1})),
    ] {
        let contract = contract(schema.clone());
        assert_eq!(contract.violations(&valid), [], "{schema}");
        assert_eq!(contract.violations(&invalid).len(), 1, "{schema}");
    }
}

#[test]
fn accepts_every_spelling_of_the_uri() {
    for uri in
        ["http://json-schema.org/draft-07/schema", "https://json-schema.org/draft-07/schema#"]
    {
        let schema = json!({"$schema": uri, "items": [false]}).to_string();
        assert_eq!(Contract::read(schema.as_bytes()).unwrap().violations(&json!([1])).len(), 1);
    }
}

#[test]
fn ignores_later_keywords_and_siblings_of_ref() {
    let entry = json!({"type": "null", "x-entry": "model/"});
    for schema in [
        json!({"prefixItems": [entry]}),
        json!({"unevaluatedItems": entry}),
        json!({"$ref": "#/definitions/any", "items": entry, "definitions": {"any": {}}}),
    ] {
        assert_eq!(contract(schema.clone()).judge(&json!(["chat"])), (vec![], vec![]), "{schema}");
    }
}

#[test]
fn format_and_content_are_not_validated() {
    for schema in [
        json!({"format": "email"}),
        json!({"contentMediaType": "application/json"}),
        json!({"contentEncoding": "base64"}),
        json!({"contentEncoding": "base64", "contentMediaType": "application/json"}),
    ] {
        assert_eq!(contract(schema.clone()).violations(&json!("{ !")), [], "{schema}");
    }
}

#[test]
fn finds_entry_references() {
    let entry = |prefix: &str| json!({"x-entry": prefix});
    let contract = contract(json!({
        "items": [entry("first/"), {"$ref": "#/definitions/name", "x-entry": "second/"}],
        "additionalItems": {"dependencies": {"a": {"properties": {"a": entry("rest/")}}}},
        "definitions": {"name": {"type": "string"}},
    }));
    let names = contract.names(&json!(["x", "y", {"a": "z"}]));
    let keys: Vec<_> = names.iter().map(|name| name.key.as_str()).collect();
    assert_eq!(keys, ["first/x", "second/y", "rest/z"]);
}

#[test]
fn follows_definitions_to_find_fractions() {
    let schema = |own: &str, target: &str| {
        text(
            json!({"$ref": "#/definitions/a", "type": own, "definitions": {"a": {"type": target}}}),
        )
    };
    assert!(takes_fractions(&schema("integer", "number")));
    assert!(!takes_fractions(&schema("number", "integer")));
}

#[test]
fn counts_steps_inside_tuples() {
    let twice = json!({"allOf": [{"$ref": "#"}, {"$ref": "#"}]});
    let deep_value = (0..60).fold(json!(1), |inner, _| json!([inner, 1]));
    assert!(!contract(json!({"items": [twice]})).can_run_inline(&deep_value));
    let deep_value = (0..60).fold(json!(1), |inner, _| json!([1, inner]));
    assert!(
        !contract(json!({"items": [{}], "additionalItems": twice})).can_run_inline(&deep_value)
    );
}

#[test]
fn rejects_invalid_schemas() {
    for (schema, part) in [
        (json!({"items": [1]}), "/items"),
        (json!({"pattern": "("}), "/pattern: invalid pattern"),
        (json!({"dependencies": {"a": {"$ref": "#"}}}), "reference cycle"),
        (json!({"items": [{"$ref": "other.json"}]}), "external reference"),
        (json!({"items": {"$id": "other.json"}}), "only allowed at the root"),
    ] {
        let error = Contract::read(&text(schema.clone())).unwrap_err();
        assert!(error.contains(part), "{schema}: {error}");
    }
}
