//! Tests CORS, security headers, and tokens in URLs.

use llm_config_api::http::Browser;

use crate::support::*;

const ALLOWED_ORIGIN: &str = "https://console.example";
const ENTRY: &str = "/api/v1/configs/app/key";

async fn node_with_cors() -> SingleNode {
    let browser = Browser::new(&["http://localhost:3000".to_owned(), ALLOWED_ORIGIN.to_owned()]);
    single_node_with(|options| options.browser = browser).await
}

fn cors_headers(response: &TestResponse) -> Vec<&str> {
    let names = response.headers.keys().map(|name| name.as_str());
    names.filter(|name| name.starts_with("access-control-")).collect()
}

fn header_values(response: &TestResponse, name: &str) -> Vec<String> {
    response.header(name).split(',').map(|item| item.trim().to_ascii_lowercase()).collect()
}

fn preflight(path: &str, origin: &str) -> axum::http::Request<axum::body::Body> {
    let headers = [
        ("origin", origin),
        ("access-control-request-method", "PUT"),
        ("access-control-request-headers", "authorization,content-type"),
    ];
    request(Method::OPTIONS, path, &headers, "")
}

/// The page must not use inline or third-party scripts and styles.
#[tokio::test(flavor = "multi_thread")]
async fn docs_page_complies_with_csp() {
    let node = single_node().await;
    let page = node.get("/docs/").await.text();
    assert!(page.contains("swagger-ui") && !page.contains("https://"), "{page}");
    for tag in page.split('<').filter(|tag| tag.starts_with("script") || tag.starts_with("link")) {
        let (attributes, content) = tag.split_once('>').unwrap();
        assert!(attributes.contains("src=\"./") || attributes.contains("href=\""), "{tag}");
        assert!(!attributes.contains("//"), "external resource: {tag}");
        assert!(content.trim().is_empty(), "inline script: {tag}");
    }
    assert!(!page.contains("<style") && !page.contains(" style="), "{page}");
    let initializer = node.get("/docs/swagger-initializer.js").await.text();
    contains_all(&initializer, &["\"validatorUrl\": \"none\"", "\"url\": \"/openapi.json\""]);
}

#[tokio::test(flavor = "multi_thread")]
async fn cors_is_off_by_default() {
    let node = single_node().await;
    let simple = request(Method::GET, "/health", &[("origin", ALLOWED_ORIGIN)], "");
    assert!(cors_headers(&node.call(simple).await).is_empty());
    let reply = node.call(preflight(ENTRY, ALLOWED_ORIGIN)).await;
    reply.problem(405, "INVALID_ARGUMENT");
    assert!(cors_headers(&reply).is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn allows_configured_origins() {
    let node = node_with_cors().await;
    let reply = node.call(preflight(ENTRY, ALLOWED_ORIGIN)).await;
    assert_eq!(reply.status, 200);
    assert_eq!(reply.header("access-control-allow-origin"), ALLOWED_ORIGIN);
    let methods = header_values(&reply, "access-control-allow-methods");
    assert_eq!(methods, ["get", "head", "put", "post", "delete"]);
    let headers = header_values(&reply, "access-control-allow-headers");
    for name in [
        "authorization",
        "content-type",
        "idempotency-key",
        "if-match",
        "if-none-match",
        "last-event-id",
        "x-config-timeout-ms",
        "x-request-id",
    ] {
        assert!(headers.iter().any(|header| header == name), "{name} in {headers:?}");
    }
    assert!(!reply.headers.contains_key("access-control-allow-credentials"));
    assert_eq!(reply.header("x-content-type-options"), "nosniff");

    // Error responses also need CORS headers so that the calling page can read them.
    for (path, status) in [("/health", 200), ("/nowhere", 404), ("/api/v1/cluster?x=1", 400)] {
        let response = node.fetch(Method::GET, path, &[("origin", ALLOWED_ORIGIN)], "").await;
        assert_eq!(response.status.as_u16(), status, "{path}");
        assert_eq!(response.header("access-control-allow-origin"), ALLOWED_ORIGIN, "{path}");
        assert!(response.header("vary").to_ascii_lowercase().contains("origin"), "{path}");
        let header_names = header_values(&response, "access-control-expose-headers");
        for name in ["etag", "ratelimit-remaining", "x-request-id", "x-config-revision"] {
            assert!(header_names.iter().any(|header| header == name), "{name} in {header_names:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn denies_other_origins() {
    let node = node_with_cors().await;
    for origin in [
        "https://evil.example",
        "https://console.example.evil",
        "http://console.example",
        "null",
        "",
    ] {
        let reply = node.call(preflight(ENTRY, origin)).await;
        assert!(cors_headers(&reply).is_empty(), "{origin}: {:?}", reply.headers);
        let simple = request(Method::GET, "/health", &[("origin", origin)], "");
        let response = node.call(simple).await;
        assert!(cors_headers(&response).is_empty(), "{origin}: {:?}", response.headers);
    }
    let without_origin = node.get("/health").await;
    assert!(cors_headers(&without_origin).is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_token_in_url_without_echoing_it() {
    let node = single_node().await;
    for name in ["token", "access_token", "id_token", "api_key", "tok%65n", "Authorization"] {
        for path in [ENTRY, "/api/v1/watch", "/health", "/openapi.json", "/nowhere"] {
            let response = node.get(&format!("{path}?env=base&{name}=c0ffee-c0ffee")).await;
            let problem = response.problem(400, "INVALID_ARGUMENT");
            assert_contains(detail(&problem), "Authorization");
            assert!(!response.text().contains("c0ffee"), "{}", response.text());
            let has_token = |value: &axum::http::HeaderValue| {
                value.to_str().is_ok_and(|value| value.contains("c0ffee"))
            };
            assert!(!response.headers.values().any(has_token), "{:?}", response.headers);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_cross_site_writes() {
    let node = node_with_cors().await;
    node.put(ENTRY, r#"{"value": 1}"#).await.expect(201);
    node.put(ENTRY, r#"{"value": 2}"#).await.expect(200);
    let rollback = format!("{ENTRY}/rollback/1");
    let send = async |origin: &str| {
        node.fetch(Method::POST, &rollback, &[("host", "node:8080"), ("origin", origin)], "").await
    };
    let reply = send("https://evil.example").await;
    let problem = reply.problem(403, "PERMISSION_DENIED");
    assert_contains(detail(&problem), "--cors-origins");
    assert_eq!(node.get(ENTRY).await.expect(200)["version"], 2);

    send(ALLOWED_ORIGIN).await.expect(200);
    send("http://node:8080").await.expect(200);
}
