//! Visits to the console without valid credentials.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn records_wrong_credentials_but_not_missing_ones() {
    let node = secured_with(|options| options.security.bans.failures = 2).await;
    let mut user = User::anonymous(&node);
    for (path, status) in [
        ("/", 303),
        ("/console/", 303),
        ("/console/cluster", 303),
        ("/console/sign-in", 200),
        ("/favicon.ico", 404),
    ] {
        assert_eq!(user.send(Method::GET, path, "").await.status, status, "{path}");
    }
    assert_eq!(user.send(Method::POST, "/console/edit/app/key", "do=save").await.status, 401);

    user.cookie = "__Host-llm-config=wrong".into();
    assert_eq!(user.send(Method::GET, "/console/search", "").await.status, 303);
    node.get("/api/v1/namespaces").await.problem(401, "UNAUTHENTICATED");

    let audit = async || node.get_as(ROOT, "/api/v1/audit?type=access.denied").await.text();
    wait_until("the last denial", async || audit().await.contains("GET /api/v1/namespaces")).await;
    let denials = audit().await;
    assert_contains(&denials, "GET /console/search");
    assert_eq!(denials.matches("401: ").count(), 2, "{denials}");
    for reason in ["missing", "unknown"] {
        assert_contains(
            &node.metrics(),
            &format!("auth_failures_total{{reason=\"{reason}\"}} 1\n"),
        );
    }
}
