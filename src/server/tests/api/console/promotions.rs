//! Promotions, and the conflicts and notices that authors and reviewers see.

use super::*;

const PROMPT: &str = "/api/v1/configs/app/prompt%2Fa";
const PLAN: &str = "/console/promote/app?from=staging&to=production&key=prompt%2Fa";
const EDITOR: &str = "/console/edit/app/prompt%2Fa?env=production";
const PRODUCTION_ROLLOUT: &str = "/api/v1/rollouts/app/prompt%2Fa?env=production";
const TYPO: &str = "Hi {{agent name}}";
const OUTAGE: &str = "is not a valid prompt, so every request will fail";

async fn set(node: &SingleNode, env: &str, text: &str) {
    let response = node.put_as(ROOT, PROMPT, &json!({"value": text, "env": env})).await;
    assert!(response.status.is_success(), "{}", response.text());
}

async fn user_with<'n>(node: &'n SingleNode, role: &str) -> User<'n> {
    User::signed_in(node, &node.make_token(role, json!({})).await.1).await
}

/// Saves a value in a protected production without approval.
async fn hotfix(admin: &User<'_>, editor: &str, text: &str) {
    let review = admin.review(&admin.open(editor).await, &[("whole-text", text)]).await;
    assert_eq!(admin.press(&review, "do=save", &[("bypass", "outage")]).await.status, 303);
}

/// Starts a node whose protected production has a hotfix that staging doesn't have.
async fn node_with_hotfix() -> SingleNode {
    let node = secured().await;
    set(&node, "base", "Hi").await;
    protect_production(&node).await;
    hotfix(&User::signed_in(&node, ROOT).await, EDITOR, "Hi, no refunds").await;
    set(&node, "staging", "Hello").await;
    node
}

