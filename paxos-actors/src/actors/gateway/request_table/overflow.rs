//! Memory in which large commands wait for their turn, beyond the share of their identity.
//!
//! A refused client has to pause and send its command again. Meanwhile the clients that got their
//! replies take the free places, so the same clients would be refused again and again.

use std::collections::BTreeMap;

use crate::actors::gateway::pending::Connection;

/// One connection may use one of this many parts of the memory.
const CONNECTION_PARTS: usize = 32;

/// Refusals are counted for this many connections. The oldest one is dropped first.
const REFUSED_CONNECTIONS_MAX: usize = 4096;

/// Further refusals give a connection no further advantage.
const REFUSALS_MAX: u32 = 8;

/// Counts the bytes of these commands. They wait in the same queue as the other large ones.
///
/// New commands fill half of the memory. Each refusal opens half of the rest to a connection, so
/// the clients that have waited longest are admitted first.
#[derive(Debug)]
pub(super) struct Overflow {
    bytes_max: usize,
    bytes: usize,
    by_connection: BTreeMap<Connection, usize>,
    /// How often each connection was refused since its last admission.
    refusals: BTreeMap<Connection, u32>,
}

impl Overflow {
    pub(super) fn new(bytes_max: usize) -> Self {
        Overflow { bytes_max, bytes: 0, by_connection: BTreeMap::new(), refusals: BTreeMap::new() }
    }

    /// Counts a command. Returns false instead if there is no room for it.
    pub(super) fn try_add(&mut self, connection: Connection, size: usize) -> bool {
        let own = self.by_connection.get(&connection).copied().unwrap_or_default() + size;
        if own > self.bytes_max / CONNECTION_PARTS {
            return false;
        }
        let refusals = self.refusals.remove(&connection).unwrap_or_default();
        let reserved = self.bytes_max >> (refusals + 1);
        if self.bytes + size > self.bytes_max - reserved {
            if self.refusals.len() == REFUSED_CONNECTIONS_MAX {
                self.refusals.pop_first();
            }
            self.refusals.insert(connection, REFUSALS_MAX.min(refusals + 1));
            return false;
        }
        self.by_connection.insert(connection, own);
        self.bytes += size;
        true
    }

    /// Stops counting a command.
    pub(super) fn remove(&mut self, connection: Connection, size: usize) {
        self.bytes -= size;
        if let Some(own) = self.by_connection.remove(&connection).filter(|own| *own > size) {
            self.by_connection.insert(connection, own - size);
        }
    }
}
