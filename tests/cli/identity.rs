//! Tests `binding`, `user`, `login` and `logout`. `tests/browser` covers a successful login.

use std::process::Command;

use llm_config_tests::{ROOT, assert_contains, has, succeed};
use serde_json::json;

use super::harness::Cli;

#[test]
fn manages_bindings_blocks_and_logins() {
    let mut cli = Cli::secured();
    cli.fails("login --no-browser", 1, "single sign-on is not configured");
    cli.fails("binding create team --group team --role viewer", 1, "no issuer is configured");

    // The issuer's port is reserved, but doesn't accept connections.
    let issuer = tokio::net::TcpSocket::new_v4().unwrap();
    issuer.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let node = &mut cli.cluster.nodes[0];
    node.stop();
    node.extra_args.extend([
        format!("--jwt-issuer=http://{}", issuer.local_addr().unwrap()),
        "--jwt-name-claim=name".to_owned(),
        "--sign-in-client=console".to_owned(),
        "--console-url=https://config.example".to_owned(),
    ]);
    node.serve();
    node.wait_for_log("the issuer has no role bindings");
    // By default, authentik and Keycloak let users edit their name.
    node.wait_for_log("let users edit their `name` claim");

    let create = "binding create team --group /platform --role editor --env production";
    assert_contains(&cli.eventually(create).stdout, "group /platform");
    cli.ok(create);
    has(&cli.json("binding list")[0], json!({"name": "team", "environments": ["production"]}));
    cli.ok("binding delete team");
    cli.fails("binding delete team", 1, "binding team not found");

    let put = "binding put ci --workload job --claim ref=main --role viewer";
    let expiring = format!("{put} --env production --expires-at 2100-01-01T00:00:00Z");
    let stored = cli.json(&expiring);
    has(&stored, json!({"claims": {"ref": "main"}, "expires_at": "2100-01-01T00:00:00.000Z"}));
    assert_eq!(cli.json(&expiring), stored);
    assert_eq!(cli.json("binding get ci"), stored);
    has(&cli.json(put), json!({"environments": [], "expires_at": null}));
    cli.fails(&format!("{put} --expires-at 90d"), 2, "expected an RFC 3339 timestamp");
    cli.fails("binding get team", 1, "binding team not found");

    cli.fails("user block ada@example.com", 1, "has not signed in");
    cli.ok("user block --subject u-1 --reason left");
    assert_eq!(cli.json("user list")[0]["block"]["reason"], "left");
    assert!(cli.json("user unblock u-1")["block"].is_null());
    assert_eq!(cli.json("token create app --role viewer --service")["service"], true);

    cli.fails("login --no-browser", 1, "https://config.example/console/login?challenge=");
    cli.pipe("login --no-browser", &format!("lcs_{:072}", 0)).exits(1, "the login code is invalid");
    assert_contains(&cli.ok("logout").stderr, "not logged in");
}

#[test]
fn revoking_a_stored_subject_token_warns_about_groups() {
    // This fixture has the subject token `ada`, and doesn't use the tests' master key.
    let mut cli = Cli::offline(1);
    let node = &mut cli.cluster.nodes[0];
    node.extra_args.clear();
    let fixture = format!("{ROOT}/tests/fixtures/format-9/data");
    succeed(Command::new("cp").arg("-R").arg(fixture).arg(&node.data_dir));
    node.serve();

    cli.ok("token list").prints("subject ada@example.com");
    cli.ok("token revoke ada").says("warning: ada@example.com still has any access");
    cli.add_token("app", "--role viewer");
    cli.ok("token revoke app").omits("warning");
}
