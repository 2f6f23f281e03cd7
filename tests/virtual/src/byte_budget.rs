//! Bounded bytes per command: without a fault, each command reaches each node once. The switch
//! counts the bytes, so copies are found whichever layer sends them.

use std::collections::BTreeMap;

use paxos_core::NodeId;
use paxos_net::internal::Codec;
use tokio::time::Instant;

use crate::cluster::Cluster;

/// The bytes on a link for 100 bytes of commands. They include the headers of packets.
const PER_100_BYTES: u64 = 120;

/// The bytes from one peer for the small messages of an operation.
const PER_OPERATION: u64 = 400;

/// The bytes from one peer for the heartbeats, leases and acknowledgements of a second.
const PER_SECOND: u64 = 8_000;

/// What clients have asked for.
#[derive(Clone, Copy, Debug, Default)]
pub struct Demand {
    /// Commands and reads, whether they were answered or not.
    pub operations: u64,
    /// The padding of all commands.
    pub bytes: u64,
}

/// Checks the bytes between nodes in a period without faults.
#[derive(Debug)]
pub struct ByteBudget {
    since: Instant,
    before: BTreeMap<NodeId, u64>,
}

impl ByteBudget {
    /// Starts the period. No command may be under way.
    pub fn start(cluster: &Cluster) -> Self {
        let before = cluster.nodes().into_iter().map(|node| (node, cluster.bytes_to(node).carried));
        ByteBudget { since: Instant::now(), before: before.collect() }
    }

    /// Compares the bytes since the start with the demand in that time.
    ///
    /// # Errors
    /// The first node that has received too many.
    pub fn check(&self, cluster: &Cluster, demand: Demand) -> Result<(), String> {
        let Demand { operations, bytes } = demand;
        let idle = PER_SECOND * self.since.elapsed().as_millis() as u64 / 1000;
        let overhead = (self.before.len() as u64 - 1) * (idle + operations * PER_OPERATION);
        let payload = bytes * PER_100_BYTES / 100;
        // JSON names each field, and has payloads in base64.
        let is_json = cluster.file().codec == Codec::Json;
        let limit = if is_json { 3 * overhead + payload * 4 / 3 } else { overhead + payload };
        for (node, before) in &self.before {
            let received = cluster.bytes_to(*node).carried - before;
            if received > limit {
                return Err(format!(
                    "bytes: {node} receives {received} bytes for {operations} operations with \
                     {bytes} bytes; the limit is {limit}"
                ));
            }
        }
        Ok(())
    }
}
