//! Tests which scopes a sign-in requests and where it finds groups, with the rules of real providers.

use super::*;

const EMAIL: &str = "openid email";
const PROFILE: &str = "openid email profile";

/// A provider that has no scope for groups, and releases them for `profile`.
const GROUPS_IN_PROFILE: Provider = Provider {
    advertised: PROFILE,
    allowed: PROFILE,
    groups_scope: "profile",
    ..Provider::DEFAULT
};
const AUTHENTIK: Provider =
    Provider { acr: "goauthentik.io/providers/oauth2/default", ..GROUPS_IN_PROFILE };
/// A Keycloak realm with its default client scopes, none of which has the user's groups.
const KEYCLOAK: Provider = Provider {
    advertised: "openid email profile roles microprofile-jwt",
    allowed: "openid email profile roles microprofile-jwt",
    groups_scope: "none",
    ..Provider::DEFAULT
};

async fn start_as(provider: Provider, roles_claim: &str) -> (Arc<Issuer>, SingleNode) {
    let issuer = Issuer::start_as(provider, ClientAuth::Public).await;
    let jwt = JwtSettings { roles_claim: roles_claim.into(), ..settings(&issuer.url, None) };
    let node = secured_with(|options| options.security.jwt = Some(jwt)).await;
    node.wait_until_token_accepted(ROOT).await;
    (issuer, node)
}

/// authentik's default mappings release `groups` for `profile`, and set `email_verified` to false.
#[tokio::test(flavor = "multi_thread")]
async fn authentik_gets_groups_and_no_name() {
    let (issuer, node) = start_as(AUTHENTIK, "groups").await;
    bind(&node, "team", "editor", json!({"group": "Team"})).await;
    bind(&node, "boss", "admin", json!({"user": "boss@example.com"})).await;
    let claims = json!({
        "groups": ["Team"], "email": "boss@example.com", "email_verified": false,
        "name": "boss@example.com", "preferred_username": "boss@example.com",
    });
    let token = session(&node, &issuer, claims).await;
    assert_eq!(issuer.take_requests(), [PROFILE]);
    assert_eq!(role_of(&node, &token).await, "editor");
    assert_eq!(node.get_as(&token, WHOAMI).await.expect(200)["name"], "u-1");
}

/// Discovery doesn't say which scope releases a claim.
#[tokio::test(flavor = "multi_thread")]
async fn requests_profile_if_groups_are_omitted() {
    let (issuer, node) = start_as(GROUPS_IN_PROFILE, "groups").await;
    bind(&node, "team", "editor", json!({"group": "editor"})).await;
    let token = session(&node, &issuer, json!({})).await;
    assert_eq!(issuer.take_requests(), [EMAIL, PROFILE]);

    // The first attempt of the next sign-in must not remove the stored groups.
    let mut browser = Browser::default();
    let first = browser.open(&node, "/console/sign-in/go?next=/console/authorize%3Fport=1").await;
    let second = browser.open(&node, &issuer.authorize(&first, &json!({}))).await;
    assert_eq!(role_of(&node, &token).await, "editor");
    let done = browser.open(&node, &issuer.authorize(&second, &json!({}))).await;
    assert_eq!(done.header("location"), "/console/authorize?port=1");
    assert_eq!(Vec::from_iter(browser.cookies.keys()), [SESSION]);
}

#[tokio::test(flavor = "multi_thread")]
async fn renewal_stays_silent_in_every_attempt() {
    let (issuer, node) = start_as(GROUPS_IN_PROFILE, "groups").await;
    bind(&node, "team", "editor", json!({"group": "editor"})).await;
    let mut browser = Browser::with_session(&issuer.token(&json!({"exp": 1})));
    let first = browser.open(&node, "/console/sign-in/go?renew=1").await;
    let second = browser.open(&node, &issuer.authorize(&first, &json!({}))).await;
    assert_eq!(auth_params(&second)["prompt"], "none");
}