fn assert_shows_outage_once(page: &str) {
    let notices = page.split(r#"class="notice "#).filter(|notice| notice.contains(OUTAGE));
    let tones = Vec::from_iter(notices.filter_map(|notice| notice.split('"').next()));
    assert_eq!(tones, ["bad"], "{page}");
    assert!(!page.contains("Possible problems"), "{page}");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_promote_control_opens_the_plan() {
    let node = single_node().await;
    let user = User::anonymous(&node);
    for text in ["old", "new"] {
        node.put(PROMPT, json!({"value": text, "env": "staging"})).await;
    }
    node.create("app/limit", "staging", json!(1)).await;
    let difference = "difference/app/prompt%2Fa?env=production&env_from=staging";
    for (path, label) in [
        ("e/app/prompt%2Fa?env=staging", "Promote to production…"),
        ("e/app/prompt%2Fa?env=production", "Promote from staging…"),
        (difference, "Promote from staging to production…"),
        (&format!("{difference}&from=2"), "Promote from staging to production…"),
    ] {
        let page = user.send(Method::GET, &format!("/console/{path}"), "").await.text();
        assert_eq!(href(&page, label), PLAN, "{path}");
    }
    for path in ["/console/compare/app", "/console/promote/app?all=1"] {
        let page = user.open(&href(&user.open(path).await, "Promote only this key…")).await;
        assert_contains(&page, "This changes 1 key in <strong>production</strong>");
    }

    // A promotion can't take an old version, so that control is a copy.
    let page = user.open(&format!("/console/{difference}&from=1")).await;
    assert!(!page.contains("Promote"), "{page}");
    let editor = user.open(&href(&page, "Copy version 1 into the production editor…")).await;
    contains_all(&editor, &["\nold</textarea>", r#"name="comment" value="""#]);
}

#[tokio::test(flavor = "multi_thread")]
async fn rollout_of_a_promotion_needs_accepted_conflicts_and_keeps_its_input() {
    let node = node_with_hotfix().await;
    let author = user_with(&node, "editor").await;
    let page = author.open(PLAN).await;
    contains_all(&page, &["Conflict: ", "outage", "Accept 1 conflict"]);
    assert_eq!(actions(&page), ["propose", "propose-rollout"]);

    let input = [("comment", "Friendlier"), ("rollout-steps", "50, 5"), ("rollout-users", "ann")];
    let rejected = author.press(&accept_conflicts(&page), "do=propose-rollout", &input).await;
    assert_eq!(rejected.status, 400);
    let rejected = rejected.text();
    contains_all(&rejected, &["must increase", "Friendlier", r#"value="50, 5""#, r#"value="ann""#]);
    assert_eq!(author.press(&page, "do=propose-rollout", &[]).await.status, 409);

    let response =
        author.press(&rejected, "do=propose-rollout", &[("rollout-steps", "5, 50")]).await;
    let reviewer = User::signed_in(&node, ROOT).await;
    let proposal = reviewer.open(response.header("location")).await;
    assert_eq!(proposal.matches("outage").count(), 1, "{proposal}");
    assert_eq!(reviewer.press(&proposal, "do=approve", &[]).await.status, 303);
    let rollout = node.get_as(ROOT, PRODUCTION_ROLLOUT).await.expect(200);
    assert_eq!(
        [&rollout["value"], &rollout["percent"], &rollout["guarded"]],
        [&json!("Hello"), &json!(5.0), &json!(true)]
    );
    for path in ["rollouts", "rollout/app/prompt%2Fa?env=production"] {
        let page = reviewer.open(&format!("/console/{path}")).await;
        assert!(page.contains(">Friendlier<") && !page.contains("; approved by"), "{page}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rollout_of_a_promotion_starts_only_with_the_reviewed_value() {
    let node = secured().await;
    let user = User::signed_in(&node, ROOT).await;
    set(&node, "base", "Hi").await;
    set(&node, "staging", "Hello").await;
    let outdated = user.open(PLAN).await;
    set(&node, "staging", "Howdy").await;
    let response = user.press(&outdated, "do=roll-out", &[]).await;
    assert_eq!(response.status, 409);
    contains_all(&response.text(), &["the plan has changed", "Howdy"]);
    for _ in 0..2 {
        assert_eq!(user.press(&response.text(), "do=roll-out", &[]).await.status, 303);
    }
    assert_eq!(node.get_as(ROOT, PRODUCTION_ROLLOUT).await.json()["value"], "Howdy");
}

#[tokio::test(flavor = "multi_thread")]
async fn guard_is_applied_or_reported() {
    let node = secured().await;
    let user = User::signed_in(&node, ROOT).await;
    set(&node, "base", "Hi").await;
    let review = user.review(&user.open(EDITOR).await, &[("whole-text", "Hello")]).await;
    let rejected = user.press(&review, "do=roll-out", &[("rollout-steps", "100")]).await;
    assert_contains(&rejected.text(), "must start below 100 in a guarded rollout");
    assert_eq!(user.press(&review, "do=roll-out", &[("rollout-every", "")]).await.status, 303);
    assert_eq!(node.get_as(ROOT, PRODUCTION_ROLLOUT).await.json()["guarded"], true);
}

#[tokio::test(flavor = "multi_thread")]
async fn unrenderable_prompt_is_a_conflict_for_its_author_and_reviewer() {
    let node = secured().await;
    let (author, reviewer) = (user_with(&node, "editor").await, User::signed_in(&node, ROOT).await);
    set(&node, "staging", "Hi").await;
    let editor = author.open("/console/edit/app/prompt%2Fa?env=staging").await;
    let typo = [("whole-text", TYPO), ("comment", "Sign")];
    assert_shows_outage_once(&author.press(&editor, "do=try", &typo).await.text());
    let review = author.review(&editor, &typo).await;
    assert_shows_outage_once(&review);
    for button in ["do=save", "do=propose"] {
        assert_contains(&author.press(&review, button, &[]).await.text(), "conflict 1 of 1");
    }

    let response = author.press(&accept_conflicts(&review), "do=propose", &[]).await;
    let proposal = reviewer.open(response.header("location")).await;
    assert_shows_outage_once(&proposal);
    let confirmation = reviewer.press(&proposal, "do=approve", &[]).await.text();
    assert_contains(&confirmation, "required> Accept that every request will fail");
    assert_eq!(reviewer.press(&confirmation, "Approve and apply", &[]).await.status, 303);

    set(&node, "production", "Hi").await;
    set(&node, "staging", "Hi").await;
    let rollback = author.open("/console/rollback/app/prompt%2Fa?env=staging&version=2").await;
    assert_shows_outage_once(&rollback);
    assert_eq!(author.press(&rollback, "do=save", &[]).await.status, 409);
    assert_eq!(author.press(&accept_conflicts(&rollback), "do=save", &[]).await.status, 303);
    let promotion = author.open(PLAN).await;
    assert_shows_outage_once(&promotion);
    for button in ["do=save", "do=roll-out"] {
        assert_eq!(author.press(&promotion, button, &[]).await.status, 409);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unrenderable_candidate_needs_a_confirmation_in_any_environment() {
    let node = secured().await;
    set(&node, "staging", "Hi").await;
    let start = "/api/v1/rollouts/app/prompt%2Fa/start?env=staging";
    node.post_as(ROOT, start, &json!({"value": TYPO})).await.expect(200);
    let role = json!({"grants": [{"actions": ["read", "propose"]}]});
    node.put_as(ROOT, "/api/v1/auth/roles/author", &role).await.expect(200);
    for (role, button) in [("author", "do=propose-promotion"), ("editor", "do=promote")] {
        let user = user_with(&node, role).await;
        let page = user.open("/console/rollout/app/prompt%2Fa?env=staging").await;
        assert_shows_outage_once(&page);
        let confirmation = user.press(&page, button, &[("comment", "Sign")]).await.text();
        assert_shows_outage_once(&confirmation);
        assert_contains(&confirmation, "required> Accept that every request will fail");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn author_and_reviewer_see_a_replaced_hotfix_and_a_hidden_write() {
    let node = node_with_hotfix().await;
    let (author, reviewer) = (user_with(&node, "editor").await, User::signed_in(&node, ROOT).await);
    for (env, notice) in [("production", "outage"), ("base", "production keeps its own value")] {
        let editor = author.open(&format!("/console/edit/app/prompt%2Fa?env={env}")).await;
        let review = author.review(&editor, &[("whole-text", "Hey"), ("comment", "Short")]).await;
        contains_all(&review, &["Warning: ", notice]);
        let response = author.press(&review, "do=propose", &[]).await;
        contains_all(&reviewer.open(response.header("location")).await, &["Warning: ", notice]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn secret_form_shows_a_replaced_hotfix_and_a_hidden_write() {
    let node = secured().await;
    let admin = User::signed_in(&node, ROOT).await;
    node.put_as(ROOT, GREETING, &json!({"value": "old", "secret": true})).await.expect(201);
    protect_production(&node).await;
    let fields = "do=save&secret=1&version=0&whole-text=new&bypass=outage";
    let response =
        admin.send(Method::POST, "/console/edit/app/greeting?env=production", fields).await;
    assert_eq!(response.status, 303);
    let role = json!({"grants": [{"actions": ["read", "propose"]}]});
    node.put_as(ROOT, "/api/v1/auth/roles/author", &role).await.expect(200);
    for user in [admin, user_with(&node, "author").await] {
        for (env, notice) in [("production", "outage"), ("base", "production keeps its own value")]
        {
            let page = user.open(&format!("/console/edit/app/greeting?env={env}")).await;
            contains_all(&page, &["Warning: ", notice]);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_first_override_in_production_has_a_warning() {
    let node = secured().await;
    let user = User::signed_in(&node, ROOT).await;
    set(&node, "base", "Hi").await;
    for (env, has_warning) in [("staging", false), ("production", true)] {
        let editor = user.open(&format!("/console/edit/app/prompt%2Fa?env={env}")).await;
        let review = user.review(&editor, &[("whole-text", "Hello")]).await;
        assert_eq!(review.contains("Warning: "), has_warning, "{review}");
        assert_contains(&review, &format!("1 key in <strong>{env}</strong>"));
    }
}
