//! Detectors of a user with planted faults. The report must show them.

use std::collections::BTreeSet;
use std::fs;
use std::process::ExitCode;
use std::time::Duration;

use leadership::{Detector, Laboratory, NodeId, Time};
use paxos_core::internal::Fixed;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    /// It misses 6 heartbeats in a row out of 1,000.
    Forgetful,
    /// It has no deadline, and suspects no peer.
    Trusting,
    /// Its limit is a microsecond short, which is no fault worth a verdict.
    Hasty,
}

#[derive(Clone, Debug)]
struct Planted(Fixed, Fault);

impl Detector for Planted {
    fn heartbeat(&mut self, peer: NodeId, sequence: u64, sent: Time, now: Time) {
        if self.1 != Fault::Forgetful || sequence % 1000 < 994 {
            self.0.heartbeat(peer, sequence, sent, now);
        }
    }

    fn suspicion(&self, peer: NodeId, now: Time) -> f64 {
        self.0.suspicion(peer, now)
    }

    fn deadline(&self, peer: NodeId) -> Option<Time> {
        self.0.deadline(peer).filter(|_| self.1 != Fault::Trusting)
    }

    fn suspects(&self, peer: NodeId, now: Time) -> bool {
        self.1 != Fault::Trusting && self.0.suspects(peer, now)
    }

    fn evidence(&self, peer: NodeId, now: Time) -> String {
        self.0.evidence(peer, now)
    }

    fn discount_pause(&mut self, late: Duration, now: Time) {
        self.0.discount_pause(late, now);
    }

    fn retain(&mut self, peers: &BTreeSet<NodeId>) {
        self.0.retain(peers);
    }
}

fn laboratory(fault: Fault) -> Laboratory {
    let short_by = Duration::from_micros(u64::from(fault == Fault::Hasty));
    let build =
        move |limit: f64, _| Planted(Fixed::new(Duration::from_secs_f64(limit) - short_by), fault);
    Laboratory::new().detector("planted", "<limit>", 0.1..=1.0, build)
}

/// The page of a small report.
fn report(fault: Fault, network: &str) -> String {
    let folder = tempfile::tempdir().unwrap();
    let laboratory = laboratory(fault);
    let line = "lab report --detectors planted --scenarios leader-crash --seeds 2 \
                --hours 0.2 --out";
    assert_eq!(
        laboratory.run(line.split(' ').chain(folder.path().to_str()).chain(network.split(' '))),
        ExitCode::SUCCESS
    );
    fs::read_to_string(folder.path().join("report.html")).unwrap()
}

#[test]
fn simulated_nodes_start_with_the_detector_of_a_user() {
    let line = "lab run leader-crash planted 0 --parameter=0.25";
    assert_eq!(laboratory(Fault::Hasty).run(line.split(' ')), ExitCode::SUCCESS);
}

#[test]
#[ignore = "slow"]
fn a_detector_that_misses_heartbeats_makes_more_mistakes() {
    let page = report(Fault::Forgetful, "--network one-rack");
    let (answers, _) = page.split_once("<h2>").unwrap();
    assert!(answers.contains("<strong>Detector adaptive with"), "{answers}");
    assert!(answers.contains("planted makes 60 [") && answers.contains("] more than"), "{answers}");
    assert!(page.contains("&lt;limit&gt;") && !page.contains("<limit>"));
}

#[test]
#[ignore = "slow"]
fn a_detector_that_suspects_no_peer_gets_warnings_and_does_not_win() {
    let page = report(Fault::Trusting, "--network one-rack");
    let (answers, _) = page.split_once("<h2>").unwrap();
    for part in [
        "<strong>Detector adaptive with",
        "does not make planted wait longer",
        "no value gives planted the",
        "2 of 2 outages had not ended",
    ] {
        assert!(answers.contains(part), "{answers}");
    }
}

#[test]
#[ignore = "slow"]
fn a_step_of_the_curve_at_the_common_detection_time_names_no_loser() {
    let page = report(Fault::Hasty, "--rtt 2ms --jitter 0 --loss 30%");
    let (answers, _) = page.split_once("<h2>").unwrap();
    assert!(answers.contains("Warning: these settings make"), "{answers}");
    assert!(answers.contains("No clear difference to adaptive"), "{answers}");
}
