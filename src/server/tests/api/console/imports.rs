//! Imports in each file format. `tests/cli/import_rules.rs` compares them with a real CLI.

use super::*;

const LITELLM: &str = "model_list:\n\
    - {model_name: chat, litellm_params: {model: openai/gpt-4o, api_key: sk-example-1}}\n\
    litellm_settings: {drop_params: yes}\n";
const LANGFUSE: &str = r#"[
    {"name": "greet", "version": 1, "labels": ["production"], "prompt": "Hi {{name}}", "config": {"tags": 1}},
    {"name": "greet", "version": 2, "labels": ["latest"], "prompt": "Hello"},
    {"name": "idea", "version": 1, "labels": ["latest"], "prompt": "Draft"}]"#;

impl User<'_> {
    async fn review_import(&self, path: &str, fields: &[(&str, &str)]) -> String {
        let mut body = form_urlencoded::Serializer::new("do=review".to_owned());
        let body = body.extend_pairs(fields).finish();
        let response = self.send(Method::POST, &format!("/console/import/{path}"), &body).await;
        assert_eq!(response.status, 200, "{}", response.text());
        response.text()
    }

    async fn apply_import(&self, review: &str) {
        let response = self.press(review, "do=save", &[]).await;
        assert_eq!(response.status, 303, "{}", response.text());
    }
}

async fn resolved(node: &SingleNode, path: &str) -> Value {
    node.get_as(ROOT, &format!("/api/v1/resolve/{path}")).await.expect(200)["values"].take()
}

async fn put(node: &SingleNode, key: &str, body: Value) {
    node.put_as(ROOT, &format!("/api/v1/configs/app/{key}"), &body).await.expect(201);
}

/// Returns the page without the form field that has the user's own file.
fn without_file(page: &str) -> String {
    let (before, after) = page.split_once("name=\"document\"").unwrap();
    let end = if before.ends_with("type=\"hidden\" ") { ">" } else { "</textarea>" };
    unescaped(&format!("{before}{}", after.split_once(end).unwrap().1))
}

