//! Reads and writes backups in an S3-compatible object store.

mod config;
mod transport;

use std::fs::File;
use std::io::{Seek as _, Write as _};
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use bytes::{Bytes, BytesMut};
use futures::{StreamExt as _, TryStreamExt as _};
use llm_config_archive::{ArchiveError, Manifest, Reader, Summary};
use llm_config_domain::backups::is_s3_name;
use object_store::aws::AmazonS3;
use object_store::client::HttpError;
use object_store::path::Path;
use object_store::{MultipartUpload, ObjectStore as _, ObjectStoreExt as _};

use crate::transfer::{self, Source};
use crate::{Input, Usage, Warn};

/// An upload keeps about one part in memory. S3 allows 10,000 parts, or 78 GiB at this size.
const PART_BYTES: usize = 8 << 20;
const REASON_CHARS_MAX: usize = 1_000;
const ABORT_TIMEOUT: Duration = Duration::from_secs(5);

type Multipart = Option<Box<dyn MultipartUpload>>;

/// The objects directly under a prefix.
pub(crate) struct Bucket {
    stores: config::Stores,
    prefix: Path,
    /// The location and the endpoint, for error messages.
    label: String,
    warn: Warn,
}

impl Bucket {
    /// Parses `BUCKET/PREFIX` and reads the `AWS_*` variables. Sends no request.
    pub(crate) fn open(path: &str, warn: Warn) -> Result<Self, Usage> {
        let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
        // Don't repeat the location in the error, because it might contain credentials.
        let (true, Ok(prefix)) = (is_s3_name(bucket), Path::parse(prefix)) else {
            return Err(Usage("invalid S3 location; expected s3://BUCKET/PREFIX".to_owned()));
        };
        let (stores, endpoint) = config::stores(bucket)?;
        Ok(Self { stores, prefix, label: format!("s3://{path} at {endpoint}"), warn })
    }

    pub(crate) fn retry_reason(&self) -> Option<String> {
        let failure = self.stores.transport.failure.borrow().clone()?;
        Some(format!("retrying a request to {}: {}", self.label, one_line(&failure)))
    }

    /// Returns the name and size of each object.
    pub(crate) async fn list(&self) -> anyhow::Result<Vec<(String, u64)>> {
        let listing = self.stores.basic.list_with_delimiter(Some(&self.prefix)).await;
        let objects = listing.map_err(self.failed("list"))?.objects.into_iter();
        Ok(objects
            .filter_map(|object| Some((object.location.filename()?.to_owned(), object.size)))
            .collect())
    }

