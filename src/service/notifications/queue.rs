//! Holds the undelivered events of one log, and keeps a backlog of writes from delaying the others.
//!
//! A few events are sent one by one and in order. Beyond that, the events for the same writer and place
//! are merged, and the events that need someone's attention go first.

use std::collections::{BTreeMap, VecDeque};

use super::event::{Event, Subject};

/// The number of routine events that can wait before they are a backlog.
const ORDERED_EVENTS: usize = 5;
/// Bounds the memory of a backlog that can't be merged.
const QUEUE_BYTES: usize = 32 << 20;

/// Sorted by position.
#[derive(Default)]
pub(super) struct Queue(VecDeque<Event>);

impl Queue {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn position(&self) -> Option<u64> {
        self.0.front().map(|event| event.position)
    }

    pub(super) fn has_backlog(&self) -> bool {
        self.0.iter().filter(|event| event.is_routine()).nth(ORDERED_EVENTS).is_some()
    }

    /// Returns the oldest event and its index. With `skips_routine`, only returns a routine event if
    /// there is no other.
    pub(super) fn next(&self, skips_routine: bool) -> Option<(usize, &Event)> {
        let mut events = self.0.iter().enumerate();
        let urgent =
            if skips_routine { events.find(|(_, event)| !event.is_routine()) } else { None };
        urgent.or(self.0.front().map(|event| (0, event)))
    }

    /// Returns an event that is about to be sent. Its content doesn't change anymore, so that a retry
    /// repeats the same message.
    pub(super) fn attempt(&mut self, index: usize) -> Option<&Event> {
        let event = self.0.get_mut(index)?;
        event.is_attempted = true;
        Some(event)
    }

    pub(super) fn remove(&mut self, index: usize) {
        self.0.remove(index);
    }

    /// Removes the events before `time_ms`, and returns their number.
    pub(super) fn expire(&mut self, time_ms: u64) -> usize {
        let queued = self.0.len();
        self.0.retain(|event| event.time_ms >= time_ms);
        queued - self.0.len()
    }

    /// Appends events, and returns the number of old ones that were dropped to make room.
    pub(super) fn extend(&mut self, events: Vec<Event>) -> usize {
        self.0.extend(events);
        if self.has_backlog() {
            self.merge();
        }
        let queued = self.0.len();
        let mut bytes: usize = self.0.iter().map(Event::size).sum();
        for drops_urgent in [false, true] {
            self.0.retain(|event| {
                let is_dropped = bytes > QUEUE_BYTES && (drops_urgent || event.is_routine());
                if is_dropped {
                    bytes -= event.size();
                }
                !is_dropped
            });
        }
        queued - self.0.len()
    }

    fn merge(&mut self) {
        let mut merged = VecDeque::<Event>::new();
        // The index of the latest event in each group.
        let mut latest = BTreeMap::new();
        for event in std::mem::take(&mut self.0) {
            if let Subject::Audited(kind, change) = &event.subject
                && event.is_routine()
                && !event.is_attempted
            {
                let place = (change.namespace.clone(), change.environment.clone());
                let group = (*kind, place, event.actor.clone());
                if latest.get(&group).is_some_and(|index: &usize| merged[*index].absorb(&event)) {
                    continue;
                }
                latest.insert(group, merged.len());
            }
            merged.push_back(event);
        }
        self.0 = merged;
    }
}
