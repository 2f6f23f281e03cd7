//! The id of an event in a stream of [`HttpCaller::follow`](super::HttpCaller::follow).

use std::fmt::{self, Display};
use std::str::FromStr;

use paxos_core::internal::ClusterId;
use paxos_core::{Position, Slot};
use paxos_net::ClientError;

use super::state::ServerState;

/// As text: `SLOT.INDEX.CLUSTER`. A caller may have stored an id without the last part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct EventId {
    pub(super) position: Position,
    cluster: Option<ClusterId>,
}

impl EventId {
    pub(super) fn new(server: &ServerState, position: Position) -> Self {
        EventId { position, cluster: Some(server.cluster) }
    }

    /// Whether this cluster can have sent the id.
    pub(super) async fn is_in_log(self, server: &ServerState) -> Result<bool, ClientError> {
        if self.cluster.is_some_and(|cluster| cluster != server.cluster) {
            return Ok(false);
        }
        let is_before = |next| self.position <= Position::start_of(next);
        let replica = server.router.upkeep.status().replica;
        // Only a quorum can tell a lagging node from a log that has ended earlier.
        Ok(replica.is_none_or(|replica| is_before(replica.next))
            || is_before(server.client.read_index().await?))
    }
}

impl Display for EventId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.position.slot.0, self.position.index)?;
        self.cluster.map_or(Ok(()), |cluster| write!(f, ".{cluster}"))
    }
}

impl FromStr for EventId {
    type Err = ();

    fn from_str(id: &str) -> Result<Self, ()> {
        let mut parts = id.splitn(3, '.');
        let slot = Slot(parts.next().ok_or(())?.parse().map_err(drop)?);
        let index = parts.next().ok_or(())?.parse().map_err(drop)?;
        let cluster = parts.next().map(str::parse).transpose().map_err(drop)?;
        Ok(EventId { position: Position { slot, index }, cluster })
    }
}

/// For the fuzzer: reads an id, and prints it again.
pub fn reprint_event_id(text: &str) -> Option<String> {
    text.parse::<EventId>().ok().map(|id| id.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn a_printed_id_is_read_back(slot: u64, index: u32, cluster: Option<u64>) {
            let position = Position { slot: Slot(slot), index };
            let id = EventId { position, cluster: cluster.map(|id| ClusterId(id.into())) };
            assert_eq!(id.to_string().parse(), Ok(id));
            assert!(format!("{id}.x").parse::<EventId>().is_err());
        }
    }
}