#[tokio::test(flavor = "multi_thread")]
async fn imports_each_format_like_the_cli() {
    let node = secured().await;
    let user = User::signed_in(&node, ROOT).await;
    let prompt = |text, variables| json!({"messages": [{"role": "user", "content": text}], "variables": variables});
    let model = json!([{"litellm_params": {"model": "openai/gpt-4o", "api_key": "os.environ/MODEL_CHAT_API_KEY"}}]);
    let cases = [
        (vec![], "\u{feff}{\"a\": [1, 2]}\r\n", json!({"a": [1, 2]}), ""),
        (
            vec![],
            "a: no\r\nb: &b {c: 1}\r\nd: *b\r\n",
            json!({"a": "no", "b": {"c": 1}, "d": {"c": 1}}),
            "line 1: yes, no",
        ),
        (
            vec![("file", "settings.toml")],
            "stream = false\r\ntemperature = 0.2\r\nstop = [\"END\"]",
            json!({"stream": false, "temperature": 0.2, "stop": ["END"]}),
            "",
        ),
        (vec![("file", "flow.yml")], "{a: 1}", json!({"a": 1}), ""),
        (
            vec![],
            "API_KEY=sk-example-1\nDIR='$HOME'",
            json!({"API_KEY": "********", "DIR": "$HOME"}),
            "",
        ),
        (
            vec![("format", "litellm")],
            LITELLM,
            json!({"MODEL_CHAT_API_KEY": "********", "litellm_settings": {"drop_params": true}, "model/chat": model}),
            "",
        ),
        (
            vec![("format", "langfuse")],
            LANGFUSE,
            json!({"prompt/greet": prompt("Hi {{name}}", json!({"name": ""}))}),
            "skipped \"idea\", because no version is labeled production",
        ),
        (
            vec![("format", "langfuse"), ("label", "latest")],
            LANGFUSE,
            json!({"prompt/greet": prompt("Hello", json!({})), "prompt/idea": prompt("Draft", json!({}))}),
            "",
        ),
    ];
    for (number, (mut fields, file, values, warning)) in cases.into_iter().enumerate() {
        let namespace = format!("app{number}");
        fields.push(("document", file));
        let review = user.review_import(&namespace, &fields).await;
        let shown = without_file(&review);
        assert_contains(&shown, warning);
        assert_eq!(shown.contains("In the file:"), !warning.is_empty(), "{shown}");
        assert!(!shown.contains("sk-example"), "{shown}");
        user.apply_import(&review).await;
        assert_eq!(resolved(&node, &namespace).await, values);
        assert_contains(&user.review_import(&namespace, &fields).await, "nothing to change");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn asks_for_the_namespace_in_an_empty_cluster() {
    let node = secured().await;
    let user = User::signed_in(&node, ROOT).await;
    let form = user.open("/console/import").await;
    let input = [("namespace", "my app"), ("env", "staging"), ("document", "tone: warm")];
    let rejected = user.review(&form, &input).await;
    contains_all(&rejected, &["Nothing was imported", "my app", "tone: warm"]);
    user.apply_import(&user.review(&rejected, &[("namespace", "shop/app")]).await).await;
    assert_eq!(resolved(&node, "shop%2Fapp?env=staging").await, json!({"tone": "warm"}));
    assert_eq!(resolved(&node, "shop%2Fapp").await, json!({}));
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_bad_files_without_showing_their_values() {
    let node = secured().await;
    let user = User::signed_in(&node, ROOT).await;
    let mut bomb = "a0: &a0 [SECRET, x, x, x, x, x, x, x, x, x]\n".to_owned();
    for level in 1..12 {
        let aliases = vec![format!("*a{}", level - 1); 10].join(", ");
        bomb.push_str(&format!("a{level}: &a{level} [{aliases}]\n"));
    }
    let nested = |depth| format!("a: {}SECRET{}", "[".repeat(depth), "]".repeat(depth));
    let key = ["a"; 79].join(".");
    let deep_toml = format!("a = {}'SECRET'{}", format!("{{{key} = ").repeat(79), "}".repeat(79));
    let large = format!("A={}", "SECRET".repeat(200_000));
    for (option, file, problem) in [
        (("format", ""), r#"{"a": "SECRET",}"#, "invalid JSON"),
        (("format", ""), "A=SECRET\nA=2", "duplicate key \"A\""),
        (("format", ""), "a: [SECRET\nb: 1", "line 2"),
        (("format", ""), "A\0=\0SECRET\0", "UTF-16 without a byte order mark"),
        (("format", ""), "client: {api_key: SECRET}", "select the LiteLLM format"),
        (("format", ""), &bomb, "when its YAML aliases are expanded"),
        (("format", ""), &nested(79), "64"),
        (("format", ""), &nested(100_000), "nesting exceeds the limit"),
        (("format", ""), &large, "the value of \"A\" exceeds the limit of 1 MiB"),
        (("file", "app.toml"), "[server]\nkey = SECRET", "line 2: invalid TOML"),
        (("format", "toml"), &deep_toml, "nesting exceeds the limit"),
        (("format", ""), "[server]\nkey = \"SECRET\"", "select the TOML format"),
        (("format", ""), "password: !SECRET0", "line 1: unsupported YAML tag;"),
        (("expand", "1"), "A=SECRET$PATH", "no earlier line defines"),
        (("expand", "1"), "a: SECRET", "“Expand the variables” requires a .env file"),
        (("label", "latest"), "a: SECRET", "a label requires the Langfuse format"),
        (("format", "litellm"), "model_list: [SECRET]", "model_list[0]: expected an object"),
        (("format", "text"), "SECRET", "select a format"),
    ] {
        let page = without_file(&user.review_import("app", &[option, ("document", file)]).await);
        contains_all(&page, &["Nothing was imported", problem]);
        assert!(!page.contains("SECRET"), "{page}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn replace_deletes_only_what_the_format_can_contain() {
    let node = secured().await;
    for key in ["limit", "model%2Fold", "prompt%2Fidea", "prompt%2Fold", "rollout%2Fregions"] {
        put(&node, key, json!({"value": "x"})).await;
    }
    let user = User::signed_in(&node, ROOT).await;
    let remaining = async |format, file| {
        let fields = [("replace", "1"), ("format", format), ("document", file)];
        user.apply_import(&user.review_import("app", &fields).await).await;
        let items = node.get_as(ROOT, "/api/v1/configs/app").await.expect(200)["items"].take();
        json!(column(&items, "key"))
    };
    assert_eq!(
        remaining("langfuse", LANGFUSE).await,
        json!(["limit", "model/old", "prompt/greet", "prompt/idea", "rollout/regions"])
    );
    assert_eq!(
        remaining("litellm", "a: 1").await,
        json!(["a", "prompt/greet", "prompt/idea", "rollout/regions"])
    );
    // These values aren't rollouts, so they are regular entries.
    assert_eq!(remaining("", "rollout/waves: [1, 2]").await, json!(["rollout/waves"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_lowers_the_percentage_of_a_rollout() {
    let node = secured().await;
    put(&node, "limit", json!({"value": 1})).await;
    put(&node, "rollout%2Flimit", json!({"value": {"value": 2, "from": 1, "share": 20}})).await;
    let user = User::signed_in(&node, ROOT).await;
    let review = async |key: &str, share: u32| {
        let file = format!("rollout/{key}: {{value: 2, from: 1, share: {share}}}");
        user.review_import("app", &[("document", &file)]).await
    };
    contains_all(
        &review("limit", 50).await,
        &["Nothing was imported", "advance the rollout on its page"],
    );
    contains_all(&review("other", 50).await, &["skipped 1 rollout", "nothing to change"]);
    let lowered = review("limit", 5).await;
    assert_contains(&lowered, "from 20% to 5%");
    user.apply_import(&lowered).await;
    let rollout = node.get_as(ROOT, "/api/v1/configs/app/rollout%2Flimit").await.expect(200);
    assert_eq!(rollout["value"]["share"], 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn encrypts_the_credentials_that_an_earlier_import_left_in_plaintext() {
    let node = secured().await;
    let user = User::signed_in(&node, ROOT).await;
    let fields = [("format", "litellm"), ("document", LITELLM), ("plaintext", "1")];
    let review = user.review_import("app", &fields).await;
    assert_contains(&review, "clear “Store credentials in plaintext” to encrypt it");
    user.apply_import(&review).await;
    let export = user.send(Method::GET, "/console/export/app", "").await.text();
    assert_contains(
        &user.review_import("app", &[("document", &export)]).await,
        "nothing to change",
    );

    let review = user.review_import("app", &fields[..2]).await;
    assert_contains(&review, "A credential in model/chat stays readable in its earlier versions");
    user.apply_import(&review).await;
    assert!(!resolved(&node, "app").await.to_string().contains("sk-example"));
}

#[tokio::test(flavor = "multi_thread")]
async fn review_warns_about_a_replaced_hotfix_and_a_hidden_value() {
    let node = secured().await;
    node.put_as(ROOT, "/api/v1/policies/app?env=production", &json!({"approvals": 1}))
        .await
        .expect(204);
    let user = User::signed_in(&node, ROOT).await;
    let hotfix = user.review_import("app?env=production", &[("document", "limit: 1")]).await;
    assert_eq!(user.press(&hotfix, "do=save", &[("bypass", "stop the outage")]).await.status, 303);

    for (path, warning) in [
        ("app?env=production", "stop the outage"),
        ("app?env=base", "production keeps its own value of limit"),
    ] {
        let review = user.review_import(path, &[("document", "limit: 2")]).await;
        assert_eq!(review.matches(warning).count(), 1, "{review}");
        assert!(!review.contains("name=\"force\""), "{review}");
    }
}
