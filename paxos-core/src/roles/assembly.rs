//! Creates the roles of a node as the product runs them. The simulator uses the same code.

use std::time::Duration;

use crate::base::ids::{NodeId, Time};
use crate::cluster::membership::hosted_roles::HostedRoles;
use crate::cluster::membership::{Configurations, Membership};
use crate::protocol::record::Recovered;
use crate::roles::acceptor::{Acceptor, AcceptorOptions};
use crate::roles::election::{Election, ElectionOptions};
use crate::roles::learner::Learner;
use crate::roles::proposer::{Proposer, ProposerOptions};

/// What all roles of one run of a node have in common.
#[derive(Clone, Copy, Debug)]
pub struct RoleAssembly<'a> {
    /// The node.
    pub me: NodeId,
    /// Its run.
    pub incarnation: u64,
    /// The roles that it hosts.
    pub hosted: HostedRoles,
    /// The first membership of its cluster.
    pub genesis: &'a Membership,
    /// The bytes of old values that a role keeps in memory; `None`: all.
    pub memory_bytes: Option<usize>,
    /// A node drops an `Accept` if more than this many bytes wait for its log.
    pub log_queue_bytes: usize,
}

impl RoleAssembly<'_> {
    /// `stored_lease` is the length of leases in the data directory, if it has one.
    pub fn acceptor(
        &self,
        mut options: AcceptorOptions,
        recovered: &Recovered,
        stored_lease: Option<Duration>,
        now: Time,
    ) -> Acceptor {
        options.lease = self.genesis.lease;
        options.beside_replica = self.hosted.learns;
        let mut acceptor = Acceptor::recover(self.me, options, recovered, now)
            .with_stored_lease(stored_lease.unwrap_or(self.genesis.lease), now);
        if let Some(bytes) = self.memory_bytes {
            acceptor.limit_votes(bytes);
        }
        acceptor
    }

    /// Only a node that can lead needs it.
    pub fn proposer(&self, options: ProposerOptions) -> Proposer {
        // The votes in flight must fit into the memory of an acceptor. Otherwise each repeated
        // `Accept` is written again, and evicts the vote that is repeated next.
        let reported_bytes_max = self.memory_bytes.map(|bytes| bytes / 2);
        // They must also fit into its log queue, beside its other writes. Otherwise even an idle
        // acceptor drops a part of each window, and the cluster runs at the pace of the repeats.
        let in_flight_bytes_max = self.log_queue_bytes / 2;
        Proposer::new(self.me, self.incarnation, options, self.first_configurations())
            .with_early_batches()
            .with_reported_bytes_max(reported_bytes_max)
            .with_in_flight_bytes_max(in_flight_bytes_max)
    }

    /// `service_version` is the version of the service that the node offers.
    pub fn election(
        &self,
        options: ElectionOptions,
        service_version: u32,
        seed: u64,
        now: Time,
    ) -> Election {
        Election::new(self.me, self.incarnation, options, self.first_configurations(), seed, now)
            .with_service_version(service_version)
            .with_beat()
            .beside_proposer(self.hosted.leads)
    }

    /// Completes a recovered learner. It exists first, because it determines the hosted roles.
    pub fn learner(&self, recovered: Learner, has_log_on_disk: bool) -> Learner {
        recovered.beside_acceptor(self.hosted.accepts).with_log_on_disk(has_log_on_disk)
    }

    fn first_configurations(&self) -> Configurations {
        Configurations::genesis(self.genesis.clone())
    }
}
