//! Runs an HTTP/2 connection and all its requests in one task.
//!
//! hyper spawns a task for the connection, for each request on it, and for each response body. On several threads, every
//! hand-over between them wakes another thread, and each response is written to the socket by itself.

use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::{BoxFuture, poll_fn};
use futures::stream::FuturesUnordered;
use futures::task::AtomicWaker;
use futures::{FutureExt as _, StreamExt as _};
use hyper::rt::Executor;
use parking_lot::Mutex;

use crate::repoll::Repoll;
use crate::when_woken::Gate;

type Task = BoxFuture<'static, ()>;

/// `FuturesUnordered` yields after two tasks that wake themselves. Poll it this often before other connections have their turn.
const ROUNDS: usize = 8;

/// The executor of one connection. Clones share its tasks.
#[derive(Clone, Default)]
pub struct ConnectionExecutor(Arc<Shared>);

#[derive(Default)]
struct Shared {
    spawned: Mutex<Spawned>,
    /// Wakes the task that polls them.
    runner: AtomicWaker,
}

#[derive(Default)]
struct Spawned {
    tasks: Vec<Task>,
    /// Whether a task polls them.
    polled: bool,
}

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for ConnectionExecutor {
    fn execute(&self, task: F) {
        // A panic ends only this task, as in the runtime.
        let task = AssertUnwindSafe(task).catch_unwind().map(drop);
        let mut queue = self.0.spawned.lock();
        queue.tasks.push(Box::pin(task));
        let is_running = std::mem::replace(&mut queue.polled, true);
        drop(queue);
        if is_running {
            self.0.runner.wake();
        } else {
            tokio::spawn(self.clone().run());
        }
    }
}

impl ConnectionExecutor {
    /// Polls the tasks until none is left.
    async fn run(self) {
        let mut running = Running::new(&self);
        let mut poll = |cx: &mut Context<'_>| {
            self.0.runner.register(cx.waker());
            running.poll_tasks(cx);
            let mut queue = self.0.spawned.lock();
            if !running.tasks.is_empty() || !queue.tasks.is_empty() {
                return Poll::Pending;
            }
            queue.polled = false;
            Poll::Ready(())
        };
        let repoll = Repoll::default();
        poll_fn(|cx| repoll.poll(cx, &mut poll)).await;
    }
}

/// The tasks that are being polled.
struct Running {
    executor: ConnectionExecutor,
    tasks: FuturesUnordered<Task>,
    gate: Gate,
}

impl Running {
    /// Takes over the tasks that `executor` spawns from now on.
    fn new(executor: &ConnectionExecutor) -> Self {
        executor.0.spawned.lock().polled = true;
        Self { executor: executor.clone(), tasks: FuturesUnordered::new(), gate: Gate::new() }
    }

    /// Polls the tasks that were woken.
    fn poll_tasks(&mut self, cx: &mut Context<'_>) {
        for round in 0..ROUNDS {
            for task in self.executor.0.spawned.lock().tasks.drain(..) {
                self.tasks.push(task);
                self.gate.open();
            }
            if round > 0 && !self.gate.is_open() {
                break;
            }
            let _ = self.gate.poll(cx, |cx| {
                while let Poll::Ready(Some(())) = self.tasks.poll_next_unpin(cx) {}
                Poll::<()>::Pending
            });
        }
    }
}

/// A connection together with the tasks of its requests.
pub struct ConnectionTasks<C> {
    connection: Pin<Box<C>>,
    gate: Gate,
    requests: Running,
    repoll: Repoll,
}

impl<C> ConnectionTasks<C> {
    /// `connection` spawns its tasks on `tasks`.
    pub fn new(connection: C, tasks: &ConnectionExecutor) -> Self {
        Self {
            connection: Box::pin(connection),
            gate: Gate::new(),
            requests: Running::new(tasks),
            repoll: Repoll::default(),
        }
    }

    /// The connection, for example to shut it down gracefully.
    pub fn connection(&mut self) -> Pin<&mut C> {
        self.gate.open();
        self.connection.as_mut()
    }
}

impl<C: Future> Future for ConnectionTasks<C> {
    type Output = C::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<C::Output> {
        let Self { connection, gate, requests, repoll } = &mut *self;
        repoll.poll(cx, |cx| {
            let result = gate.poll(cx, |cx| connection.as_mut().poll(cx));
            // Responses wake the connection, which then writes all of them at once.
            requests.poll_tasks(cx);
            result
        })
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn a_panic_ends_only_its_own_task() {
        let executor = ConnectionExecutor::default();
        let (done, awaited) = oneshot::channel();
        let (go, gone) = oneshot::channel::<()>();
        executor.execute(async move {
            gone.await.unwrap();
            done.send(()).unwrap();
        });
        executor.execute(async { panic!("as a handler might") });
        tokio::task::yield_now().await;
        go.send(()).unwrap();
        awaited.await.unwrap();
    }

    #[tokio::test]
    async fn a_task_can_spawn_and_the_executor_can_be_used_again() {
        let executor = ConnectionExecutor::default();
        for _ in 0..3 {
            let (done, awaited) = oneshot::channel();
            let inner = executor.clone();
            executor.execute(async move {
                inner.execute(async move { done.send(()).unwrap() });
            });
            awaited.await.unwrap();
            while executor.0.spawned.lock().polled {
                tokio::task::yield_now().await;
            }
        }
    }
}
