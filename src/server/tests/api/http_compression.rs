//! Tests gzip compression of large responses.

use std::io::Read as _;

use flate2::read::GzDecoder;

use crate::support::*;

const ENTRY: &str = "/api/v1/configs/app/prompt";
const RESOLVE: &str = "/api/v1/resolve/app";

async fn get(node: &SingleNode, path: &str, headers: &Headers<'_>) -> TestResponse {
    let bearer = format!("Bearer {ROOT}");
    let headers = [&[("authorization", bearer.as_str())], headers].concat();
    node.fetch(Method::GET, path, &headers, "").await
}

fn is_compressed(response: &TestResponse) -> bool {
    response.headers.get("content-encoding").is_some_and(|encoding| encoding == "gzip")
}

#[tokio::test(flavor = "multi_thread")]
async fn compresses_large_response_and_preserves_etag() {
    let _exclusive = COMPRESSION.lock().await;
    let node = secured().await;
    let prompt = "You are a shop assistant. ".repeat(1_000);
    node.put_as(ROOT, ENTRY, &json!({"value": prompt})).await.expect(201);
    let gzip = ("accept-encoding", "gzip, deflate");
    for path in [ENTRY, RESOLVE, "/api/v1/configs/app", "/api/v1/configs/app/prompt/history"] {
        let plain = get(&node, path, &[]).await;
        let response = get(&node, path, &[gzip]).await;
        assert!(is_compressed(&response) && !is_compressed(&plain), "{path}");
        let mut text = Vec::new();
        GzDecoder::new(&response.body[..]).read_to_end(&mut text).unwrap();
        assert!(text == plain.body && response.body.len() < text.len() / 10, "{path}");
        assert_eq!(response.header("content-length"), response.body.len().to_string());
        assert_eq!(response.header("vary"), "accept-encoding");
        assert_eq!(response.headers.get("etag"), plain.headers.get("etag"));
        let Some(tag) = response.headers.get("etag") else { continue };
        let strong = tag.to_str().unwrap().trim_start_matches("W/");
        for tag in [strong, &format!("W/{strong}")] {
            let revalidation = get(&node, path, &[gzip, ("if-none-match", tag)]).await;
            assert_eq!(
                (revalidation.status.as_u16(), revalidation.body.len()),
                (304, 0),
                "{path} {tag}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn skips_small_responses_secrets_and_streams() {
    let node = secured().await;
    let gzip = ("accept-encoding", "gzip");
    node.put_as(ROOT, ENTRY, &json!({"value": "short"})).await.expect(201);
    assert!(!is_compressed(&get(&node, RESOLVE, &[gzip]).await));
    let secret = json!({"value": "x".repeat(20_000), "secret": true});
    node.put_as(ROOT, "/api/v1/configs/app/key", &secret).await.expect(201);
    for path in [RESOLVE, "/api/v1/configs/app/key"] {
        let response = get(&node, &format!("{path}?reveal=true"), &[gzip]).await;
        assert!(response.body.len() > 20_000 && !is_compressed(&response), "{path}");
    }
    let bearer = format!("Bearer {ROOT}");
    let headers = [("authorization", bearer.as_str()), gzip];
    let stream = node.send(request(Method::GET, "/api/v1/watch?namespace=app", &headers, "")).await;
    assert_eq!(stream.headers()["content-type"], "text/event-stream");
    assert!(!stream.headers().contains_key("content-encoding"));
}
