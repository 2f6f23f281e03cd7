//! Clients that watch the counter. Each must receive every sum exactly once and in order, despite
//! faults, or a notice that events are missing.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use paxos_checkers::counter_history::{Action, Call};
use paxos_core::{Position, Slot, TopicFilter};
use paxos_machines::Trace;
use paxos_net::{Client, ClientError, Watched, Watcher};
use tokio::task::JoinSet;

/// A group of watching clients.
#[derive(Default)]
pub struct Followers {
    clients: Vec<Client>,
    received: Vec<Arc<Mutex<Received>>>,
    tasks: JoinSet<()>,
}

/// The events that one client received.
#[derive(Debug, Default)]
struct Received {
    sums: BTreeMap<Position, u64>,
    /// Ranges with missing events, as reported to the client: after the first position, up to and
    /// including the second.
    gaps: Vec<(Position, Position)>,
    /// The client has received all events up to this position.
    end: Position,
    violation: Option<String>,
}

impl Followers {
    /// Adds a client that watches from the beginning.
    pub fn add(&mut self, client: Client, trace: Trace) {
        let received = Arc::new(Mutex::new(Received::default()));
        let topics = vec![TopicFilter::Exact("sum".to_owned())];
        let watcher = client.watch(topics, Position::default());
        let name = format!("follower/{}", self.received.len());
        self.clients.push(client);
        self.received.push(received.clone());
        self.tasks.spawn(follow(watcher, received, name, trace));
    }

    /// Whether each client has received the last sum, or has passed all slots below `next`, which
    /// have led to that sum.
    pub fn reached(&self, next: Slot, sum: u64) -> bool {
        self.received.iter().all(|received| {
            let received = received.lock();
            let last = received.sums.last_key_value().map_or(0, |(_, last)| *last);
            received.violation.is_some() || last == sum || received.end.slot >= next
        })
    }

    /// The number of received events.
    pub fn received(&self) -> usize {
        self.received.iter().map(|received| received.lock().sums.len()).sum()
    }

    /// Stops all clients.
    pub async fn close(&mut self) {
        self.tasks.abort_all();
        while self.tasks.join_next().await.is_some() {}
        for client in self.clients.drain(..) {
            client.close().await;
        }
    }

    /// Compares the received events with each other, and with the answers to other clients.
    ///
    /// # Errors
    /// The first violation.
    pub fn check(&self, history: &[Call]) -> Result<(), String> {
        let mut all = BTreeMap::new();
        for received in &self.received {
            let received = received.lock();
            if let Some(violation) = &received.violation {
                return Err(format!("watches: {violation}"));
            }
            for (position, sum) in &received.sums {
                if *all.entry(*position).or_insert(*sum) != *sum {
                    return Err(format!(
                        "watches: two clients received different sums at {position}"
                    ));
                }
            }
        }
        self.received.iter().try_for_each(|received| received.lock().check(&all, history))
    }
}

impl Received {
    fn add(&mut self, position: Position, sum: u64) -> Result<(), String> {
        if let Some((last, before)) = self.sums.last_key_value()
            && (position <= *last || sum <= *before)
        {
            return Err(format!("{sum} at {position} after {before} at {last}"));
        }
        if position <= self.end {
            return Err(format!("{sum} at {position}, which was reported to have no events"));
        }
        self.sums.insert(position, sum);
        Ok(())
    }

    fn check(&self, all: &BTreeMap<Position, u64>, history: &[Call]) -> Result<(), String> {
        let is_missing = |position: &Position| {
            self.gaps.iter().any(|(from, to)| position > from && position <= to)
        };
        let is_lost = |(position, _): &(&Position, &u64)| {
            !self.sums.contains_key(position) && **position <= self.end && !is_missing(position)
        };
        if let Some((position, sum)) = all.iter().find(is_lost) {
            return Err(format!("watches: a client never received {sum} at {position}"));
        }
        let answered = history.iter().filter_map(|call| match call.action {
            Action::Increment { became, .. } => became,
            Action::Read(_) => None,
        });
        // Sums rise, so a gap can hide only those between the received ones around it.
        let hides = |sum: u64, (from, to): &(Position, Position)| {
            let before = self.sums.range(..=from).next_back().map_or(0, |(_, sum)| *sum);
            let after = self.sums.iter().find(|(position, _)| *position > to);
            before < sum && after.is_none_or(|(_, after)| sum < *after)
        };
        for sum in answered.filter(|sum| !self.gaps.iter().any(|gap| hides(*sum, gap))) {
            if !self.sums.values().any(|received| *received == sum) {
                return Err(format!("watches: {sum} was answered but never published"));
            }
        }
        Ok(())
    }
}

async fn follow(mut watcher: Watcher, received: Arc<Mutex<Received>>, name: String, trace: Trace) {
    loop {
        let before = watcher.after();
        let watched = watcher.next_as::<u64>().await;
        let mut received = received.lock();
        match watched {
            Ok(Watched::Event { position, event, .. }) => {
                let text = || format!("receives {event} at {position}");
                trace.event(&name, &(position, event), text);
                if let Err(violation) = received.add(position, event) {
                    received.violation.get_or_insert(violation);
                }
            }
            Ok(Watched::Lagged { next }) => {
                trace.event(&name, &next, || format!("misses events before {next}"));
                // Excluded: whether a report of missing events is true. A node may drop events at
                // any time, and the checker does not model its buffer.
                received.gaps.push((before, watcher.after()));
            }
            Ok(Watched::Idle { .. }) => {}
            Err(ClientError::Closed) => return,
            Err(error) => {
                received.violation.get_or_insert(error.to_string());
                return;
            }
        }
        received.end = watcher.after();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_waits_for_the_event_of_its_last_slot() {
        let received = Arc::new(Mutex::new(Received::default()));
        let followers = Followers { received: vec![received.clone()], ..Followers::default() };
        received.lock().end = Position::start_of(Slot(5));
        assert!(!followers.reached(Slot(6), 107));
        received.lock().end = Position::start_of(Slot(6));
        assert!(followers.reached(Slot(6), 107));
    }
}
