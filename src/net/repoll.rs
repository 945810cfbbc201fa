//! Polls a future again at once when it has woken itself.
//!
//! tokio takes a task that is woken while it runs for one that yields, and wakes another thread to steal it. A connection
//! and its requests wake each other for every message.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures::task::AtomicWaker;

/// Polls in a row before other tasks have their turn.
const ROUNDS: usize = 8;

const IDLE: u8 = 0;
const POLLING: u8 = 1;
const WOKEN: u8 = 2;

#[derive(Default)]
pub(crate) struct Repoll(Arc<State>);

#[derive(Default)]
struct State {
    phase: AtomicU8,
    task: AtomicWaker,
}

impl Wake for State {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.phase.swap(WOKEN, Ordering::AcqRel) == IDLE {
            self.task.wake();
        }
    }
}

impl Repoll {
    pub(crate) fn poll<T>(
        &self,
        cx: &mut Context<'_>,
        mut poll: impl FnMut(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        self.0.task.register(cx.waker());
        let waker = Waker::from(Arc::clone(&self.0));
        for _ in 0..ROUNDS {
            // A swap, to see all that was written before the last wake-up.
            self.0.phase.swap(POLLING, Ordering::AcqRel);
            let result = poll(&mut Context::from_waker(&waker));
            if self.0.phase.swap(IDLE, Ordering::AcqRel) == POLLING || result.is_ready() {
                return result;
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Default)]
    struct Task(AtomicU8);

    impl Wake for Task {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Polls a future that wakes itself so often. Returns its polls, its task and its waker.
    fn run(wakes: usize) -> (usize, Arc<Task>, Waker) {
        let (task, mut wakers) = (Arc::new(Task::default()), Vec::new());
        let waker = Waker::from(Arc::clone(&task));
        let result = Repoll::default().poll(&mut Context::from_waker(&waker), |cx| {
            if wakers.len() < wakes {
                cx.waker().wake_by_ref();
            }
            wakers.push(cx.waker().clone());
            Poll::<()>::Pending
        });
        assert!(result.is_pending());
        (wakers.len(), task, wakers.remove(0))
    }

    #[test]
    fn only_a_wake_up_between_polls_reaches_the_runtime() {
        let (polls, task, waker) = run(2);
        assert_eq!((polls, task.0.load(Ordering::Relaxed)), (3, 0));
        waker.wake();
        assert_eq!(task.0.load(Ordering::Relaxed), 1);
    }

    #[test]
    fn a_future_that_always_wakes_itself_lets_others_run() {
        let (polls, task, _) = run(usize::MAX);
        assert_eq!((polls, task.0.load(Ordering::Relaxed)), (ROUNDS, 1));
    }
}
