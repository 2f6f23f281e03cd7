//! Scenarios D12 and CLI2: an idle cluster.

use paxos_simulator::simulation::Plan;
use paxos_simulator::simulation::cluster::Cluster;

use super::seconds;

/// Sessions expire after 5 s, and proposers are notified of service timers.
fn short_sessions(mut plan: Plan) -> Plan {
    plan.membership.sessions.idle = seconds(5);
    Plan { service_timers: true, ..plan }
}

/// A run finishes when no timer is due and all states are equal.
#[test]
fn cli2_d12_sessions_of_an_idle_cluster_expire_after_a_change_of_leader() {
    for seed in 0..5 {
        let mut cluster = Cluster::planned(3, seed, short_sessions);
        let leader = cluster.run_until_led();
        cluster.run_until_more(20);
        let before = cluster.time_of(leader);
        cluster.crash(leader);
        cluster.run_until_more(20);
        cluster.stop_clients();
        cluster.run_for(seconds(20));
        let successor = cluster.leader().expect("two of three elect");
        assert_ne!(successor, leader);
        assert_eq!(
            cluster.sessions(successor),
            0,
            "the leader proposes batches to expire sessions"
        );
        assert!(
            cluster.time_of(successor) >= before.after(seconds(5)),
            "replicated time never goes back"
        );
        cluster.restart(leader);
        cluster.finish();
    }
}
