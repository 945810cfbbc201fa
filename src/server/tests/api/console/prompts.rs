//! The prompt editor.

use super::*;

const ENTRY: &str = "/api/v1/configs/app/prompt%2Fa";
const EDITOR: &str = "/console/edit/app/prompt%2Fa";

fn prompt(content: &str, fields: Value) -> Value {
    merged(json!({"messages": [{"role": "user", "content": content}]}), &fields)
}

#[tokio::test(flavor = "multi_thread")]
async fn infers_variables_and_warns_about_new_ones() {
    let node = single_node().await;
    let user = User::anonymous(&node);
    let variables = json!({"variables": {"shop": "The store.", "old": "", "own": "Not ours."}});
    node.create("app/prompt%2Fa", "base", prompt("{{shop}} {{old}} {own}", variables)).await;
    let editor = user.open(EDITOR).await;
    assert!(!user.review(&editor, &[("content", "{{shop}}")]).await.contains("New variable"));
    // A typo must not discard the description.
    let editor = user.press(&editor, "do=try", &[("content", "{{shop}")]).await.text();
    let review = user.review(&editor, &[("content", "{{tone}} {{shop}}")]).await;
    contains_all(&review, &["New variable", "<var>tone</var>", "Recommended", "Start rollout"]);
    assert_contains(&review, r#"name="rollout-every" value="""#);
    user.press(&review, "do=save", &[]).await;
    let expected = json!({"shop": "The store.", "own": "Not ours.", "tone": ""});
    assert_eq!(value(&node, ENTRY).await["variables"], expected);
    assert_contains(&user.open("/console/rollback/app/prompt%2Fa").await, "<var>old</var>");
}

#[tokio::test(flavor = "multi_thread")]
async fn declares_variables_for_schemas_from_older_releases() {
    let node = single_node().await;
    let user = User::anonymous(&node);
    node.put("/api/v1/schemas/app/prompt%2Fa", json!({"schema": {"x-prompt": true}}))
        .await
        .expect(201);
    let review = user.review(&user.open(EDITOR).await, &[("content", "Hi {{name}}")]).await;
    user.press(&review, "do=save", &[]).await;
    assert_eq!(value(&node, ENTRY).await["variables"], json!({"name": ""}));
}

#[tokio::test(flavor = "multi_thread")]
async fn adds_and_removes_tools_and_response_schemas() {
    let node = single_node().await;
    let user = User::anonymous(&node);
    node.create("app/prompt%2Fa", "base", prompt("Hi", json!({}))).await;
    let mut page = user.open(EDITOR).await;
    for button in ["do=tool", "do=response", "do=placeholder"] {
        page = user.press(&page, button, &[]).await.text();
    }
    let input = [("text:name", "find"), ("json:parameters", "{oops"), ("placeholder:type", "chat")];
    let invalid = user.review(&page, &input).await;
    contains_all(&invalid, &["tools › 1 › function › parameters", "{oops</textarea>"]);
    let review = user.review(&invalid, &[("json:parameters", "{}")]).await;
    user.press(&review, "do=save", &[]).await;
    let saved = value(&node, ENTRY).await;
    let tool = json!({"type": "function", "function": {"name": "find", "parameters": {}}});
    assert_eq!(saved["params"]["tools"], json!([tool]));
    assert_eq!(saved["params"]["response_format"]["json_schema"]["name"], "response");
    assert_eq!(saved["messages"][0], json!({"type": "placeholder", "name": "chat"}));

    let mut page = user.open(EDITOR).await;
    for button in
        ["do=drop-0", "do=undo", "do=drop_tool-0", "do=drop_response", "do=review", "do=save"]
    {
        page = user.press(&page, button, &[]).await.text();
    }
    assert_eq!(value(&node, ENTRY).await, merged(saved, &json!({"params": {}})));
}

#[tokio::test(flavor = "multi_thread")]
async fn offers_the_models_of_the_environment() {
    let node = single_node().await;
    let user = User::anonymous(&node);
    node.create("app/prompt%2Fb", "base", prompt("Hi", json!({"model": "gpt-4o"}))).await;
    contains_all(&user.open(EDITOR).await, &["<datalist", "<option value=\"gpt-4o\">"]);
    for (name, env) in [("chat", "base"), ("large", "production"), ("trial", "staging")] {
        node.create(&format!("app/model%2F{name}"), env, json!([])).await;
    }
    let page = user.open(&format!("{EDITOR}?env=production")).await;
    contains_all(&page, &[">chat</option>", ">large</option>"]);
    assert!(!page.contains(">trial</option>"));
}

#[tokio::test(flavor = "multi_thread")]
async fn promotes_new_prompt_and_points_out_likely_mistakes() {
    let node = single_node().await;
    let user = User::anonymous(&node);
    node.create("app/prompt%2Fa", "staging", prompt(r#"{{name}} {"a": 1} {shop}"#, json!({})))
        .await;
    let entry = user.open("/console/e/app/prompt%2Fa?env=staging").await;
    let review = user.open(&href(&entry, "Promote to production…")).await;
    contains_all(&review, &["This prompt is new", "{shop} is plain text", "Promote to production"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn previews_a_text_prompt() {
    let node = single_node().await;
    let user = User::anonymous(&node);
    node.create("app/prompt%2Fgreet", "base", json!("Greet {{name}}.")).await;
    assert_contains(&user.open("/console/e/app/prompt%2Fgreet?env=base").await, ").text(**{");
    let page = user.open("/console/edit/app/prompt%2Fgreet?env=base").await;
    let preview = user.press(&page, "Update preview", &[("sample:name", "Ada")]).await;
    assert_contains(&preview.text(), "Greet Ada.");
}

#[tokio::test(flavor = "multi_thread")]
async fn text_prompt_marks_variables_and_single_braces() {
    let node = single_node().await;
    let user = User::anonymous(&node);
    for (key, is_prompt) in [("prompt%2Fgreet", true), ("greet", false)] {
        node.create(&format!("app/{key}"), "base", json!("Greet {{name}} in {shop}.")).await;
        let entry = user.open(&format!("/console/e/app/{key}")).await;
        assert_eq!(entry.contains("Greet <var>{{name}}</var>"), is_prompt, "{entry}");
        let editor = user.open(&format!("/console/edit/app/{key}")).await;
        assert_eq!(editor.contains(r#"class="template""#), is_prompt, "{editor}");
        for button in ["do=try", "do=review"] {
            let page = user.press(&editor, button, &[]).await.text();
            assert_eq!(page.contains("{shop} is plain text"), is_prompt, "{page}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn snippet_for_base_reads_production() {
    let node = single_node().await;
    node.create("app/limit", "base", json!(1)).await;
    for (tab, read) in [("base", "production"), ("staging", "staging")] {
        let path = format!("/console/e/app/limit?env={tab}&sdk=CLI");
        assert_contains(&User::anonymous(&node).open(&path).await, &format!("--env {read} "));
    }
}
