//! Typed reads and watches.

use std::future::IntoFuture;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;

use serde::de::DeserializeOwned;
use tonic::metadata::AsciiMetadataValue;

use crate::client::{Effect, config};
use crate::error::Error;
use crate::namespace::{Freshness, Namespace, freshness};
use crate::v1;
use crate::value::{Resolved, Versioned, decode_namespace, layers, sources};
use crate::watch::Watch;

/// The future of a typed call.
pub(crate) type Answer<T> = Pin<Box<dyn Future<Output = Result<T, Error>> + Send>>;

/// A read of one entry; see [`Namespace::get`]. Awaited, it is `Option<Versioned<T>>`.
#[derive(Debug)]
#[must_use = "nothing is sent before it is awaited"]
pub struct Get<T> {
    namespace: Namespace,
    request: v1::GetRequest,
    freshness: Freshness,
    type_: PhantomData<fn() -> T>,
}

/// A read of a whole namespace; see [`Namespace::resolve`]. Awaited, it is [`Resolved<T>`].
#[derive(Debug)]
#[must_use = "nothing is sent before it is awaited"]
pub struct Resolve<T> {
    namespace: Namespace,
    reveal: bool,
    change: Option<String>,
    freshness: Freshness,
    type_: PhantomData<fn() -> T>,
}

/// A watch before its start; see [`Namespace::watch`] and [`Client::watch_namespaces`](crate::Client::watch_namespaces).
#[derive(Debug)]
#[must_use = "nothing is watched before `start`"]
pub struct WatchBuilder {
    client: crate::Client,
    request: v1::WatchRequest,
}

impl Namespace {
    /// Reads one entry, without fallback to other environments. [`Namespace::reveal`] reads a secret.
    ///
    /// ```no_run
    /// # use llm_config_client::{Error, Namespace};
    /// # async fn example(app: &Namespace) -> Result<(), Error> {
    /// let limit = app.get::<u32>("max_tokens").with_fallback().linearizable().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn get<T: DeserializeOwned>(&self, key: impl Into<String>) -> Get<T> {
        let request = v1::GetRequest {
            namespace: self.name().to_owned(),
            key: key.into(),
            environment: self.environment_name(),
            ..Default::default()
        };
        Get { namespace: self.clone(), request, freshness: self.freshness, type_: PhantomData }
    }

    /// Like [`Namespace::get`], with the plaintext of a secret. It needs the permission, and is audited.
    pub fn reveal<T: DeserializeOwned>(&self, key: impl Into<String>) -> Get<T> {
        let mut get = self.get(key);
        get.request.reveal = true;
        get
    }

    /// Reads the namespace with fallback to other environments. Each key is a field of `T`.
    pub fn resolve<T: DeserializeOwned>(&self) -> Resolve<T> {
        Resolve {
            namespace: self.clone(),
            reveal: false,
            change: None,
            freshness: self.freshness,
            type_: PhantomData,
        }
    }

    fn resolve_request(&self, freshness: Freshness, reveal: bool) -> v1::ResolveRequest {
        v1::ResolveRequest {
            namespace: self.name().to_owned(),
            environment: self.environment_name(),
            read: freshness.options(),
            reveal,
        }
    }

    pub(crate) async fn resolved(
        &self,
        freshness: Freshness,
        reveal: bool,
        unless: Option<&AsciiMetadataValue>,
    ) -> Result<tonic::Response<v1::ResolveResponse>, Error> {
        let request = self.resolve_request(freshness, reveal);
        let attempt = |channel, mut request: tonic::Request<_>| async move {
            if let Some(tag) = unless {
                request.metadata_mut().insert("if-none-match", tag.clone());
            }
            config(channel).resolve(request).await
        };
        let response = self.client.read(&Effect::Read, request, attempt).await?;
        self.client.seen(response.get_ref().revision);
        Ok(response)
    }

    /// Watches the namespace in this environment, from the next change on.
    pub fn watch(&self) -> WatchBuilder {
        let request = v1::WatchRequest {
            namespace: self.name().to_owned(),
            environment: self.environment_name(),
            ..Default::default()
        };
        WatchBuilder { client: self.client.clone(), request }
    }
}

impl crate::Client {
    /// Watches all namespaces with this prefix in all environments, from the next change on.
    pub fn watch_namespaces(&self, prefix: impl Into<String>) -> WatchBuilder {
        let request = v1::WatchRequest { namespace_prefix: prefix.into(), ..Default::default() };
        WatchBuilder { client: self.clone(), request }
    }
}

impl<T> Get<T> {
    freshness!();

    /// Falls back to other environments, and through layers.
    pub fn with_fallback(mut self) -> Self {
        self.request.resolve = true;
        self
    }

    /// Reads an old version.
    pub fn version(mut self, version: u64) -> Self {
        self.request.version = Some(version);
        self
    }
}

impl<T: DeserializeOwned + Send + 'static> IntoFuture for Get<T> {
    type Output = Result<Option<Versioned<T>>, Error>;
    type IntoFuture = Answer<Option<Versioned<T>>>;

    fn into_future(mut self) -> Self::IntoFuture {
        self.request.read = self.freshness.options();
        Box::pin(async move {
            match self.namespace.client.get(self.request).await {
                Ok(entry) if entry.deleted => Ok(None),
                Ok(entry) => Versioned::of(entry).map(Some),
                Err(error) if error.is_not_found() => Ok(None),
                Err(error) => Err(error),
            }
        })
    }
}

impl<T> Resolve<T> {
    freshness!();

    /// Reads the plaintext of secrets. It needs the permission in every environment of the fallback, and is audited.
    pub fn reveal(mut self) -> Self {
        self.reveal = true;
        self
    }

    /// Reads the values as they would be after the change with this id, which waits for approvals.
    pub fn change(mut self, id: impl Into<String>) -> Self {
        self.change = Some(id.into());
        self
    }
}

impl<T: DeserializeOwned + Send + 'static> IntoFuture for Resolve<T> {
    type Output = Result<Resolved<T>, Error>;
    type IntoFuture = Answer<Resolved<T>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let Self { namespace, reveal, change, freshness, .. } = self;
            let answer = match change {
                Some(change) => {
                    let resolve = Some(namespace.resolve_request(freshness, reveal));
                    namespace.client.preview(v1::PreviewRequest { resolve, change }).await?
                }
                None => namespace.resolved(freshness, reveal, None).await?.into_inner(),
            };
            let values: Vec<_> = answer.values.into_iter().map(Arc::new).collect();
            Ok(Resolved {
                value: decode_namespace(namespace.name(), &values, reveal)?,
                revision: answer.revision,
                sources: sources(&values),
                namespaces: layers(&values),
            })
        })
    }
}

impl WatchBuilder {
    /// Only keys with this prefix.
    pub fn key_prefix(mut self, prefix: impl Into<String>) -> Self {
        self.request.prefix = prefix.into();
        self
    }

    /// Only this environment.
    pub fn environment(mut self, environment: crate::Environment) -> Self {
        self.request.environment = environment.as_str().to_owned();
        self
    }

    /// All environments.
    pub fn all_environments(mut self) -> Self {
        self.request.environment.clear();
        self
    }

    /// Starts with this revision; 0 is the next change. `REVISION_COMPACTED` ends the watch if the revision is gone.
    pub fn from_revision(mut self, revision: u64) -> Self {
        self.request.from_revision = revision;
        self
    }

    /// Starts the watch, which connects when it is first polled.
    #[must_use]
    pub fn start(self) -> Watch {
        self.client.watch(self.request)
    }
}
