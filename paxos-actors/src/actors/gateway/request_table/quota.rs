//! Limits the number and the size of the waiting requests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use paxos_core::NodeId;

use crate::actors::gateway::pending::{Pending, Source};

/// Counts each request from its admission to its response, wherever it waits.
#[derive(Debug)]
pub(super) struct RequestQuota {
    limit: Usage,
    total: Usage,
    by_identity: BTreeMap<Arc<str>, Usage>,
    /// Requests relayed by other gateways: the node, and the id that it gave the request.
    relayed_by_peers: BTreeSet<(NodeId, u64)>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Usage {
    requests: usize,
    bytes: usize,
}

impl RequestQuota {
    pub(super) fn new(requests_max: usize, bytes_max: usize) -> Self {
        RequestQuota {
            limit: Usage { requests: requests_max, bytes: bytes_max },
            total: Usage::default(),
            by_identity: BTreeMap::new(),
            relayed_by_peers: BTreeSet::new(),
        }
    }

    /// The number of waiting requests.
    pub(super) fn waiting(&self) -> usize {
        self.total.requests
    }

    /// Whether a request waits that `peer` has relayed with this id.
    pub(super) fn contains_relayed(&self, peer: NodeId, id: u64) -> bool {
        self.relayed_by_peers.contains(&(peer, id))
    }

    /// Counts a new request. Returns false instead if it exceeds a limit.
    pub(super) fn try_add(&mut self, pending: &Pending) -> bool {
        let size = pending.call.size();
        let share = self.by_identity.get(&pending.identity).copied().unwrap_or_default();
        // Large commands leave half of the share to small ones.
        let share_max = self.limit.bytes / if pending.is_large_command() { 8 } else { 4 };
        if self.total.requests >= self.limit.requests
            || share.requests >= self.limit.requests.div_ceil(4)
            || self.total.bytes + size > self.limit.bytes
            || share.bytes + pending.share_size() > share_max
        {
            return false;
        }
        if let Source::Peer(peer) = pending.source {
            self.relayed_by_peers.insert((peer, pending.id));
        }
        self.by_identity.entry(pending.identity.clone()).or_default().add(pending.share_size());
        self.total.add(size);
        true
    }

    /// Stops counting a request that gets its response.
    pub(super) fn remove(&mut self, pending: &Pending) {
        if let Some(share) = self.by_identity.get_mut(&pending.identity) {
            share.remove(pending.share_size());
            if share.requests == 0 {
                self.by_identity.remove(&pending.identity);
            }
        }
        if let Source::Peer(peer) = pending.source {
            self.relayed_by_peers.remove(&(peer, pending.id));
        }
        self.total.remove(pending.call.size());
    }
}

impl Usage {
    fn add(&mut self, bytes: usize) {
        self.requests += 1;
        self.bytes += bytes;
    }

    fn remove(&mut self, bytes: usize) {
        self.requests -= 1;
        self.bytes -= bytes;
    }
}
