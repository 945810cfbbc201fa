//! One run of a backup job.
//!
//! A run lists the location before it takes its backup, and only deletes backups from that listing.
//! A linearizable backup includes everything that those contain. However long a run is delayed, it
//! therefore can't delete a newer backup that another job or a new leader has stored.

use anyhow::Context as _;
use llm_config_archive::{Manifest, Summary};

use crate::catalog::{self, Stored};
use crate::{Input, Location, Retention, retention};

/// An idle cluster is still backed up this often, so that a bucket's lifecycle rule can't delete the
/// last copy, and a lost write permission is noticed.
const REFRESH_SECONDS: u64 = 12 * 3_600;

pub struct Run {
    location: Location,
    /// Sorted newest first.
    earlier: Vec<Stored>,
}

impl Run {
    /// Lists the location, which also reports a misconfiguration before the cluster does any work.
    pub async fn start(location: Location) -> anyhow::Result<Self> {
        let earlier = location.list().await?;
        Ok(Self { location, earlier })
    }

    /// Returns the newest backup if the location has backups, but none from this cluster.
    pub fn foreign_backup(&self, cluster_id: &str) -> Option<&Stored> {
        let is_own = |backup: &Stored| backup.cluster_id.as_deref() == Some(cluster_id);
        if self.earlier.iter().any(is_own) { None } else { self.earlier.first() }
    }

    /// Finds a recent backup among `copies`, the IDs of verified copies that include every change.
    pub fn current_copy(
        &self,
        cluster_id: &str,
        copies: &[String],
        now_s: u64,
        is_off_site: bool,
    ) -> Option<&Stored> {
        catalog::managed(&self.earlier, cluster_id, now_s)
            .take_while(|backup| backup.created_at_s + REFRESH_SECONDS > now_s)
            .find(|backup| copies.contains(&backup.copy_id(is_off_site)))
    }

    /// Stores a backup and reads it back. If `interrupt` completes first, no partial backup remains.
    pub async fn store(
        &self,
        input: Input<'_>,
        is_frequent: bool,
        interrupt: impl Future<Output = ()>,
    ) -> anyhow::Result<(Stored, Manifest)> {
        let name = |manifest: &Manifest| Stored::new(manifest, 0, &self.earlier, is_frequent).name;
        let Summary { manifest, file_bytes, .. } =
            self.location.write(input, &name, interrupt).await?;
        Ok((Stored::new(&manifest, file_bytes, &self.earlier, is_frequent), manifest))
    }

    /// Returns the failure that [`Self::store`] is retrying. The retries can take minutes.
    pub fn retry_reason(&self) -> Option<String> {
        self.location.retry_reason()
    }

    /// Returns an earlier backup that has newer data than `backup`.
    pub async fn newer_than(&self, backup: &Stored) -> anyhow::Result<Option<Stored>> {
        let backups = Vec::from_iter([backup].into_iter().chain(&self.earlier).cloned());
        let latest = self.location.latest(&backups, backup).await?;
        Ok((latest != backup).then(|| latest.clone()))
    }

    /// Deletes the backups that expire now that the one with `manifest` is stored. Stops at the first
    /// error.
    pub async fn delete_expired(
        &self,
        manifest: &Manifest,
        retention: Retention,
        on_deleted: impl Fn(&str),
    ) -> anyhow::Result<()> {
        let expired = retention::expired(&self.earlier, manifest, retention);
        for name in expired.into_iter().flat_map(Stored::names) {
            self.location.delete(name).await.with_context(|| format!("cannot delete {name}"))?;
            on_deleted(name);
        }
        Ok(())
    }

    /// Returns the number of the cluster's backups that [`Retention::Days`] never deletes.
    pub fn count_regular(&self, manifest: &Manifest) -> usize {
        let backups =
            catalog::managed(&self.earlier, &manifest.cluster_id, manifest.created_at_ms / 1_000);
        backups.filter(|backup| !backup.is_frequent()).count()
    }
}
