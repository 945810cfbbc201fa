//! Tests `token create --app`.

use llm_config_tests::has;
use serde_json::json;

use super::harness::Cli;

#[test]
fn reads_and_reveals_only_what_its_environment_serves() {
    let cli = Cli::secured();
    cli.ok("set shared model --string small");
    cli.ok("set shared inherited --string from-base --secret");
    cli.ok("set shop overridden --string hidden --secret");
    cli.ok("set shop overridden --string from-production --secret --env production");
    cli.add_token("web", "--app shop,shared --env prod");

    for (entry, value) in [
        ("shared model", "small"),
        ("shared inherited", "from-base"),
        ("shop overridden", "from-production"),
    ] {
        cli.ok(&format!("get {entry} --env prod --resolve --reveal --token-file web"))
            .prints(value);
    }
    for command in [
        "get shop overridden --reveal",
        "resolve shop --env staging",
        "resolve other --env production",
        "set shop model 1 --env production",
        "token list",
    ] {
        cli.fails(&format!("{command} --token-file web"), 1, "PERMISSION_DENIED");
    }
}

#[test]
fn accepts_a_tenant_pattern_an_expiry_and_a_certificate() {
    let cli = Cli::secured();
    let token = cli
        .json("token create web --app tenants/*,shop --env prod --expires-in 1d --certificate web");
    has(&token, json!({"service": true, "certificate": "web"}));
    assert_eq!(token["namespaces"], json!(["shop", "tenants"]));
    assert_eq!(token["environments"], json!(["production"]));
    assert!(token["expires_at"].is_string());
}

#[test]
fn rotation_reuses_the_role_unless_it_was_modified() {
    let cli = Cli::secured();
    let create = "token create web --app shop --env production";
    let first = cli.json(create);
    let second = cli.json(create);
    assert_ne!(first["token"], second["token"]);
    assert_eq!(first["roles"], second["roles"]);

    let role = first["roles"][0].as_str().unwrap();
    let modified = cli.json(&format!("role put {role} --grant read,write"));
    assert_ne!(cli.json(create)["roles"], first["roles"]);
    assert_eq!(cli.json(&format!("role get {role}")), modified);
}

#[test]
fn requires_one_explicit_environment() {
    let cli = Cli::secured();
    cli.ok("context set admin --env production");
    let create = "token create web --app shop --context admin";
    cli.fails(create, 2, "--app requires --env");
    cli.fails(&format!("{create} --env *"), 2, "environment");
    cli.ok("role list").omits("app-");
}

#[test]
fn fails_if_the_creator_cannot_grant_inherited_secrets() {
    let cli = Cli::secured();
    cli.ok("role put issuer --grant auth,read --grant reveal@shop:production");
    cli.add_token("issuer", "--role issuer");
    // With an existing role, the server would accept the request.
    cli.add_token("first", "--app shop --env production");

    let tokens = cli.json("token list");
    let create = "token create second --app shop --env production --token-file issuer";
    cli.fails(create, 1, "needs `reveal` in namespace shop, environment base");
    assert_eq!(cli.json("token list"), tokens);
}
