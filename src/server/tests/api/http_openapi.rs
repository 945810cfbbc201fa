//! Checks the OpenAPI document against the actual routes and responses.

use std::collections::BTreeSet;

use crate::support::*;

pub fn document() -> Value {
    serde_json::to_value(llm_config_api::http::document()).unwrap()
}

pub fn operations(document: &Value) -> Vec<(String, String, Value)> {
    let paths = document["paths"].as_object().unwrap();
    let path_operations = |(path, item): (&String, &Value)| {
        let path = path.clone();
        let methods = item.as_object().unwrap().clone();
        methods
            .into_iter()
            .map(move |(method, operation)| (method, path.clone(), operation))
            .collect::<Vec<_>>()
    };
    paths.iter().flat_map(path_operations).collect()
}

#[test]
fn document_is_valid_openapi() {
    let (document, mut ids) = (document(), BTreeSet::new());
    let token = &document["components"]["securitySchemes"]["token"];
    has(token, json!({"type": "http", "scheme": "bearer"}));
    for (method, path, operation) in operations(&document) {
        let id = operation["operationId"].as_str().unwrap().to_owned();
        assert!(ids.insert(id), "{method} {path}: duplicate operationId");
        let has_token_auth = operation["security"][0]["token"].is_array();
        assert_eq!(has_token_auth, path.starts_with("/api/"), "{method} {path}");
        let mut parameters = operation["parameters"].as_array().into_iter().flatten();
        let has_timeout = parameters.any(|parameter| parameter["name"] == "X-Config-Timeout-Ms");
        assert_eq!(has_timeout, path.starts_with("/api/"), "{method} {path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn routes_and_parameters_match_document() {
    let node = single_node().await;
    let reply = node.get("/openapi.json").await.expect(200);
    assert_eq!(reply, document());
    for (method, path, operation) in operations(&reply) {
        let method: Method = method.to_uppercase().parse().unwrap();
        let path = path.replace("{ns}", "app").replace("{key}", "k").replace("{version}", "1");
        // Only read the body of error responses, because watch streams never finish.
        let error_detail = async |query: &str| {
            let response =
                node.send(request(method.clone(), &format!("{path}{query}"), &[], "")).await;
            assert_ne!(response.status(), 405, "{method} {path}");
            if response.status().is_success() {
                return String::new();
            }
            let body = response.into_body().collect().await.unwrap().to_bytes();
            let problem: Value = serde_json::from_slice(&body).unwrap();
            problem["detail"].as_str().unwrap_or_default().to_owned()
        };
        assert!(!error_detail("").await.starts_with("there is no path"), "{method} {path}");
        if !path.starts_with("/api/") {
            continue;
        }
        let parameters = operation["parameters"].as_array().into_iter().flatten();
        for parameter in parameters.filter(|parameter| parameter["in"] == "query") {
            let error =
                error_detail(&format!("?{}=%00", parameter["name"].as_str().unwrap())).await;
            assert!(!error.contains("is not a query parameter"), "{method} {path}: {error}");
        }
        assert!(
            error_detail("?undocumented=1").await.starts_with("undocumented: "),
            "{method} {path}"
        );
    }
}

#[test]
fn every_operation_documents_its_errors() {
    let document = document();
    for (method, path, operation) in operations(&document) {
        let responses = operation["responses"].as_object().unwrap();
        assert!(responses.keys().any(|status| status.starts_with('2')), "{method} {path}");
        let expected: &[&str] = match (method.as_str(), path.starts_with("/api/")) {
            (_, false) => &["503"],
            (method, true)
                if method == "get" || path.contains("/evaluate/") || path.contains("/clients/") =>
            {
                &["400", "404", "410", "500", "503"]
            }
            _ => &["400", "404", "409", "413", "500", "503", "504", "507"],
        };
        for status in expected {
            assert!(responses.contains_key(*status), "{method} {path} does not document {status}");
        }
        if path.starts_with("/api/") {
            let (media_type, name) = match path.contains("/evaluate/") {
                true => ("application/json", "OpenFeatureRefusal"),
                false => ("application/problem+json", "Problem"),
            };
            let schema = &responses["400"]["content"][media_type]["schema"]["$ref"];
            assert_eq!(schema, &format!("#/components/schemas/{name}"), "{method} {path}");
        }
        for parameter in operation["parameters"].as_array().into_iter().flatten() {
            assert!(is_non_empty_string(&parameter["description"]), "{method} {path} {parameter}");
        }
    }
}

#[test]
fn every_reference_resolves() {
    fn references(value: &Value, targets: &mut BTreeSet<String>) {
        match value {
            Value::Object(fields) => {
                for (name, field) in fields {
                    match field.as_str() {
                        Some(target) if name == "$ref" => drop(targets.insert(target.to_owned())),
                        _ => references(field, targets),
                    }
                }
            }
            Value::Array(items) => items.iter().for_each(|item| references(item, targets)),
            _ => {}
        }
    }
    let document = document();
    let mut targets = BTreeSet::new();
    references(&document, &mut targets);
    assert!(targets.contains("#/components/schemas/Entry"), "{targets:?}");
    for reference in targets {
        assert!(document.pointer(&reference[1..]).is_some(), "{reference}");
    }
}

#[track_caller]
fn matches(schemas: &Value, name: &str, response: &Value) {
    let schema = &schemas[name];
    let properties: BTreeSet<_> = schema["properties"].as_object().unwrap().keys().collect();
    let present: BTreeSet<_> = response.as_object().unwrap().keys().collect();
    assert!(
        present.is_subset(&properties),
        "{name}: {present:?} is not a subset of {properties:?}"
    );
    for required in schema["required"].as_array().into_iter().flatten() {
        let is_present = response.get(required.as_str().unwrap()).is_some();
        assert!(is_present, "{name}: {required} is missing from {response}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn responses_match_document() {
    let node = single_node_with(|options| options.schedules_backups = false).await;
    let schemas = document()["components"]["schemas"].clone();
    let path = "/api/v1/configs/app/k";
    let entry = node.put(path, r#"{"value": {"a": 1}}"#).await.expect(201);
    matches(&schemas, "Entry", &entry);
    node.put(path, r#"{"value": {"a": 2}}"#).await.expect(200);
    node.delete(path).await.expect(204);
    let history = node.get(&format!("{path}/history")).await.expect(200);
    matches(&schemas, "VersionList", &history);
    matches(&schemas, "Entry", &history["items"][0]);
    matches(&schemas, "Diff", &node.get(&format!("{path}/diff?from=1&to=2")).await.expect(200));
    matches(&schemas, "EntryList", &node.get("/api/v1/configs/app").await.expect(200));
    matches(&schemas, "Resolved", &node.get("/api/v1/resolve/app").await.expect(200));
    let cluster = node.get("/api/v1/cluster").await.expect(200);
    matches(&schemas, "ClusterView", &cluster);
    assert!(is_non_empty_string(&cluster["members"][0]["version"]), "{cluster}");
    let cleared = node.post("/api/v1/admin/cache/clear", "").await.expect(200);
    matches(&schemas, "CacheClearedView", &cleared);
    matches(&schemas, "CompactView", &node.post("/api/v1/admin/compact", "{}").await.expect(200));
    let reply = node.post("/api/v1/admin/backups", "").await.expect(201);
    matches(&schemas, "BackupMade", &reply);
    let list = node.get("/api/v1/admin/backups").await.expect(200);
    matches(&schemas, "BackupList", &list);
    matches(&schemas, "BackupView", &list["items"][0]);
    let get = json!({"success": [{"op": "get", "namespace": "app", "key": "k"}]});
    let txn = node.post("/api/v1/txn", get).await.expect(200);
    matches(&schemas, "TxnAnswer", &txn);
    matches(&schemas, "TxnResult", &txn["results"][0]);
    node.put(path, r#"{"value": 1}"#).await.expect(201);
    let started = node.post("/api/v1/rollouts/app/k/start", r#"{"value": 2}"#).await.expect(200);
    matches(&schemas, "RolloutResult", &started);
    matches(&schemas, "RolloutView", &started["rollout"]);
    matches(&schemas, "RolloutList", &node.get("/api/v1/rollouts").await.expect(200));
    let namespaces = node.get("/api/v1/namespaces").await.expect(200);
    matches(&schemas, "NamespaceList", &namespaces);
    matches(&schemas, "NamespaceItem", &namespaces["items"][0]);
    matches(&schemas, "Problem", &node.get("/api/v1/configs/app/absent").await.expect(404));
    let conflict = node.put(path, r#"{"value": 1, "expected_version": 7}"#).await.expect(409);
    matches(&schemas, "Problem", &conflict);
}
