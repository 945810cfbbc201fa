//! Tests which rejected requests make an application appear as locked out.

use llm_config_domain::Namespace;
use llm_config_service::clients::ProblemFilter;

use crate::support::*;

/// Sends a request as the application `name`, and returns the status.
async fn load(node: &Api, token: &str, name: &str, layers: &str) -> u16 {
    let bearer = format!("Bearer {token}");
    let client = format!("id={name}&name={name}&namespace={layers}&env=production");
    let headers = [("authorization", &*bearer), ("x-config-client", &*client)];
    let path = format!("/api/v1/resolve/{layers}?env=production");
    node.fetch(Method::GET, &path, &headers, "").await.status.into()
}

async fn list(node: &Api, token: &str, query: &str) -> Value {
    node.get_as(token, &format!("/api/v1/clients?{query}")).await.expect(200)
}

async fn locked_out(node: &Api, query: &str, field: &str) -> Value {
    column(&list(node, ROOT, query).await["locked_out"], field).into()
}

async fn revoked_token(node: &Api, namespaces: &[&str]) -> String {
    let scope = json!({"name": "web", "namespaces": namespaces, "environments": ["production"]});
    let (id, token) = node.make_token("viewer", scope).await;
    node.wait_until_token_accepted(&token).await;
    node.delete_as(ROOT, &format!("/api/v1/auth/tokens/{id}")).await.expect(204);
    node.wait_until_token_rejected(&token).await;
    token
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_lists_a_client_until_it_reports_again() {
    let cluster = secured_cluster().await;
    let [first, second, third] = &cluster.nodes[..] else { panic!("expected three nodes") };
    let token = revoked_token(first, &["shop"]).await;
    assert_eq!(load(first, &token, "web-1", "shop").await, 401);
    for node in &cluster.nodes {
        assert_eq!(locked_out(node, "namespace=shop&env=base", "name").await, json!(["web-1"]));
    }
    let report = json!({"name": "web-1", "cluster": "", "revision": 1});
    second.put_as(ROOT, "/api/v1/clients/shop/web-1", &report).await.expect(200);
    wait_until("the client is no longer listed", async || {
        locked_out(third, "", "name").await == json!([])
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_issued_tokens_are_listed_within_their_former_scope() {
    let node = secured().await;
    let token = revoked_token(&node, &["shop"]).await;
    let (_, other_team) = node.make_token("viewer", json!({"namespaces": ["billing"]})).await;
    assert_eq!(load(&node, "unknown", "guess", "shop").await, 401);
    assert_eq!(load(&node, &format!("{token}x"), "wrong-secret", "shop").await, 401);
    assert_eq!(load(&node, &token, "elsewhere", "billing").await, 401);
    assert_eq!(load(&node, &other_team, "other-team", "shop").await, 403);
    assert_eq!(node.get_as(&other_team, "/api/v1/watch?namespace=billing,shpo").await.status, 403);
    assert_eq!(locked_out(&node, "", "name").await, json!([]));

    assert_eq!(load(&node, &token, "both", "shop,billing").await, 401);
    assert_eq!(locked_out(&node, "namespace=shop", "reason").await, json!(["revoked"]));
    for query in ["namespace=billing", "namespace=shop&env=staging", "state=current"] {
        assert_eq!(locked_out(&node, query, "name").await, json!([]), "{query}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn older_sdk_is_listed_wherever_its_token_could_read() {
    let node = secured().await;
    let token = revoked_token(&node, &["shop"]).await;
    let (_, owner) = node.make_token("viewer", json!({"namespaces": ["shop"]})).await;
    assert_eq!(node.get_as(&token, "/api/v1/watch?namespace=shop").await.status, 401);
    assert_eq!(locked_out(&node, "", "principal").await, json!(["web"]));
    assert_eq!(locked_out(&node, "namespace=billing", "principal").await, json!([]));
    for query in ["namespace=shop", "namespace=shop&env=production"] {
        assert_eq!(list(&node, &owner, query).await["locked_out"][0]["principal"], "web");
    }
    // Without a namespace, the empty list must not claim to be complete.
    let unfiltered = list(&node, &owner, "").await;
    assert_eq!(
        (&unfiltered["locked_out"], &unfiltered["locked_out_window_ms"]),
        (&json!([]), &Value::Null)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn narrowed_role_is_listed_as_insufficient() {
    let node = secured().await;
    let allow = async |namespace: &str| {
        let role = json!({"grants": [{"actions": ["read"], "namespaces": [namespace]}]});
        node.put_as(ROOT, "/api/v1/auth/roles/app", &role).await.expect(200);
    };
    allow("shop").await;
    let (_, token) = node.make_token("app", json!({})).await;
    allow("shpo").await;
    assert_eq!(load(&node, &token, "web-1", "shop").await, 403);
    assert_eq!(node.get_as(&token, "/api/v1/watch?namespace=shop").await.status, 403);
    assert_eq!(locked_out(&node, "namespace=shop", "name").await, json!([null, "web-1"]));
    assert_eq!(locked_out(&node, "namespace=shop", "reason").await[0], "insufficient");
}

#[tokio::test(flavor = "multi_thread")]
async fn reader_of_a_shared_layer_sees_no_details() {
    let node = secured().await;
    let token = revoked_token(&node, &["acme", "shared"]).await;
    let (_, reader) = node.make_token("viewer", json!({"namespaces": ["shared"]})).await;
    assert_eq!(load(&node, &token, "7", "acme,shared").await, 401);
    let items = &list(&node, &reader, "namespace=shared").await["locked_out"];
    assert_eq!((&items[0]["namespace"], &items[0]["principal"]), (&json!("shared"), &json!("")));
    assert_eq!(items[0]["name"], "a client that uses a layer you cannot read");
}

#[tokio::test(flavor = "multi_thread")]
async fn revoked_watch_is_listed_unless_the_client_has_a_new_token() {
    for (has_new_token, expected) in [(false, json!(["revoked"])), (true, json!([]))] {
        let node = secured().await;
        let (id, token) = node.make_token("viewer", json!({})).await;
        let bearer = format!("Bearer {token}");
        let headers =
            [("authorization", &*bearer), ("x-config-client", "id=1&name=web&namespace=shop")];
        let watch = request(Method::GET, "/api/v1/watch?namespace=shop", &headers, "");
        let mut stream = node.send(watch).await.into_body();
        let report = json!({"name": "web", "cluster": "", "revision": 1});
        node.put_as(&token, "/api/v1/clients/shop/1", &report).await.expect(200);
        let is_older = async || list(&node, ROOT, "").await["items"][0]["silent_ms"] != 0;
        wait_until("the reports can be told apart by age", is_older).await;
        if has_new_token {
            node.put_as(ROOT, "/api/v1/clients/shop/1", &report).await.expect(200);
        }
        node.delete_as(ROOT, &format!("/api/v1/auth/tokens/{id}")).await.expect(204);
        read_until(&mut stream, "UNAUTHENTICATED").await;
        assert_eq!(locked_out(&node, "", "reason").await, expected);
        assert_eq!(column(&list(&node, ROOT, "").await["items"], "name"), ["web"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rotation_of_a_large_fleet_is_not_a_lockout() {
    let node = secured().await;
    let (token_id, token) = node.make_token("viewer", json!({})).await;
    let bearer = format!("Bearer {token}");
    let report = json!({"name": "web", "cluster": "", "revision": 1});
    let mut streams = Vec::new();
    // This is more clients than a node names per token.
    for id in 0..40 {
        let client = format!("id={id}&name=web&namespace=shop");
        let headers = [("authorization", &*bearer), ("x-config-client", &*client)];
        let watch = request(Method::GET, "/api/v1/watch?namespace=shop", &headers, "");
        streams.push(node.send(watch).await.into_body());
        node.put_as(ROOT, &format!("/api/v1/clients/shop/{id}"), &report).await.expect(200);
    }
    node.delete_as(ROOT, &format!("/api/v1/auth/tokens/{token_id}")).await.expect(204);
    for stream in &mut streams {
        read_until(stream, "UNAUTHENTICATED").await;
    }
    assert_eq!(locked_out(&node, "", "reason").await, json!([]));

    assert_eq!(load(&node, &token, "forgotten", "shop").await, 401);
    assert_eq!(locked_out(&node, "", "reason").await, json!(["revoked"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn banner_appears_only_within_the_former_scope() {
    let node = secured().await;
    let token = revoked_token(&node, &["shop"]).await;
    assert_eq!(load(&node, &token, "both", "shop,billing").await, 401);
    // This client doesn't describe itself.
    assert_eq!(node.get_as(&token, "/api/v1/watch?namespace=shop").await.status, 401);
    for (namespace, expected) in [("shop", 2), ("billing", 0)] {
        let filter = ProblemFilter::Namespace(Namespace::parse(namespace).unwrap(), None);
        let problems = node.service.client_problems(&node.context(), filter).await.unwrap();
        assert_eq!(problems.locked_out.len(), expected, "{namespace}");
    }
}
