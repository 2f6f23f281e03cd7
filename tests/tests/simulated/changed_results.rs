//! A simulated node restarts with an edited program, or runs one from its first start.

use paxos_core::internal::{Recovered, Replica};
use paxos_core::{FrameworkVersion, NodeId};
use paxos_simulator::simulation::services::Deviation;
use paxos_simulator::simulation::{Comparison, Plan, PlantedBug, Services, run_with_bug};
use paxos_tests::short_or_full;

const EDITED: NodeId = NodeId(2);
const REFUSAL: &str = "replay: ";

/// The node has the edit from its second start on.
struct Edit {
    deviation: Deviation,
    starts: u32,
    compares_live_states: bool,
}

impl PlantedBug for Edit {
    fn comparison(&self) -> Comparison {
        Comparison::ByNodes
    }

    fn compares_live_states(&self) -> bool {
        self.compares_live_states
    }

    fn recovered(&mut self, node: NodeId, _: &mut Recovered) {
        self.starts += u32::from(node == EDITED);
    }

    fn live_replica(&mut self, node: NodeId, replica: &mut Replica<Services>) {
        if node == EDITED && self.starts > 1 {
            replica.machine().deviate(self.deviation);
        }
    }
}

fn three_voters(plan: Plan) -> Plan {
    Plan { framework: FrameworkVersion::LATEST, ..plan.with_usual_faults() }.of_voters(3)
}

fn is_refused(seed: u64, deviation: Deviation) -> bool {
    // Other checkers notice the edit too, but only after a start has accepted it.
    let outcome = run_with_bug(
        seed,
        three_voters,
        &mut Edit { deviation, starts: 0, compares_live_states: false },
    );
    outcome.is_err_and(|violation| violation.contains(REFUSAL))
}

#[test]
fn another_state_is_refused_where_other_replies_pass() {
    // A seed needs a restart of that node, with a command after its snapshot.
    let mut refusing = (0..200).filter(|seed| is_refused(*seed, Deviation::State));
    for _ in 0..short_or_full(2, 20) {
        let seed = refusing.next().expect("some seeds refuse the state");
        assert!(!is_refused(seed, Deviation::Replies), "seed {seed}");
    }
}

/// Each run without a planted bug fails in this way if a replica stops.
#[test]
fn the_simulator_reports_a_replica_that_stops() {
    let stops = |seed| {
        let mut edit = Edit { deviation: Deviation::State, starts: 1, compares_live_states: true };
        let outcome = run_with_bug(seed, three_voters, &mut edit);
        outcome.is_err_and(|violation| violation.contains("the live state of n2 differs"))
    };
    assert!((0..50).any(stops));
}
