//! The database handle and its snapshots.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use llm_config_simdisk::fs::{self, File};

use crate::files::{self, Manifest};
use crate::iterate::DBRawIteratorWithThreadMode;
use crate::simulated;
use crate::{Error, Map, Op, Options, ReadOptions, WriteBatch, WriteOptions};

struct Inner {
    map: Arc<Map>,
    manifest: Manifest,
    /// The write-ahead log, or `None` if the database is read-only.
    log: Option<File>,
    /// Whether any writes haven't been flushed to the table.
    dirty: bool,
    /// Whether any unflushed writes bypassed the write-ahead log.
    unlogged: bool,
    /// Set after an I/O error, which causes all later writes to fail.
    failed: bool,
}

pub struct DB {
    dir: PathBuf,
    inner: Mutex<Inner>,
}

#[derive(Debug, Clone)]
pub struct LiveFile {
    pub level: i32,
    pub end_key: Option<Vec<u8>>,
    pub size: usize,
}

fn locked(inner: &Mutex<Inner>) -> MutexGuard<'_, Inner> {
    inner.lock().unwrap_or_else(PoisonError::into_inner)
}

impl DB {
    pub fn open(options: &Options, path: impl AsRef<Path>) -> Result<Self, Error> {
        let dir = path.as_ref();
        fs::create_dir_all(dir)?;
        if !simulated::open(dir) {
            let held = format!("{}/LOCK: already held by this process", dir.display());
            return Err(io::Error::other(held).into());
        }
        let opened = Inner::open(options, dir);
        if opened.is_err() {
            simulated::close(dir);
        }
        Ok(Self { dir: dir.to_owned(), inner: Mutex::new(opened?) })
    }

    pub fn open_for_read_only(
        _options: &Options,
        path: impl AsRef<Path>,
        error_if_log_exists: bool,
    ) -> Result<Self, Error> {
        let dir = path.as_ref();
        let Some(manifest) = files::current(dir)? else {
            return Err(fs::metadata(dir.join(files::CURRENT)).map_or_else(Error::from, |_| {
                Error::corruption("database was created concurrently")
            }));
        };
        let (map, logged) = load(dir, manifest)?;
        if error_if_log_exists && logged {
            return Err(Error::corruption("write-ahead log is not empty"));
        }
        let inner = Inner {
            map: Arc::new(map),
            manifest,
            log: None,
            dirty: false,
            unlogged: false,
            failed: false,
        };
        Ok(Self { dir: dir.to_owned(), inner: Mutex::new(inner) })
    }

    pub fn write_opt(&self, batch: WriteBatch, options: &WriteOptions) -> Result<(), Error> {
        let mut inner = locked(&self.inner);
        inner.check_writable()?;
        if !options.no_wal {
            let written = inner.log_batch(&batch.ops, options.sync);
            inner.failed |= written.is_err();
            written?;
        }
        simulated::KEYS_WRITTEN.fetch_add(batch.ops.len() as u64, Ordering::Relaxed);
        inner.unlogged |= options.no_wal;
        inner.dirty |= !batch.ops.is_empty();
        let map = Arc::make_mut(&mut inner.map);
        for op in &batch.ops {
            op.apply(map);
        }
        Ok(())
    }

    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Vec<u8>>, Error> {
        simulated::KEYS_READ.fetch_add(1, Ordering::Relaxed);
        Ok(locked(&self.inner).map.get(key.as_ref()).map(|value| value.to_vec()))
    }

    fn map(&self) -> Arc<Map> {
        Arc::clone(&locked(&self.inner).map)
    }

    #[must_use]
    pub fn raw_iterator_opt(&self, options: ReadOptions) -> DBRawIteratorWithThreadMode<'_, Self> {
        DBRawIteratorWithThreadMode::new(self.map(), options)
    }

    #[must_use]
    pub fn snapshot(&self) -> SnapshotWithThreadMode<'_, Self> {
        SnapshotWithThreadMode { map: self.map(), of: std::marker::PhantomData }
    }

    pub fn flush(&self) -> Result<(), Error> {
        let mut inner = locked(&self.inner);
        inner.check_writable()?;
        let flushed = inner.flush(&self.dir);
        inner.failed |= flushed.is_err();
        flushed
    }

    pub fn compact_range(&self, _from: Option<&[u8]>, _to: Option<&[u8]>) {}

    pub fn live_files(&self) -> Result<Vec<LiveFile>, Error> {
        Ok(Vec::new())
    }

    pub fn property_int_value(&self, _name: &str) -> Result<Option<u64>, Error> {
        Ok(None)
    }

    pub fn property_value(&self, _name: &str) -> Result<Option<String>, Error> {
        Ok(None)
    }

    pub(crate) fn flushed(&self) -> Result<(PathBuf, Manifest), Error> {
        self.flush()?;
        Ok((self.dir.clone(), locked(&self.inner).manifest))
    }

    /// Writes a table with the last key missing. See [`simulated::corrupt_checkpoints`].
    pub(crate) fn write_incomplete_table(&self, path: &Path) -> Result<(), Error> {
        let mut map = Map::clone(&self.map());
        map.pop_last();
        files::write_table(path, &map)?;
        Ok(())
    }
}

