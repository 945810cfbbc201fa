//! Tests for sending, retrying and rotating access tokens.

use crate::support::*;

fn bearers(tokens: &[&str]) -> Vec<Option<String>> {
    tokens.iter().map(|token| Some(format!("Bearer {token}"))).collect()
}

#[tokio::test]
async fn sends_token_with_every_call() {
    let node = Fake::start().await;
    node.stream(vec![bookmark(1)], End::Open);
    let caller = node.client(Options::default().token("abc"));
    caller.get(get()).await.unwrap();
    caller.set(v1::SetRequest::default()).await.unwrap();
    caller.watch(v1::WatchRequest { from_revision: 1, ..Default::default() }).next().await;
    node.client(Options::default()).get(get()).await.unwrap();
    let mut expected = bearers(&["abc", "abc", "abc"]);
    expected.push(None);
    assert_eq!(node.tokens(), expected);
}

#[tokio::test]
async fn rejected_token_is_retried_only_once() {
    let node = Fake::start().await;
    node.reply([Reply::Reject("UNAUTHENTICATED"), Reply::Reject("UNAUTHENTICATED")]);
    let client = node.client(Options::default().token("abc"));
    assert_eq!(code(&client.get(get()).await.unwrap_err()), "UNAUTHENTICATED");
    assert_eq!(node.gets().len(), 2, "a new token should be retried once");
    node.reply([Reply::Reject("UNAUTHENTICATED")]);
    assert_eq!(code(&client.get(get()).await.unwrap_err()), "UNAUTHENTICATED");
    assert_eq!(node.gets().len(), 3, "the token should not be retried again");
}

#[tokio::test]
async fn revoked_token_and_permission_denied_are_not_retried() {
    let node = Fake::start().await;
    node.reply([Reply::Done(1), Reply::Reject("UNAUTHENTICATED")]);
    let client = node.client(Options::default().token("abc"));
    client.get(get()).await.unwrap();
    assert_eq!(code(&client.get(get()).await.unwrap_err()), "UNAUTHENTICATED");
    node.reply([Reply::Reject("PERMISSION_DENIED")]);
    assert_eq!(code(&client.get(get()).await.unwrap_err()), "PERMISSION_DENIED");
    assert_eq!(node.gets().len(), 3);
}

#[tokio::test]
async fn watch_resumes_with_rotated_token() {
    let node = Fake::start().await;
    let file = TempPath::with("one");
    node.stream(vec![change(5)], End::Reject("UNAUTHENTICATED"));
    node.stream(vec![change(6)], End::Reject("UNAUTHENTICATED"));
    let client = node.client(Options::default().token_file(&file.path));
    let mut watch = client.watch(v1::WatchRequest { from_revision: 5, ..Default::default() });
    assert_eq!(watch.next().await.unwrap().unwrap().revision, 5);
    std::fs::write(&file.path, "another").unwrap();
    assert_eq!(watch.next().await.unwrap().unwrap().revision, 6);
    let error = watch.next().await.unwrap().unwrap_err();
    assert_eq!(code(&error), "UNAUTHENTICATED", "an unchanged token should end the watch");
    assert!(watch.next().await.is_none());
    assert_eq!(node.tokens(), bearers(&["one", "another"]));
}
