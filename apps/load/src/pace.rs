//! When the clients of a benchmark send their operations. `tests/bench/peers` includes this file,
//! so all systems get the same load.

use std::time::{Duration, Instant};

/// A timer of an idle runtime can be this late. Any further delay counts as latency.
const TIMER_RESOLUTION: Duration = Duration::from_millis(2);

/// The unsent operations of a client are recorded in at most this many groups.
const UNSENT_GROUPS: u64 = 100;

/// The plan of a measurement. Client `n` uses connection `n % connections`.
#[derive(Clone, Copy)]
pub(crate) struct Pace {
    pub(crate) start: Instant,
    pub(crate) end: Instant,
    pub(crate) clients: u64,
    pub(crate) connections: u64,
    /// The operations per second of all clients together; `None`: as many as possible.
    pub(crate) rate: Option<u64>,
}

/// The operations of one client.
pub(crate) struct ClientPace {
    pace: Pace,
    /// The number of its next operation among those of all clients.
    number: u64,
}

impl Pace {
    /// The clients of a connection follow each other, as they do at full load, where their replies
    /// arrive together. If the connections took turns, each operation would need its own packets,
    /// and half of the highest rate would be more work than the highest rate.
    pub(crate) fn of_client(self, client: u64) -> ClientPace {
        let Pace { clients, connections, .. } = self;
        let connection = client % connections;
        let earlier = connection * (clients / connections) + connection.min(clients % connections);
        ClientPace { pace: self, number: earlier + client / connections }
    }

    fn due(&self, number: u64) -> Option<Instant> {
        Some(self.start + Duration::from_secs_f64(number as f64 / self.rate? as f64))
    }
}

impl ClientPace {
    /// Waits until the next operation is due. Returns the start of its latency, or `None` at the
    /// end. The delay of a late one counts: a real caller would have waited.
    pub(crate) async fn await_turn(&mut self) -> Option<Instant> {
        let now = Instant::now();
        let end = self.pace.end;
        let due = self.pace.due(self.number).unwrap_or(now);
        let mut start = due;
        if due > now {
            tokio::time::sleep_until(due.min(end).into()).await;
            start = Instant::now().min(due + TIMER_RESOLUTION);
        }
        if due.max(now) >= end {
            return None;
        }
        self.number += self.pace.clients;
        Some(start)
    }

    /// The operations that were due before the end and have not been sent, in groups: how long
    /// they had waited by then, and their number.
    pub(crate) fn unsent(self) -> impl Iterator<Item = (Duration, u64)> {
        let ClientPace { pace, number } = self;
        let offered = (pace.end - pace.start).as_secs_f64() * pace.rate.unwrap_or(0) as f64;
        let count = (offered as u64).saturating_sub(number).div_ceil(pace.clients);
        let group = count.div_ceil(UNSENT_GROUPS).max(1);
        (0..count).step_by(group as usize).filter_map(move |first| {
            let due = pace.due(number + first * pace.clients)?;
            Some((pace.end.saturating_duration_since(due), group.min(count - first)))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn pace(clients: u64, rate: u64, duration: Duration) -> Pace {
        let start = Instant::now() - 2 * SECOND;
        Pace { start, end: start + duration, clients, connections: 1, rate: Some(rate) }
    }

    #[test]
    fn the_clients_of_a_connection_follow_each_other() {
        let pace = Pace { connections: 3, ..pace(8, 1, SECOND) };
        let numbers = [0, 3, 6, 1, 4, 7, 2, 5].map(|client| pace.of_client(client).number);
        assert_eq!(numbers, [0, 1, 2, 3, 4, 5, 6, 7]);
    }

    #[tokio::test]
    async fn a_late_operation_counts_from_the_time_at_which_it_was_due() {
        let pace = pace(2, 4, 3600 * SECOND);
        let mut client = pace.of_client(1);
        assert_eq!(client.await_turn().await, Some(pace.start + SECOND / 4));
        assert_eq!(client.await_turn().await, Some(pace.start + 3 * SECOND / 4));
    }

    #[tokio::test]
    async fn operations_that_were_never_sent_count_until_the_end() {
        let mut client = pace(2, 4, SECOND).of_client(1);
        assert_eq!(client.await_turn().await, None);
        assert_eq!(Vec::from_iter(client.unsent()), [(3 * SECOND / 4, 1), (SECOND / 4, 1)]);
        let groups = Vec::from_iter(pace(1, 1_000_001, SECOND).of_client(0).unsent());
        assert_eq!((groups.len(), groups.iter().map(|group| group.1).sum()), (100, 1_000_001u64));
        assert_eq!(Pace { rate: None, ..pace(1, 1, SECOND) }.of_client(0).unsent().count(), 0);
    }
}