impl Drop for DB {
    fn drop(&mut self) {
        let mut inner = locked(&self.inner);
        if inner.log.is_none() {
            return;
        }
        // Like RocksDB, flush unlogged writes on close. The flush fails if the machine is off.
        if inner.unlogged && !inner.failed {
            drop(inner.flush(&self.dir));
        }
        drop(inner);
        simulated::close(&self.dir);
    }
}

/// Loads the table and replays the write-ahead log. Also returns whether the log was non-empty.
fn load(dir: &Path, manifest: Manifest) -> Result<(Map, bool), Error> {
    let mut map = Map::new();
    if manifest.table > 0 {
        map = files::read_table(&dir.join(files::table_name(manifest.table)))?;
    }
    let log = dir.join(files::log_name(manifest.log));
    // Checkpoints don't have a write-ahead log.
    let logged = manifest.log > 0 && fs::exists(&log)? && files::replay(&log, &mut map)?;
    Ok((map, logged))
}

impl Inner {
    fn open(options: &Options, dir: &Path) -> Result<Self, Error> {
        let existing = files::current(dir)?;
        if existing.is_none() && !options.create_if_missing {
            return Err(Error::corruption(format!("{}: database not found", dir.display())));
        }
        let manifest = existing.unwrap_or_default();
        let (map, logged) = load(dir, manifest)?;
        let mut inner = Self {
            map: Arc::new(map),
            manifest,
            log: None,
            dirty: logged,
            unlogged: false,
            failed: false,
        };
        let log = dir.join(files::log_name(manifest.log));
        if existing.is_none() || logged || !fs::exists(&log)? {
            inner.rotate(dir)?;
        } else {
            inner.log = Some(files::open_log(&log)?);
        }
        files::sweep(dir, inner.manifest)?;
        Ok(inner)
    }

    fn check_writable(&self) -> Result<(), Error> {
        if self.failed || self.log.is_none() {
            return Err(
                io::Error::other("database is read-only or had an earlier I/O error").into()
            );
        }
        Ok(())
    }

    fn log_batch(&mut self, ops: &[Op], sync: bool) -> Result<(), Error> {
        let Some(log) = &mut self.log else { return Ok(()) };
        log.write_all(&files::record(ops))?;
        if sync {
            log.sync_data()?;
        }
        Ok(())
    }

    fn flush(&mut self, dir: &Path) -> Result<(), Error> {
        if !self.dirty {
            return Ok(());
        }
        self.rotate(dir)?;
        files::sweep(dir, self.manifest)?;
        Ok(())
    }

    /// Writes all data to a new table and starts a new write-ahead log.
    fn rotate(&mut self, dir: &Path) -> Result<(), Error> {
        let next = self.manifest.number.max(self.manifest.table).max(self.manifest.log) + 1;
        let manifest = Manifest { number: next, table: next + 1, log: next + 2 };
        files::write_table(&dir.join(files::table_name(manifest.table)), &self.map)?;
        let log = files::create_log(&dir.join(files::log_name(manifest.log)))?;
        files::sync_dir(dir)?;
        files::set_current(dir, manifest)?;
        self.manifest = manifest;
        self.log = Some(log);
        (self.dirty, self.unlogged) = (false, false);
        Ok(())
    }
}

pub struct SnapshotWithThreadMode<'a, D> {
    map: Arc<Map>,
    of: std::marker::PhantomData<&'a D>,
}

impl<D> SnapshotWithThreadMode<'_, D> {
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Vec<u8>>, Error> {
        simulated::KEYS_READ.fetch_add(1, Ordering::Relaxed);
        Ok(self.map.get(key.as_ref()).map(|value| value.to_vec()))
    }

    pub fn get_opt(&self, key: impl AsRef<[u8]>, _: ReadOptions) -> Result<Option<Vec<u8>>, Error> {
        self.get(key)
    }

    #[must_use]
    pub fn raw_iterator_opt(&self, options: ReadOptions) -> DBRawIteratorWithThreadMode<'_, D> {
        DBRawIteratorWithThreadMode::new(Arc::clone(&self.map), options)
    }
}