/// Keycloak responds with `invalid_scope` to a scope that the client doesn't have, and Amazon Cognito
/// with `invalid_request`.
#[tokio::test(flavor = "multi_thread")]
async fn signs_in_if_profile_is_rejected() {
    for error in ["invalid_scope", "invalid_request"] {
        let provider = Provider { allowed: EMAIL, scope_error: Some(error), ..GROUPS_IN_PROFILE };
        let (issuer, node) = start_as(provider, "groups").await;
        bind(&node, "team", "admin", json!({"group": "editor"})).await;
        bind(&node, "ada", "viewer", json!({"user": "ada@example.com"})).await;
        assert_eq!(role_of(&node, &session(&node, &issuer, json!({})).await).await, "viewer");
        assert_eq!(issuer.take_requests(), [EMAIL, PROFILE, EMAIL]);
    }
}

/// GitLab releases groups for `openid`, and never redirects back if the client doesn't have a scope.
#[tokio::test(flavor = "multi_thread")]
async fn does_not_request_profile_if_groups_arrive() {
    let gitlab =
        Provider { allowed: EMAIL, scope_error: None, groups_scope: "openid", ..GROUPS_IN_PROFILE };
    let (issuer, node) = start_as(gitlab, "groups").await;
    bind(&node, "team", "editor", json!({"group": "editor"})).await;
    bind(&node, "ada", "viewer", json!({"user": "ada@example.com"})).await;
    for (groups, role) in [(json!(["editor"]), "editor"), (json!([]), "viewer")] {
        let token = session(&node, &issuer, json!({"groups": groups})).await;
        assert_eq!(role_of(&node, &token).await, role);
    }
}

/// Keycloak advertises every client scope of the realm, and rejects those that the client doesn't have.
#[tokio::test(flavor = "multi_thread")]
async fn drops_groups_scope_that_client_does_not_have() {
    let provider = Provider { allowed: PROFILE, groups_scope: "openid", ..Provider::DEFAULT };
    let (issuer, node) = start_as(provider, "groups").await;
    bind(&node, "team", "editor", json!({"group": "editor"})).await;
    assert_eq!(role_of(&node, &session(&node, &issuer, json!({})).await).await, "editor");
    assert_eq!(issuer.take_requests(), ["openid email groups", EMAIL]);

    let (issuer, node) = start_as(Provider { allowed: "openid", ..provider }, "groups").await;
    let rejected = Browser::default().sign_in(&node, &issuer, json!({})).await;
    assert_sign_in_page(&rejected, 401, "invalid_scope");
}

/// By default, Keycloak's roles are in the access token, but not in the ID token or UserInfo.
#[tokio::test(flavor = "multi_thread")]
async fn keycloak_gets_roles_from_access_token() {
    let roles = json!({"roles": ["team"]});
    let claims = json!({"realm_access": roles, "resource_access": {"console": roles}});
    for claim in ["realm_access.roles", "resource_access.console.roles"] {
        let (issuer, node) = start_as(KEYCLOAK, claim).await;
        bind(&node, "team", "editor", json!({"group": "team"})).await;
        assert_eq!(role_of(&node, &session(&node, &issuer, claims.clone()).await).await, "editor");
        assert_eq!(issuer.take_requests(), [EMAIL]);
    }
}

/// Keycloak only sends the user's groups if the client has a Group Membership mapper.
#[tokio::test(flavor = "multi_thread")]
async fn denial_reports_missing_groups() {
    const HINT: &str = "sent no groups in the `groups` claim";
    let (issuer, node) = start_as(KEYCLOAK, "groups").await;
    bind(&node, "team", "editor", json!({"group": "editor"})).await;
    assert_sign_in_page(&Browser::default().sign_in(&node, &issuer, json!({})).await, 401, HINT);

    let other_group = issuer.token(&json!({"groups": ["other"]}));
    let denied = node.get_as(&other_group, WHOAMI).await.text();
    assert!(denied.contains("has no role") && !denied.contains(HINT), "{denied}");
}

/// Keycloak's master realm has a role named `admin`, and any provider can have such a group.
#[tokio::test(flavor = "multi_thread")]
async fn newly_found_groups_grant_no_role_by_name() {
    let claims = json!({"groups": ["admin"], "realm_access": {"roles": ["admin"]}});
    for (provider, claim) in
        [(AUTHENTIK, "groups"), (GROUPS_IN_PROFILE, "groups"), (KEYCLOAK, "realm_access.roles")]
    {
        let (issuer, node) = start_as(provider, claim).await;
        let denied = Browser::default().sign_in(&node, &issuer, claims.clone()).await;
        assert_sign_in_page(&denied, 401, "has no role");
    }
}
