//! An in-memory S3 bucket that can deny or delay requests. `make backup-drill` uses a real server.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use axum::extract::State;
use axum::http::{Method, StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use tokio::runtime::Runtime;
use tokio::sync::oneshot;

#[derive(Default)]
pub struct Contents {
    /// The objects in `s3://backups/production`.
    pub objects: BTreeMap<String, Bytes>,
    pub denied: Vec<Method>,
    pub is_throttling_writes: bool,
    pub listings: usize,
    /// Delays the next request with this method until the sender is dropped.
    pub delay: Option<(Method, oneshot::Receiver<()>)>,
}

pub struct Bucket {
    pub endpoint: String,
    contents: Arc<Mutex<Contents>>,
    _runtime: Runtime,
}

impl Bucket {
    pub fn start() -> Self {
        let runtime = Runtime::new().unwrap();
        let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let contents = Arc::<Mutex<Contents>>::default();
        let router = axum::Router::new().fallback(respond).with_state(contents.clone());
        runtime.spawn(axum::serve(listener, router).into_future());
        Self { endpoint, contents, _runtime: runtime }
    }

    pub fn lock(&self) -> MutexGuard<'_, Contents> {
        self.contents.lock().unwrap()
    }

    /// Returns the object names, newest backup first.
    pub fn names(&self) -> Vec<String> {
        self.lock().objects.keys().cloned().collect()
    }

    pub fn delay_next(&self, method: Method) -> oneshot::Sender<()> {
        let (sender, receiver) = oneshot::channel();
        self.lock().delay = Some((method, receiver));
        sender
    }
}

async fn respond(
    State(contents): State<Arc<Mutex<Contents>>>,
    method: Method,
    uri: Uri,
    body: Bytes,
) -> Response {
    let delay = contents.lock().unwrap().delay.take_if(|(delayed, _)| *delayed == method);
    if let Some((_, released)) = delay {
        released.await.unwrap_err();
    }
    let mut contents = contents.lock().unwrap();
    if contents.denied.contains(&method) {
        return (StatusCode::FORBIDDEN, "<Error><Code>AccessDenied</Code></Error>").into_response();
    }
    if contents.is_throttling_writes && method == Method::PUT {
        return StatusCode::SERVICE_UNAVAILABLE.into_response();
    }
    let Some(name) = uri.path().strip_prefix("/backups/production/") else {
        contents.listings += 1;
        return listing(&contents.objects).into_response();
    };
    let mut response = Bytes::new();
    match method {
        Method::PUT => drop(contents.objects.insert(name.to_owned(), body)),
        Method::DELETE => drop(contents.objects.remove(name)),
        _ => match contents.objects.get(name) {
            Some(object) => response = object.clone(),
            None => return StatusCode::NOT_FOUND.into_response(),
        },
    }
    ([("etag", "\"1\"")], response).into_response()
}

fn listing(objects: &BTreeMap<String, Bytes>) -> String {
    let items = objects.iter().map(|(name, object)| {
        format!(
            "<Contents><Key>production/{name}</Key><Size>{}</Size>\
             <LastModified>2026-01-01T00:00:00Z</LastModified></Contents>",
            object.len()
        )
    });
    format!("<ListBucketResult>{}</ListBucketResult>", String::from_iter(items))
}
