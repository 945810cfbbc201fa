//! Tests how the console handles credentials that are entered or stored in plaintext.

use super::*;

const API_KEY: &str = "/api/v1/configs/app/OPENAI_API_KEY";
const EDITOR: &str = "/console/edit/app/OPENAI_API_KEY";
const CREDENTIAL: &str = "sk-planted-0123456789";
/// The form attribute that keeps a draft out of local storage.
const SENSITIVE: &str = " data-sensitive>";

#[tokio::test(flavor = "multi_thread")]
async fn editor_offers_to_save_a_credential_as_a_secret() {
    let node = secured().await;
    let admin = User::signed_in(&node, ROOT).await;
    node.put_as(ROOT, API_KEY, &json!({"value": ""})).await.expect(201);
    let page = admin.open(EDITOR).await;
    assert!(!actions(&page).contains(&"as-secret"), "{page}");
    let input = [("whole-text", CREDENTIAL)];
    assert_contains(&admin.press(&page, "do=try", &input).await.text(), "Save as secret");

    let review = admin.review(&page, &input).await;
    let secret_form = admin.press(&review, "do=as-secret", &[]).await;
    assert_eq!(secret_form.header("cache-control"), "no-store");
    assert_eq!(admin.press(&secret_form.text(), "do=save", &[]).await.status, 303);
    assert_eq!(node.get_as(ROOT, API_KEY).await.expect(200)["value"], "********");
    let revealed = node.get_as(ROOT, &format!("{API_KEY}?reveal=true")).await.expect(200);
    assert_eq!(revealed["value"], CREDENTIAL);
}

