//! Orders a client's reports and its goodbye.
//!
//! A client that exits sends its last report and its goodbye on a new connection, so they can overtake
//! an earlier report. That report must neither erase a problem nor list the client again.

use std::collections::VecDeque;
use std::time::Instant;

use super::ClientKey;
use crate::Context;

/// A goodbye only has to outlast the reports that were in flight.
const GOODBYES_MAX: usize = 1024;

/// The position of a request among those of one client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Sent {
    pub(super) sequence: u64,
    pub(super) received_at: Instant,
}

impl Sent {
    pub(super) fn of(context: &Context) -> Self {
        Self { sequence: context.sequence, received_at: context.begun }
    }
}

#[derive(Clone, Copy)]
pub(super) struct Goodbye {
    pub(super) sent: Sent,
    /// The report that the goodbye removed.
    pub(super) last_report: Option<Sent>,
}

/// The most recent goodbyes, oldest first.
#[derive(Default)]
pub(super) struct Goodbyes(VecDeque<(ClientKey, Goodbye)>);

impl Goodbyes {
    pub(super) fn add(&mut self, key: ClientKey, goodbye: Goodbye) {
        if self.0.len() == GOODBYES_MAX {
            self.0.pop_front();
        }
        self.0.push_back((key, goodbye));
    }

    /// Returns the first goodbye that a client sent after a report.
    pub(super) fn after(&self, key: &ClientKey, report: Sent) -> Option<Goodbye> {
        let own = self.0.iter().filter(|(other, _)| other == key);
        own.map(|(_, goodbye)| *goodbye).find(|goodbye| report < goodbye.sent)
    }
}
