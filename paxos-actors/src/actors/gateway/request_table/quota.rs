//! Limits the number and the size of the waiting requests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use paxos_core::NodeId;

use super::overflow::Overflow;
use crate::actors::gateway::pending::{AdmissionKind, Pending, Source};

/// Counts each request from its admission to its response, wherever it waits.
#[derive(Debug)]
pub(super) struct RequestQuota {
    limit: Usage,
    /// Its bytes exclude those of the overflow.
    total: Usage,
    overflow: Overflow,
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
            overflow: Overflow::new(bytes_max.saturating_mul(2)),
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
    pub(super) fn try_add(&mut self, pending: &mut Pending) -> bool {
        let mut size = pending.call.size();
        let known = self.by_identity.get_mut(&pending.identity);
        let mut share = known.as_deref().copied().unwrap_or_default();
        // Large commands leave half of the share to small ones.
        let share_max = self.limit.bytes / if pending.is_large_command() { 8 } else { 4 };
        if self.total.requests >= self.limit.requests
            || share.requests >= self.limit.requests.div_ceil(4)
        {
            return false;
        }
        if self.total.bytes + size > self.limit.bytes
            || share.bytes + pending.share_size() > share_max
        {
            if !pending.is_large_command() || !self.overflow.try_add(pending.connection, size) {
                return false;
            }
            pending.admission = AdmissionKind::Overflow;
            size = 0;
        }
        if let Source::Peer(peer) = pending.source {
            self.relayed_by_peers.insert((peer, pending.id));
        }
        share.add(pending.share_size());
        match known {
            Some(known) => *known = share,
            None => self.by_identity.extend([(pending.identity.clone(), share)]),
        }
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
        let mut size = pending.call.size();
        if pending.admission == AdmissionKind::Overflow {
            self.overflow.remove(pending.connection, size);
            size = 0;
        }
        self.total.remove(size);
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