#[tokio::test(flavor = "multi_thread")]
async fn secret_editor_warns_about_an_earlier_secret() {
    let node = secured().await;
    let admin = User::signed_in(&node, ROOT).await;
    for (secret, is_earlier) in [("sk-leaked", false), ("sk-rotated", false), ("sk-leaked", true)] {
        let editor = admin.open(&format!("{EDITOR}?kind=secret")).await;
        let saved = admin.press(&editor, "do=save", &[("whole-text", secret)]).await;
        let page = admin.open(saved.header("location")).await;
        assert_eq!(page.contains("an earlier secret"), is_earlier, "{page}");
        assert!(!page.contains(secret), "{page}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn secret_type_applies_to_an_existing_plaintext_entry() {
    let node = secured().await;
    let admin = User::signed_in(&node, ROOT).await;
    node.put_as(ROOT, API_KEY, &json!({"value": ""})).await.expect(201);
    let page = admin.open(&format!("{EDITOR}?kind=secret")).await;
    assert_eq!(admin.press(&page, "do=save", &[("whole-text", CREDENTIAL)]).await.status, 303);
    assert_eq!(node.get_as(ROOT, API_KEY).await.expect(200)["value"], "********");
}

#[tokio::test(flavor = "multi_thread")]
async fn plaintext_editor_rejects_a_blank_override_of_a_secret() {
    let node = secured().await;
    let admin = User::signed_in(&node, ROOT).await;
    let page = admin.open(&format!("{EDITOR}?env=production&kind=text")).await;
    node.put_as(ROOT, API_KEY, &json!({"value": CREDENTIAL, "secret": true})).await.expect(201);
    assert_contains(&admin.review(&page, &[]).await, "secret is empty");
}

#[tokio::test(flavor = "multi_thread")]
async fn marks_drafts_with_credentials_as_sensitive() {
    let node = single_node().await;
    let user = User::anonymous(&node);
    assert_contains(&user.open(EDITOR).await, SENSITIVE);
    let page = user.open("/console/edit/app/client").await;
    assert!(!page.contains(SENSITIVE), "{page}");
    for (input, can_encrypt) in [(CREDENTIAL, true), (r#"{"api_key": "x"}"#, false)] {
        for button in ["do=try", "do=review"] {
            let next = user.press(&page, button, &[("whole-any", input)]).await.text();
            assert_contains(&next, SENSITIVE);
            assert_eq!(actions(&next).contains(&"as-secret"), can_encrypt, "{next}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn summaries_mask_credentials() {
    let node = single_node().await;
    let user = User::anonymous(&node);
    node.put(API_KEY, json!({"value": CREDENTIAL})).await.expect(201);
    let client = json!({"value": {"host": "db1", "password": "planted"}});
    node.put("/api/v1/configs/app/client", client).await.expect(201);
    for path in ["", "ns/app", "ns/app?env=base", "history/app", "search?q=sk-", "search?q=db1"] {
        let page = user.open(&format!("/console/{path}")).await;
        assert!(page.contains("********") && !page.contains("planted"), "{path}: {page}");
    }
    assert_contains(&user.open("/console/e/app/OPENAI_API_KEY").await, CREDENTIAL);
}

#[tokio::test(flavor = "multi_thread")]
async fn validation_warns_about_plaintext_credentials() {
    let node = single_node().await;
    let user = User::anonymous(&node);
    node.put(GREETING, json!({"value": "hello"})).await.expect(201);
    assert!(!user.open("/console/ns/app?check=1").await.contains("plaintext credentials"));
    node.put(API_KEY, json!({"value": CREDENTIAL})).await.expect(201);
    let page = user.open("/console/ns/app?check=1").await;
    contains_all(&page, &["plaintext credentials", "with no errors"]);
    assert!(!page.contains("planted"), "{page}");
}

#[tokio::test(flavor = "multi_thread")]
async fn editor_proposes_a_secret_in_a_protected_environment() {
    let node = secured().await;
    node.put_as(ROOT, "/api/v1/policies/app?env=production", &json!({})).await.expect(204);
    let editor = User::signed_in(&node, &node.make_token("editor", json!({})).await.1).await;
    let page = editor.open(&format!("{EDITOR}?kind=secret")).await;
    let input = [("whole-text", CREDENTIAL), ("comment", "new key")];
    assert_eq!(editor.press(&page, "do=propose", &input).await.status, 303);

    let pending = node.get_as(ROOT, "/api/v1/changes/app").await.expect(200);
    assert!(!pending.to_string().contains(CREDENTIAL));
    let path = format!("/api/v1/changes/app/{}", pending["items"][0]["id"].as_str().unwrap());
    node.post_as(ROOT, &path, &json!({"decision": "approve"})).await.expect(200);
    let revealed = node.get_as(ROOT, &format!("{API_KEY}?reveal=true")).await.expect(200);
    assert_eq!((&revealed["value"], &revealed["secret"]), (&json!(CREDENTIAL), &json!(true)));
}

#[tokio::test(flavor = "multi_thread")]
async fn previews_mask_embedded_keys() {
    let node = single_node().await;
    node.create("app/prompt%2Fa", "base", json!(format!("Send {CREDENTIAL} along"))).await;
    for path in ["ns/app", "prompts", "search?q=along"] {
        let page = User::anonymous(&node).open(&format!("/console/{path}")).await;
        assert!(page.contains("(masked key 1)") && !page.contains(CREDENTIAL), "{path}: {page}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn version_list_hides_former_secrets_and_labels_erased_values() {
    let node = secured().await;
    let admin = User::signed_in(&node, ROOT).await;
    let path = "/api/v1/configs/app/word";
    for (value, secret, status) in
        [("hunter", false, 201), ("hunter", true, 200), ("public", false, 200)]
    {
        node.put_as(ROOT, path, &json!({"value": value, "secret": secret})).await.expect(status);
    }
    let page = admin.open("/console/e/app/word").await;
    assert!(page.contains("Version 1") && !page.contains("hunter"), "{page}");

    node.post_as(ROOT, &format!("{path}/erase"), &json!({"reason": "leak"})).await.expect(200);
    let page = admin.open("/console/history/app").await;
    assert!(page.contains(">erased<") && !page.contains("********"), "{page}");
}
