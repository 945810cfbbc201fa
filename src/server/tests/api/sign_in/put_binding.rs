//! Tests creating and replacing role bindings with `PUT`.

use super::*;

const TEAM: &str = "/api/v1/auth/bindings/team";

fn group(name: &str, role: &str) -> Value {
    json!({"group": name, "roles": [role]})
}

async fn audit_records(node: &Api) -> Value {
    node.get_as(ROOT, "/api/v1/audit?type=auth.binding_create").await.expect(200)["items"].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn accepts_what_get_returned_without_a_change() {
    let (issuer, node) = start_unbound().await;
    bind(&node, "everyone", "viewer", json!({"group": "editor"})).await;
    session(&node, &issuer, json!({})).await;
    for grantee in [
        json!({"group": "Team", "namespaces": ["app"], "environments": ["prod"]}),
        json!({"user": "Ada@example.com"}),
        json!({"user": "new@example.com", "expires_at": "2100-01-01T00:00:00.1234Z"}),
        json!({"kind": "user", "subject": "subject@example.com"}),
        json!({"workload": "job", "claims": {"ref": "main"}}),
    ] {
        let body = merged(grantee, &json!({"roles": ["viewer"]}));
        node.get_as(ROOT, TEAM).await.problem(404, "NOT_FOUND");
        node.put_as(ROOT, TEAM, &body).await.expect(201);
        let stored = node.get_as(ROOT, TEAM).await.expect(200);
        let records = audit_records(&node).await;
        for body in [&body, &stored] {
            assert_eq!(node.put_as(ROOT, TEAM, body).await.expect(200)["binding"], stored);
        }
        for invalid in [
            json!({"name": "other"}),
            json!({"namespace": ["app"]}),
            json!({"group": "Other"}),
            json!({"kind": "team"}),
            json!({"roles": ["unknown"]}),
            json!({"expires_at": "1970-01-01T00:00:00Z"}),
        ] {
            let body = merged(stored.clone(), &invalid);
            node.put_as(ROOT, TEAM, &body).await.problem(400, "INVALID_ARGUMENT");
        }
        assert_eq!(audit_records(&node).await, records);
        node.delete_as(ROOT, TEAM).await.expect(204);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn interrupts_only_users_who_lose_access() {
    let (issuer, node) = start_unbound().await;
    node.put_as(ROOT, TEAM, &group("Old", "viewer")).await.expect(201);
    let ada = session(&node, &issuer, json!({"groups": ["Old", "New"]})).await;
    let ben = json!({"sub": "u-2", "email": "ben@example.com", "groups": ["Old"]});
    let ben = session(&node, &issuer, ben).await;
    let mut kept = node.watch_as(&ada, "?namespace=app").await;
    let lost = node.watch_as(&ben, "?namespace=app").await;
    for body in [group("Old", "viewer"), group("Old", "editor"), group("New", "editor")] {
        node.put_as(ROOT, TEAM, &body).await.expect(200);
    }
    assert_watch_closes(lost).await;
    node.put_as(&ada, ENTRY, &json!({"value": "delivered"})).await.expect(201);
    read_until(&mut kept, "delivered").await;

    let expired = merged(group("New", "editor"), &json!({"expires_at": "2020-01-01T00:00:00Z"}));
    assert_contains(&node.put_as(ROOT, TEAM, &expired).await.text(), "has expired");
    assert_eq!(role_of(&node, &ada).await, "none");
}

#[tokio::test(flavor = "multi_thread")]
async fn stays_with_the_account_when_its_name_is_reused() {
    let (issuer, node) = start_unbound().await;
    bind(&node, "everyone", "viewer", json!({"group": "editor"})).await;
    let body = json!({"user": "ada@example.com", "roles": ["admin"]});
    node.put_as(ROOT, TEAM, &body).await.expect(201);
    session(&node, &issuer, json!({})).await;
    let ada = session(&node, &issuer, json!({"email": "renamed@example.com"})).await;
    let newcomer = session(&node, &issuer, json!({"sub": "u-2"})).await;
    assert_contains(&node.put_as(ROOT, TEAM, &body).await.text(), "the account u-2");
    assert_eq!(role_of(&node, &ada).await, "admin");
    assert_eq!(role_of(&node, &newcomer).await, "viewer");
}

#[tokio::test(flavor = "multi_thread")]
async fn prevents_escalation_and_lockout() {
    let (issuer, node) = start_unbound().await;
    node.put_as(ROOT, TEAM, &group("Team", "admin")).await.expect(201);
    let role = json!({"grants": [{"actions": ["auth"]}]});
    node.put_as(ROOT, "/api/v1/auth/roles/granter", &role).await.expect(200);
    let (_, granter) = node.make_token("granter", json!({})).await;
    for body in [group("Team", "admin"), group("Other", "admin")] {
        node.put_as(&granter, TEAM, &body).await.problem(403, "PERMISSION_DENIED");
    }

    let ada = session(&node, &issuer, json!({"groups": ["Team"]})).await;
    let token = json!({"name": "personal", "roles": ["admin"]});
    let token = node.post_as(&ada, TOKENS, &token).await.expect(201);
    node.put_as(&ada, TEAM, &group("Team", "admin")).await.expect(200);
    for body in [group("Team", "viewer"), group("Other", "admin")] {
        for (caller, reason) in [(ada.as_str(), "you would lose"), (ROOT, "personal tokens")] {
            let problem = node.put_as(caller, TEAM, &body).await.problem(409, "ACCESS_AT_RISK");
            assert_contains(detail(&problem), reason);
        }
    }
    assert_eq!(role_of(&node, token["token"].as_str().unwrap()).await, "admin");
    node.put_as(ROOT, &format!("{TEAM}?force=true"), &group("Other", "admin")).await.expect(200);
    assert_eq!(role_of(&node, &ada).await, "none");
}
