//! Streaming and on-node backups. An interrupted backup cannot be resumed.

use bytes::Bytes;
use tonic::Streaming;

use crate::client::{Client, Effect, calls};
use crate::error::Error;
use crate::retry::next_message;
use crate::services::{backup_copies, off_site_backups};
use crate::v1;
use crate::v1::backup_service_client::BackupServiceClient;

/// A backup stream. See [`Client::backup`].
#[derive(Debug)]
pub struct Backup {
    stream: Streaming<v1::CreateBackupResponse>,
    ended: bool,
}

impl Client {
    /// Streams a backup of the store from any node. [`v1::Consistency::Unspecified`] defaults to a
    /// linearizable read. If you set [`v1::CreateBackupRequest::will_confirm`], call
    /// [`Self::confirm_backup`] after verifying the stored copy.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`], or [`Error::NotSent`] if no node responded in time.
    pub async fn backup(&self, request: v1::CreateBackupRequest) -> Result<Backup, Error> {
        let attempt = |channel, request| async move {
            BackupServiceClient::new(channel).create(request).await
        };
        let response = self.call(&Effect::Stream, request, attempt).await?;
        Ok(Backup { stream: response.into_inner(), ended: false })
    }

    calls! {
        call(Effect::Read) backup_copies, revision;
        /// Returns the state to confirm later. Call this before starting a linearizable backup.
        get_backup_state(GetBackupStateRequest) -> BackupState;
    }

    calls! {
        call(Effect::Change) backup_copies, revision;
        /// Records that a backup was verified at its destination.
        confirm_backup(ConfirmBackupRequest) -> ConfirmBackupResponse;
    }

    calls! {
        call(Effect::Read) off_site_backups, revision;
        /// Returns the state of the leader's uploads.
        get_off_site_backups(GetOffSiteBackupsRequest) -> OffSiteBackups;
    }

    calls! {
        call(Effect::LeaderRead) off_site_backups, revision;
        /// Uploads and verifies a backup now. Until the response has a backup, repeat the call with the
        /// response's `upload_id`.
        upload_backup(UploadBackupRequest) -> UploadBackupResponse;
    }

    /// Lists the backups in the responding node's data directory, newest first.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`], or [`Error::NotSent`] if no node responded in time.
    pub async fn list_backups(&self) -> Result<v1::ListBackupsResponse, Error> {
        let attempt =
            |channel, request| async move { BackupServiceClient::new(channel).list(request).await };
        Ok(self.call(&Effect::Read, v1::ListBackupsRequest {}, attempt).await?.into_inner())
    }

    /// Creates a backup in the responding node's data directory.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`], or [`Error::NotSent`] if no node responded in time.
    pub async fn keep_backup(&self) -> Result<v1::KeepBackupResponse, Error> {
        let attempt =
            |channel, request| async move { BackupServiceClient::new(channel).keep(request).await };
        Ok(self.call(&Effect::Read, v1::KeepBackupRequest {}, attempt).await?.into_inner())
    }
}

impl Backup {
    /// Returns the next chunk of the backup, or `None` at the end. After an error, discard all
    /// chunks received so far.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`] if the node failed, or [`Error::BrokenOff`] if the connection
    /// was lost.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        if self.ended {
            return Ok(None);
        }
        let part = next_message(&mut self.stream).await;
        self.ended = !matches!(part, Ok(Some(_)));
        Ok(part?.map(|response| response.chunk))
    }
}