    pub(crate) async fn read(&self, name: &str) -> anyhow::Result<Source<'static>> {
        let failed = self.failed(&format!("read {name} from"));
        let object = self.stores.transfers.get(&self.key(name)?).await.map_err(&failed)?;
        Ok(object.into_stream().map_err(failed).boxed_local())
    }

    pub(crate) async fn read_start(&self, name: &str, bytes: u64) -> anyhow::Result<Bytes> {
        self.stores
            .transfers
            .get_range(&self.key(name)?, 0..bytes)
            .await
            .map_err(self.failed("read from"))
    }

    pub(crate) async fn delete(&self, name: &str) -> anyhow::Result<()> {
        match self.stores.transfers.delete(&self.key(name)?).await {
            Err(object_store::Error::NotFound { .. }) => Ok(()),
            result => result.map_err(self.failed("delete from")),
        }
    }

    pub(crate) async fn write(
        &self,
        input: Input<'_>,
        name: &dyn Fn(&Manifest) -> String,
        interrupt: impl Future<Output = ()>,
    ) -> anyhow::Result<Summary> {
        let mut multipart = None;
        let work = async {
            let summary = match input {
                Input::Stream(source) => {
                    self.stage_and_upload(source, name, &mut multipart).await?
                }
                Input::Staged(file) => self.upload_file(file, name, &mut multipart).await?,
            };
            self.verify(&name(&summary.manifest), &summary).await.map(|()| summary)
        };
        let result = tokio::select! {
            result = work => result,
            () = interrupt => Err(anyhow!("interrupted; the backup was not completed")),
        };
        self.abort(multipart).await;
        result
    }

    /// Saves the backup in a temporary file first, because a node disconnects a slow reader.
    async fn stage_and_upload(
        &self,
        mut source: Source<'_>,
        name: &dyn Fn(&Manifest) -> String,
        multipart: &mut Multipart,
    ) -> anyhow::Result<Summary> {
        let transfers = &self.stores.transfers;
        let Ok(mut file) = tempfile::tempfile() else {
            (self.warn)("TMPDIR is not writable, so a slow upload can fail");
            return self.upload(transfers, source, name, multipart).await;
        };
        while let Some(chunk) = source.try_next().await? {
            let staged_bytes = file.stream_position()?;
            if let Err(error) = file.write_all(&chunk) {
                (self.warn)(&format!("cannot write to TMPDIR, so a slow upload can fail: {error}"));
                file.set_len(staged_bytes)?;
                file.rewind()?;
                let rest = futures::stream::iter([anyhow::Ok(chunk)]).chain(source);
                let whole = transfer::from_file(file).chain(rest).boxed_local();
                return self.upload(transfers, whole, name, multipart).await;
            }
        }
        self.upload_file(file, name, multipart).await
    }

    async fn upload_file(
        &self,
        mut file: File,
        name: &dyn Fn(&Manifest) -> String,
        multipart: &mut Multipart,
    ) -> anyhow::Result<Summary> {
        let config::Stores { transfers, basic, .. } = &self.stores;
        let mut staged = || file.rewind().and_then(|()| file.try_clone()).map(transfer::from_file);
        let result = self.upload(transfers, staged()?, name, multipart).await;
        let Err(error) = result else { return result };
        // Some S3-compatible stores reject checksums, each with a different error.
        self.abort(multipart.take()).await;
        self.upload(basic, staged()?, name, multipart).await.or(Err(error))
    }

    /// Uploads a backup. The object appears only after the whole source is verified. On failure,
    /// `multipart` contains the upload to abort, if there is one.
    async fn upload(
        &self,
        store: &AmazonS3,
        source: Source<'_>,
        name: &dyn Fn(&Manifest) -> String,
        multipart: &mut Multipart,
    ) -> anyhow::Result<Summary> {
        let failed = self.failed("write to");
        let mut buffer = BytesMut::new();
        let write = async |chunk: Bytes| {
            buffer.extend_from_slice(&chunk);
            // Some stores require all parts but the last to have the same size.
            while buffer.len() > PART_BYTES {
                let part = buffer.split_to(PART_BYTES).freeze();
                if multipart.is_none() {
                    let key = self.key(&name(&Reader::open(&part[..])?.0))?;
                    *multipart = Some(store.put_multipart(&key).await.map_err(&failed)?);
                }
                if let Some(upload) = multipart.as_mut() {
                    upload.put_part(part.into()).await.map_err(&failed)?;
                }
            }
            Ok(())
        };
        let summary = transfer::copy(source, write).await?;
        let (name, rest) = (name(&summary.manifest), buffer.freeze().into());
        if let Some(upload) = multipart {
            upload.put_part(rest).await.map_err(&failed)?;
            upload.complete().await.map_err(&failed)?;
            *multipart = None;
        } else {
            store.put(&self.key(&name)?, rest).await.map_err(&failed)?;
        }
        Ok(summary)
    }

    /// Reads an object back, and deletes it unless it is an intact backup of the same revision. A
    /// concurrent job can store its own backup under the same name.
    async fn verify(&self, name: &str, expected: &Summary) -> anyhow::Result<()> {
        let read = async { transfer::copy(self.read(name).await?, async |_| Ok(())).await };
        let id = |backup: &Summary| (backup.manifest.cluster_id.clone(), backup.manifest.revision);
        match read.await {
            Ok(summary) if id(&summary) == id(expected) => Ok(()),
            Err(error) if !error.is::<ArchiveError>() => {
                Err(error.context("the backup was uploaded but could not be verified"))
            }
            _ => {
                let reason = format!("{name} in {} does not match the upload", self.label);
                self.delete(name).await.with_context(|| reason.clone())?;
                Err(anyhow!("{reason}, so it was deleted"))
            }
        }
    }

    async fn abort(&self, multipart: Multipart) {
        if let Some(mut multipart) = multipart
            && !matches!(tokio::time::timeout(ABORT_TIMEOUT, multipart.abort()).await, Ok(Ok(())))
        {
            (self.warn)("cannot abort the multipart upload; its parts remain in the bucket");
        }
    }

    fn key(&self, name: &str) -> Result<Path, Usage> {
        Path::parse(format!("{}/{name}", self.prefix))
            .map_err(|_| Usage(format!("invalid backup name {name:?}")))
    }

    /// Returns an error mapper. It drops the error's sources, because they can contain secrets, and
    /// because a broken pipe among them would make the CLI exit with code 0.
    fn failed(&self, action: &str) -> impl Fn(object_store::Error) -> anyhow::Error + use<> {
        let context = format!("cannot {action} {}", self.label);
        move |error| anyhow!("{context}: {}", reason(error.into()))
    }
}

/// Summarizes an error without the response body, in which S3 can repeat the session token.
fn reason(error: anyhow::Error) -> String {
    if error.chain().any(|cause| cause.is::<HttpError>()) {
        return format!("{}; check the endpoint and the network", error.root_cause());
    }
    let text = error.to_string();
    let between = |start: &str, end: &str| Some(text.split_once(start)?.1.split_once(end)?.0);
    let Some(code) = between("<Code>", "</Code>") else {
        let status = between("status code: ", ":").map(|status| format!("HTTP {status}"));
        return one_line(&status.unwrap_or_else(|| error.root_cause().to_string()));
    };
    let hint = match code {
        "InvalidAccessKeyId" | "SignatureDoesNotMatch" => {
            "check AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
        }
        "AccessDenied" => "check the credentials and their permissions for this bucket",
        "AuthorizationHeaderMalformed" => "check AWS_REGION",
        "NoSuchBucket" => "create the bucket or correct its name",
        "NoSuchKey" => "run `backup list --from` to see the available backups",
        _ => between("<Message>", "</Message>").unwrap_or("no details"),
    };
    one_line(&format!("{code}: {hint}"))
}

/// Limits text from the store, which ends up in terminals, logs and status reports.
fn one_line(text: &str) -> String {
    let printable = |char: char| if char.is_control() { '\u{fffd}' } else { char };
    text.chars().take(REASON_CHARS_MAX).map(printable).collect()
}
