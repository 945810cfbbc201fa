//! Tests the history page, `.env` imports and line endings.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn changes_only_the_line_endings() {
    let node = secured().await;
    node.put_as(ROOT, "/api/v1/configs/app/text", &json!({"value": "a\r\nb"})).await.expect(201);
    let user = User::signed_in(&node, ROOT).await;
    let editor = user.open("/console/edit/app/text").await;
    assert_contains(&user.review(&editor, &[]).await, "The values are identical.");
    let review =
        user.review(&editor.replace(r#"value="crlf" checked"#, r#"value="crlf""#), &[]).await;
    assert!(review.contains(r#"class="removed""#), "{review}");
}

#[tokio::test(flavor = "multi_thread")]
async fn imports_a_dotenv_file_and_encrypts_its_credentials() {
    let node = secured().await;
    let user = User::signed_in(&node, ROOT).await;
    let form = user.open("/console/import/app?env=production").await;
    let import = async |document: &str| {
        let review = user.press(&form, "do=review", &[("document", document)]).await.text();
        assert_eq!(review.matches("sk-example").count(), 1, "only the form's field has the key");
        review
    };
    let review = import("\u{feff}# Keys\nexport PORT=80\nOPENAI_API_KEY='sk-example-1'\n").await;
    assert_eq!(user.press(&review, "Import into production", &[]).await.status.as_u16(), 303);
    let values =
        node.get_as(ROOT, "/api/v1/resolve/app?env=production").await.expect(200)["values"].take();
    assert_eq!(values, json!({"OPENAI_API_KEY": "********", "PORT": "80"}));

    node.put_as(ROOT, "/api/v1/policies/app?env=production", &json!({"approvals": 1}))
        .await
        .expect(204);
    let review = import("OPENAI_API_KEY=sk-example-2").await;
    assert_contains(&review, "Bypass approval");
    let proposed = user.press(&review, "do=propose", &[("comment", "why")]).await;
    assert_eq!(proposed.status.as_u16(), 303, "{}", proposed.text());
    let pending = node.get_as(ROOT, "/api/v1/changes/app?env=production").await.expect(200);
    assert_eq!(pending["items"].as_array().unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn import_encrypts_a_stored_credential_and_never_blanks_it() {
    let node = secured().await;
    let path = "/api/v1/configs/app/OPENAI_API_KEY";
    node.put_as(ROOT, path, &json!({"value": "sk-example-1"})).await.expect(201);
    let user = User::signed_in(&node, ROOT).await;
    let review = async |env: &str, document: &str| {
        let form = user.open(&format!("/console/import/app?env={env}")).await;
        user.press(&form, "do=review", &[("document", document)]).await.text()
    };
    let page = review("base", "OPENAI_API_KEY=sk-example-1").await;
    assert_contains(&page, "stays readable in its earlier versions");
    user.press(&page, "Import into base", &[]).await;
    assert_eq!(node.get_as(ROOT, path).await.expect(200)["value"], "********");
    for env in ["base", "production"] {
        assert_contains(&review(env, "OPENAI_API_KEY=").await, "would replace a secret");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn history_lists_what_one_environment_served() {
    let node = secured().await;
    for (key, value, env) in
        [("limit", 100, "base"), ("limit", 0, "production"), ("tone", 1, "staging")]
    {
        let body = json!({"value": value, "env": env});
        node.put_as(ROOT, &format!("/api/v1/configs/app/{key}"), &body).await.expect(201);
    }
    let user = User::signed_in(&node, ROOT).await;
    let page = user.open(&href(&user.open("/console/ns/app").await, "History")).await;
    assert_eq!(page.matches(" → ").count(), 2, "{page}");
    assert!(page.contains("Revert revision 2") && !page.contains("tone"));

    node.post_as(ROOT, "/api/v1/rollouts/app/limit/start", &json!({"value": 5})).await;
    node.post_as(ROOT, "/api/v1/rollouts/app/limit/abort", &json!({})).await;
    let page = user.open("/console/history/app?env=base").await;
    contains_all(&page, &["limit: rollout started", "limit: rollout ended"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn history_links_a_promoted_value_to_its_source() {
    let node = secured().await;
    let body = json!({"value": 1, "env": "staging"});
    node.put_as(ROOT, "/api/v1/configs/app/k", &body).await.expect(201);
    let plan = json!({"promote": {"namespace": "app", "from": "staging", "to": "production"}});
    node.post_as(ROOT, "/api/v1/plan/apply", &json!({"plan": plan})).await.expect(200);
    let user = User::signed_in(&node, ROOT).await;
    for path in ["history/app", "e/app/k"] {
        let page = user.open(&format!("/console/{path}?env=production")).await;
        assert_eq!(href(&page, "staging@1"), "/console/e/app/k?env=staging&version=1");
    }
}
