//! Polls a part of a task only after that part was woken.
//!
//! A task polls all its futures, whichever has woken it. When a change goes to a thousand connections, none of them is in the
//! processor's caches, and each needless poll waits for memory.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures::task::AtomicWaker;

/// Polls `future` only when it was woken itself. For the rare branches of a busy `select!`.
pub async fn when_woken<F: Future>(future: F) -> F::Output {
    let (gate, mut future) = (Gate::new(), pin!(future));
    std::future::poll_fn(|cx| gate.poll(cx, |cx| future.as_mut().poll(cx))).await
}

/// Open at first, and after each wake-up.
pub(crate) struct Gate {
    state: Arc<State>,
    waker: Waker,
}

struct State {
    is_open: AtomicBool,
    task: AtomicWaker,
}

impl Wake for State {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.is_open.swap(true, Ordering::AcqRel) {
            self.task.wake();
        }
    }
}

impl Gate {
    pub(crate) fn new() -> Self {
        let state = Arc::new(State { is_open: AtomicBool::new(true), task: AtomicWaker::new() });
        Self { waker: Waker::from(Arc::clone(&state)), state }
    }

    /// Lets the next poll pass. It wakes nobody.
    pub(crate) fn open(&self) {
        self.state.is_open.store(true, Ordering::Release);
    }

    pub(crate) fn is_open(&self) -> bool {
        self.state.is_open.load(Ordering::Acquire)
    }

    pub(crate) fn poll<T>(
        &self,
        cx: &Context<'_>,
        poll: impl FnOnce(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        // First, so that a wake-up is either seen below or reaches the task.
        self.state.task.register(cx.waker());
        if !self.state.is_open.swap(false, Ordering::AcqRel) {
            return Poll::Pending;
        }
        poll(&mut Context::from_waker(&self.waker))
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn the_wake_ups_of_a_neighbour_cost_no_poll() {
        let ((done, mut awaited), polls) = (oneshot::channel(), Cell::new(0));
        let rare = std::future::poll_fn(|cx| {
            polls.set(polls.get() + 1);
            pin!(&mut awaited).poll(cx)
        });
        let busy = async {
            for _ in 0..10 {
                tokio::task::yield_now().await;
            }
            done.send(7).unwrap();
        };
        assert_eq!(tokio::join!(when_woken(rare), busy).0, Ok(7));
        assert_eq!(polls.get(), 2);
    }
}
