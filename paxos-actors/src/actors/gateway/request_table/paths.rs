//! Adapts the timeouts and windows of a request table to the network.

use paxos_core::Time;
use paxos_core::internal::Paths;

use super::RequestTable;

impl RequestTable {
    pub(crate) fn set_paths(&mut self, now: Time, paths: Paths) {
        let Paths { quorum, leader, slowest, minority, .. } = paths;
        self.batches.set_quorum_link(quorum);
        self.reads.set_far(quorum.is_far() || leader.is_far());
        // A relay crosses to the leader and then to a quorum, and can lose a packet on each way.
        let answer_time = 6 * slowest.timeout();
        self.relays.set_delays(answer_time, leader.relay_lag);
        self.leader.set_network(answer_time, minority);
        // On a slow link, the answers of the leader wait behind large relays.
        if let Some(node) = self.leader.node()
            && leader.carries_relays
        {
            self.leader.on_response(now, node);
        }
    }
}
