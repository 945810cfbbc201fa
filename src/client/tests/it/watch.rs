//! Tests that a watch delivers every change exactly once and in order, despite stream failures.

use crate::support::*;

fn watch(fake: &Fake, from_revision: u64) -> Watch {
    let options = Options::default().timeout(Duration::from_secs(5));
    let request = v1::WatchRequest { namespace: "n".into(), from_revision, ..Default::default() };
    fake.client(options).watch(request)
}

async fn next(watch: &mut Watch) -> Option<Result<v1::WatchResponse, Error>> {
    with_timeout(watch.next()).await
}

async fn revisions(watch: &mut Watch, count: usize) -> Vec<u64> {
    let mut sequence = Vec::new();
    while sequence.len() < count {
        let response = next(watch).await.expect("the watch ended").expect("the watch failed");
        if !response.events.is_empty() {
            sequence.push(response.revision);
        }
    }
    sequence
}

#[tokio::test]
async fn resumes_after_the_last_delivered_revision_without_gap_or_duplicate() {
    let fake = Fake::start().await;
    fake.stream(vec![change(5), change(6)], End::Break)
        // This stream repeats revision 6.
        .stream(vec![change(6), change(7)], End::Close)
        .stream(vec![change(8), change(10)], End::Open);
    let mut watch = watch(&fake, 5);
    assert_eq!(revisions(&mut watch, 5).await, [5, 6, 7, 8, 10]);
    let from: Vec<u64> = fake.watched().iter().map(|request| request.from_revision).collect();
    assert_eq!(from, [5, 7, 8]);
}

#[tokio::test]
async fn bookmark_advances_resume_point() {
    let fake = Fake::start().await;
    fake.at_revision(21)
        .stream(vec![change(5), bookmark(20)], End::Break)
        .stream(vec![bookmark(11), change(21)], End::Open);
    let mut watch = watch(&fake, 5);
    let mut sequence = Vec::new();
    for _ in 0..3 {
        sequence.push(next(&mut watch).await.unwrap().unwrap().revision);
    }
    assert_eq!(sequence, [5, 20, 21], "a stale bookmark should be dropped");
    assert_eq!(fake.watched()[1].from_revision, 21);
}

#[tokio::test]
async fn pins_start_revision_before_first_stream() {
    let fake = Fake::start().await;
    fake.at_revision(30).stream(Vec::new(), End::Break).stream(vec![change(31)], End::Open);
    let mut watch = watch(&fake, 0);
    assert_eq!(revisions(&mut watch, 1).await, [31]);
    let from: Vec<u64> = fake.watched().iter().map(|request| request.from_revision).collect();
    assert_eq!(from, [31, 31]);
}

#[tokio::test]
async fn fails_after_restore_to_older_revision() {
    let fake = Fake::start().await;
    fake.at_revision(8).stream(vec![change(50)], End::Break).stream(vec![bookmark(8)], End::Open);
    let mut watch = watch(&fake, 50);
    assert_eq!(revisions(&mut watch, 1).await, [50]);
    let error = next(&mut watch).await.unwrap().unwrap_err();
    assert_eq!(code(&error), "REVISION_COMPACTED");
    assert!(error.to_string().contains("restored"), "{error}");
}

#[tokio::test]
async fn fails_over_from_unresponsive_node() {
    let nodes = [Fake::start().await, Fake::start().await];
    for node in &nodes {
        // The connection stays alive, as it does behind an HTTP/2 proxy.
        node.stream(vec![change(1)], End::Open);
    }
    let options = Options::default().follow_members(false);
    let client = Client::with_options(nodes.iter().map(Fake::endpoint), options).unwrap();
    let mut watch = client.watch(v1::WatchRequest { from_revision: 1, ..Default::default() });
    assert_eq!(revisions(&mut watch, 1).await, [1]);
    let silent = nodes.iter().find(|node| !node.watched().is_empty()).unwrap();
    let other = nodes.iter().find(|node| node.watched().is_empty()).unwrap();
    // Advance the round-robin cursor so that the silent node is next.
    client.get(v1::GetRequest::default()).await.unwrap();
    other.clear_streams().stream(vec![change(2)], End::Open);

    assert_eq!(revisions(&mut watch, 1).await, [2]);
    for _ in 0..2 {
        client.get(v1::GetRequest::default()).await.unwrap();
    }
    assert_eq!((silent.watched().len(), silent.gets().len()), (1, 0));
}
