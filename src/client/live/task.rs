//! A live config's background task. If its runtime shuts down, the task is restarted on the next
//! runtime that reads the config.

use std::sync::{Arc, Mutex, PoisonError};

use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::AbortHandle;

use super::follow::{Next, Subscriber};
use super::saver::Saver;
use super::state::State;

/// A task handle that aborts the task and flushes the cache file on drop.
pub(super) struct Task {
    start: Box<dyn Fn() -> Option<AbortHandle> + Send + Sync>,
    running: Mutex<AbortHandle>,
    saver: Arc<Saver>,
}

/// A guard that notifies readers when the task stops.
struct StopGuard<T>(watch::Sender<State<T>>, Arc<Saver>);

impl<T> Drop for StopGuard<T> {
    fn drop(&mut self) {
        self.0.send_modify(|state| state.stopped = true);
        // A config in a `static` is never dropped.
        self.1.flush();
    }
}

impl Task {
    pub(super) fn new(subscriber: Arc<impl Subscriber>, first: Next) -> Self {
        let running = Mutex::new(spawn(Arc::clone(&subscriber), first));
        let saver = Arc::clone(&subscriber.updater().saver);
        let start = Box::new(move || {
            Handle::try_current().ok()?;
            let mut was_stopped = false;
            subscriber.updater().state.send_if_modified(|state| {
                was_stopped = std::mem::take(&mut state.stopped);
                false
            });
            was_stopped.then(|| {
                let at_least = subscriber.updater().state.borrow().resolution.resolved.revision;
                spawn(Arc::clone(&subscriber), Next::Resolve { at_least, newest: true })
            })
        });
        Self { start, running, saver }
    }

    /// Restarts the task on the current runtime if it has stopped.
    pub(super) fn resume(&self) {
        if let Some(task) = (self.start)() {
            *self.running.lock().unwrap_or_else(PoisonError::into_inner) = task;
        }
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.running.lock().unwrap_or_else(PoisonError::into_inner).abort();
        // This blocks, because the process may be about to exit.
        self.saver.flush();
    }
}

fn spawn(subscriber: Arc<impl Subscriber>, first: Next) -> AbortHandle {
    let guard =
        StopGuard(subscriber.updater().state.clone(), Arc::clone(&subscriber.updater().saver));
    let task = async move {
        let _guard = guard;
        subscriber.updater().run(&*subscriber, first).await;
    };
    tokio::spawn(task).abort_handle()
}
