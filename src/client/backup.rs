//! Streaming and on-node backups. An interrupted backup cannot be resumed.

use bytes::Bytes;
use tonic::Streaming;

use crate::client::{Client, Effect};
use crate::error::Error;
use crate::newer_calls::newer_calls;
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
    /// linearizable read.
    ///
    /// # Errors
    /// Returns [`Error::Rejected`], or [`Error::NotSent`] if no node responded in time.
    pub async fn backup(&self, consistency: v1::Consistency) -> Result<Backup, Error> {
        let request = v1::CreateBackupRequest { consistency: consistency.into() };
        let attempt = |channel, request| async move {
            BackupServiceClient::new(channel).create(request).await
        };
        let response = self.call(&Effect::Stream, request, attempt).await?;
        Ok(Backup { stream: response.into_inner(), ended: false })
    }

    /// Like [`Self::backup`], but compresses the backup if the cluster supports it. Call
    /// [`Self::confirm_backup`] after verifying the stored copy.
    ///
    /// # Errors
    /// See [`Self::backup`].
    pub async fn compressed_backup(&self, consistency: v1::Consistency) -> Result<Backup, Error> {
        let request = v1::CreateBackupRequest { consistency: consistency.into() };
        let attempt =
            |link, request| async move { backup_copies(link).stream_backup(request).await };
        match self.call(&Effect::Stream, request, attempt).await {
            Err(Error::Rejected(rejection)) if rejection.code == "UNIMPLEMENTED" => {
                self.backup(consistency).await
            }
            response => Ok(Backup { stream: response?.into_inner(), ended: false }),
        }
    }

    newer_calls! {
        backup_copies, "backup confirmation";
        /// Returns the state to confirm later. Call this before starting a linearizable backup.
        call(Effect::Read) get_backup_state(GetBackupStateRequest) -> BackupState;
        /// Records that a backup was verified at its destination.
        call(Effect::Change) confirm_backup(ConfirmBackupRequest) -> ConfirmBackupResponse;
    }

    newer_calls! {
        off_site_backups, "off-site uploads";
        /// Returns the state of the leader's uploads.
        call(Effect::Read) get_off_site_backups(GetOffSiteBackupsRequest) -> OffSiteBackups;
        /// Uploads and verifies a backup now. Until the response has a backup, repeat the call with the
        /// response's `upload_id`.
        call(Effect::LeaderRead) upload_backup(UploadBackupRequest) -> UploadBackupResponse;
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
