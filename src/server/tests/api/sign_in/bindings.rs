//! Tests role bindings and blocks.

use llm_config_proto::v1::security_service_client::SecurityServiceClient;

use super::*;
use crate::support::grpc::{Code, channel, v1};

#[tokio::test(flavor = "multi_thread")]
async fn splits_string_claim_only_for_scopes() {
    let issuer = Issuer::start(ClientAuth::Basic).await;
    for claim in ["groups", "scope", "scp"] {
        let jwt = Some(JwtSettings {
            audience: Some("console".to_owned()),
            roles_claim: claim.to_owned(),
            ..JwtSettings::of_issuer(issuer.url.clone())
        });
        let node = secured_with(|options| options.security.jwt = jwt).await;
        node.wait_until_token_accepted(ROOT).await;
        bind(&node, "admins", "admin", json!({"group": "admin"})).await;
        for (value, is_admin) in [
            (json!("admin"), true),
            (json!("viewer admin"), claim != "groups"),
            (json!(["Helpdesk", "admin"]), true),
            (json!(["Helpdesk admin"]), false),
            (json!("Helpdesk admin"), claim != "groups"),
            (json!("admin\tHelpdesk viewer"), claim != "groups"),
        ] {
            let token = issuer.token(&json!({claim: value}));
            let status = node.get_as(&token, "/api/v1/cluster").await.status;
            assert_eq!(status, if is_admin { 200 } else { 401 }, "{claim}: {value}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn group_named_admin_grants_nothing_until_it_is_bound() {
    let (issuer, node) = start_unbound().await;
    node.put_as(ROOT, ENTRY, &json!({"value": "hunter2", "secret": true})).await.expect(201);
    let token = issuer.token(&json!({"groups": ["admin"]}));
    let reveal = || node.call_port("GET", &format!("{ENTRY}?reveal=true"), &token, None);
    let list_tokens = async || {
        let mut request = tonic::Request::new(v1::ListTokensRequest::default());
        request.metadata_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
        SecurityServiceClient::new(channel(node.grpc_address).await).list_tokens(request).await
    };

    let denied = reveal();
    assert_eq!(denied.status, 401, "{}", denied.body);
    contains_all(&denied.body, &["has no role", "binding create"]);
    assert_eq!(list_tokens().await.unwrap_err().code(), Code::Unauthenticated);
    let sign_in = Browser::default().sign_in(&node, &issuer, json!({"groups": ["admin"]})).await;
    assert_sign_in_page(&sign_in, 401, "has no role");

    // The binding selects the role, whatever the group's name is.
    bind(&node, "readers", "viewer", json!({"group": "admin"})).await;
    assert_eq!(reveal().status, 403);
    assert_eq!(list_tokens().await.unwrap_err().code(), Code::PermissionDenied);

    bind(&node, "admins", "admin", json!({"group": "admin"})).await;
    assert_contains(&reveal().body, "hunter2");
    list_tokens().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn group_binding_matches_the_whole_name() {
    let (issuer, node) = start_unbound().await;
    let role =
        async |groups: Value| role_of(&node, &issuer.token(&json!({"groups": groups}))).await;
    for group in
        ["Platform Team", "/platform", "acme:platform", "team@example.com", "Helpdesk admin"]
    {
        bind(&node, "team", "editor", json!({"group": group})).await;
        assert_eq!(role(json!([group, "admin"])).await, "editor");
        assert_eq!(role(json!(group)).await, "editor");
        node.delete_as(ROOT, &format!("{BINDINGS}/team")).await.expect(204);
        assert_eq!(role(json!([group, "admin"])).await, "none");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn administrator_cannot_lock_themselves_out() {
    let (issuer, node) = start_unbound().await;
    bind(&node, "own", "admin", json!({"group": "admin"})).await;
    let ada = session(&node, &issuer, json!({"groups": ["admin"]})).await;
    let others = json!({"name": "others", "group": "Others", "roles": ["viewer"]});
    node.post_as(&ada, BINDINGS, &others).await.expect(201);
    assert_contains(
        &node.post_as(&ada, BLOCK, &json!({"user": "u-1"})).await.text(),
        "block yourself",
    );
    node.delete_as(&ada, &format!("{BINDINGS}/own")).await.problem(409, "ACCESS_AT_RISK");
    node.delete_as(&ada, &format!("{BINDINGS}/own?force=true")).await.expect(204);
}

#[tokio::test(flavor = "multi_thread")]
async fn email_binding_is_pinned_to_first_user() {
    let (issuer, node) = start_unbound().await;
    bind(&node, "ada", "editor", json!({"user": "Ada@example.com"})).await;
    for (claims, role) in [
        (json!({"sub": "u-2", "email_verified": false}), "none"),
        (json!({}), "editor"),
        (json!({"email": null}), "editor"),
        (json!({"sub": "u-2"}), "none"),
    ] {
        assert_eq!(role_of(&node, &issuer.token(&claims)).await, role, "{claims}");
    }
    let users = node.get_as(ROOT, "/api/v1/auth/users?name=ada@example.com").await.expect(200);
    assert_eq!(users["items"][0]["subject"], "u-1");

    bind(&node, "namesake", "viewer", json!({"user": "u-2"})).await;
    session(&node, &issuer, json!({"sub": "u-2"})).await;
    let ambiguous = node.post_as(ROOT, BLOCK, &json!({"user": "ada@example.com"})).await;
    assert_contains(&ambiguous.text(), "2 users are named");
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_invalid_bindings_and_escalation() {
    let (_issuer, node) = start_unbound().await;
    bind(&node, "taken", "viewer", json!({"group": "other"})).await;
    let valid = json!({"name": "new", "group": "g", "roles": ["viewer"]});
    for fields in [
        json!({"name": "taken"}),
        json!({"name": "a b"}),
        json!({"group": ""}),
        json!({"group": "g".repeat(2_000)}),
        json!({"user": "u"}),
        json!({"roles": ["unknown"]}),
        json!({"issuer": "unknown"}),
        json!({"expires_in_seconds": 0}),
    ] {
        node.post_as(ROOT, BINDINGS, &merged(valid.clone(), &fields))
            .await
            .problem(400, "INVALID_ARGUMENT");
    }
    let role = json!({"grants": [{"actions": ["auth"]}]});
    node.put_as(ROOT, "/api/v1/auth/roles/helpdesk", &role).await.expect(200);
    let (_, helpdesk) = node.make_token("helpdesk", json!({})).await;
    node.post_as(&helpdesk, BINDINGS, &valid).await.problem(403, "PERMISSION_DENIED");
    node.delete_as(ROOT, "/api/v1/auth/roles/helpdesk").await.expect(204);
    node.get_as(&helpdesk, "/api/v1/cluster").await.problem(403, "PERMISSION_DENIED");
}

#[tokio::test(flavor = "multi_thread")]
async fn losing_access_closes_watches_and_voids_approvals() {
    let (issuer, node) = start_unbound().await;
    let ada = issuer.token(&json!({"groups": ["Team"]}));
    for cause in ["delete", "expire", "block"] {
        let proposal = propose(&node, ROOT).await;
        bind(&node, cause, "editor", json!({"group": "Team"})).await;
        let watch = node.watch_as(&ada, "?namespace=app").await;
        assert_contains(&approve(&node, &ada, &proposal).await.text(), "1 approval");
        if cause == "expire" {
            bind(&node, "brief", "editor", json!({"group": "Team", "expires_in_seconds": 1})).await;
        }
        match cause {
            "block" => node.post_as(ROOT, BLOCK, &json!({"user": "u-1"})).await.expect(200),
            _ => node.delete_as(ROOT, &format!("{BINDINGS}/{cause}")).await.expect(204),
        };
        assert_watch_closes(watch).await;
        assert_contains(&node.get_as(ROOT, &proposal).await.text(), "2 approvals");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn same_subject_of_another_issuer_is_another_caller() {
    let (sso, ci) =
        tokio::join!(Issuer::start(ClientAuth::Public), Issuer::start(ClientAuth::Public));
    let node = secured_with(|options| {
        options.security.jwt = Some(settings(&sso.url, None));
        let extra = JwtSettings { name: "ci".into(), sign_in: None, ..settings(&ci.url, None) };
        options.security.extra_issuers = vec![extra];
    })
    .await;
    node.wait_until_token_accepted(ROOT).await;
    let job = ci.token(&json!({"aud": "api", "groups": ["admin"]}));
    store_token(&node, subject_token("admin")).await;
    bind(&node, "ada", "admin", json!({"user": "u-1"})).await;
    node.get_as(&job, "/api/v1/cluster").await.problem(401, "UNAUTHENTICATED");
    bind(&node, "deploy", "viewer", json!({"workload": "u-1", "issuer": "ci"})).await;
    node.post_as(ROOT, BLOCK, &json!({"subject": "u-1"})).await.expect(200);
    assert_eq!(role_of(&node, &job).await, "viewer");
    has(
        &node.get_as(&job, WHOAMI).await.json(),
        json!({"name": "deploy", "principal": "jwt@ci:u-1"}),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn production_scope_reads_inherited_values() {
    let (issuer, node) = start_unbound().await;
    let scope = json!({"environments": ["production"]});
    bind(&node, "app", "admin", merged(json!({"workload": "u-1"}), &scope)).await;
    node.put_as(ROOT, ENTRY, &json!({"value": "inherited", "secret": true})).await.expect(201);
    for token in [node.make_token("admin", scope).await.1, issuer.token(&json!({}))] {
        let resolved = node.get_as(&token, "/api/v1/resolve/app?env=production&reveal=true").await;
        assert_contains(&resolved.expect(200).to_string(), "inherited");
        drop(node.watch_as(&token, "?namespace=app&env=base").await);
        node.put_as(&token, ENTRY, &json!({"value": 2})).await.problem(403, "PERMISSION_DENIED");
        node.get_as(&token, "/api/v1/resolve/app?env=staging")
            .await
            .problem(403, "PERMISSION_DENIED");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn console_edits_binding() {
    let (issuer, node) = start_unbound().await;
    let ada = issuer.token(&json!({"groups": ["team"]}));
    let (mut root, path) = (Browser::with_session(ROOT), "/console/access");
    root.send(
        &node,
        Method::POST,
        path,
        "do=bind&binding=team&kind=group&grantee=team&role=admin&days=30",
    )
    .await;
    let stored =
        async || node.get_as(ROOT, "/api/v1/auth/bindings").await.expect(200)["items"][0].clone();
    let before = stored().await;
    let page = root.open(&node, "/console/access?tab=bindings&edit=team").await.text();
    let created =
        page.split_once("name=\"created\" value=\"").unwrap().1.split('"').next().unwrap();
    let form =
        |created: &str| format!("do=rebind&binding=team&created={created}&role=editor&days=keep");

    let own = Browser::with_session(&ada).send(&node, Method::POST, path, &form(created)).await;
    assert_contains(&own.text(), "you would lose the `auth` permission");
    assert_contains(
        &root.send(&node, Method::POST, path, &form("1")).await.text(),
        "deleted or replaced",
    );
    assert_eq!(stored().await, before);
    assert_contains(
        &root.send(&node, Method::POST, path, &form(created)).await.text(),
        "Saved the binding",
    );
    assert_eq!(stored().await, merged(before, &json!({"roles": ["editor"]})));
    assert_eq!(role_of(&node, &ada).await, "editor");
}

#[tokio::test(flavor = "multi_thread")]
async fn console_manages_bindings_and_blocks() {
    let (issuer, node) = start_unbound().await;
    let ada = issuer.token(&json!({"groups": ["Platform Team"]}));
    let mut browser = Browser::with_session(ROOT);
    for (form, shown, role) in [
        (
            "do=bind&binding=team&kind=group&grantee=Platform+Team",
            "value=\"Platform Team\"",
            "none",
        ),
        (
            "do=bind&binding=team&kind=group&grantee=Platform+Team&role=editor",
            "group Platform Team",
            "editor",
        ),
        ("do=block&user=ada@example.com&reason=left", "Blocked users", "none"),
        ("do=unblock&user=u-1", "", "editor"),
        ("do=unbind&name=team", "Delete binding", "editor"),
        ("do=unbind&name=team&sure=yes", "", "none"),
    ] {
        assert_contains(
            &browser.send(&node, Method::POST, "/console/access", form).await.text(),
            shown,
        );
        assert_eq!(role_of(&node, &ada).await, role, "{form}");
    }
}
