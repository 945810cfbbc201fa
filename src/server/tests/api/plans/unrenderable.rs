//! Tests plans that replace a prompt with one that can't be rendered.

use super::*;

fn chat(text: &str) -> Value {
    json!({"messages": [{"role": "user", "content": text}]})
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn promotion_of_a_prompt_that_cannot_render_is_a_conflict() {
    let node = secured().await;
    let root = admin(&node);
    let [good, bad] = ["Hi {{name}}", "Hi {{name}}, I am {{agent name}}."];
    root.write("base", json!({"prompt/chat": chat(good), "prompt/text": good})).await;
    let edit = write("staging", json!({"prompt/chat": chat(bad), "prompt/text": bad}));
    let about_prompts = |plan: &Value| {
        Vec::from_iter(topics(plan).into_iter().filter(|notice| notice.contains(" prompt prompt/")))
    };
    let applied = root.apply(&edit, json!({})).await.expect(200);
    assert_eq!(
        about_prompts(&applied["plan"]),
        ["warning prompt prompt/chat", "warning prompt prompt/text"]
    );

    let conflicts = ["conflict prompt prompt/chat", "conflict prompt prompt/text"];
    assert_eq!(about_prompts(&root.plan(&promotion()).await), conflicts);
    let problem = root.apply(&promotion(), json!({})).await.problem(409, "VERSION_CONFLICT");
    assert_contains(
        detail(&problem),
        "every request will fail: message 1, line 1: \"{{agent name}}\" has a space",
    );
    let applied = root.apply(&promotion(), json!({"propose": "why", "force": true})).await;
    let id = applied.expect(200)["proposal"]["id"].take();
    let review = root.plan(&json!({"proposal": {"namespace": "*", "id": id}})).await;
    assert_eq!(about_prompts(&review), conflicts);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn templates_in_other_languages_are_promoted_without_a_conflict() {
    let node = secured().await;
    let root = admin(&node);
    let jinja = "{% if vip %}Dear {{ name }}{% endif %}";
    for text in [jinja, "{{ name | upper }}", "{{#each items}}{{this}}{{/each}}", "Hi {{name}}"] {
        let values = json!({"prompt/text": text, "prompt/chat": chat(text), "notes": text});
        root.write("staging", values.clone()).await;
        root.apply(&promotion(), json!({})).await.expect(200);
        assert_eq!(root.served("production").await, values);
    }
    // Only keys under `prompt/` are text prompts.
    root.write("staging", json!({"notes": jinja})).await;
    root.apply(&promotion(), json!({})).await.expect(200);
}
