//! A list of peers that leads to two clusters with the same secret.

use paxos_tests::processes::output::run_command;
use paxos_tests::processes::until;

use crate::peer_hosts::PeerHosts;

#[test]
fn neither_a_client_nor_doctor_chooses_silently() {
    let one = PeerHosts::formed("counter");
    let other = PeerHosts::formed("counter");
    assert_eq!(other.call(&["incr", "hits"]), "1");
    let run = |peers: &[&str], pin: &str, line: &[&str]| {
        let mut command = one.command(&[line, &["--timeout", "60s"]].concat());
        command.env("PAXOS_PEERS", peers.join(",")).env("PAXOS_CLUSTER_ID", pin);
        run_command(command)
    };
    let lone = &*one.addresses[0];
    let majority = [lone, &other.addresses[0], &other.addresses[1]];
    let lone_id = one.cluster_id(1);
    let other_id = other.cluster_id(1);

    // A pin waits for its own cluster, however late that answers.
    assert_eq!(run(&majority, &lone_id, &["incr", "hits"]).assert_ok().trim(), "1");
    assert_eq!(run(&majority[..2], &other_id, &["incr", "hits"]).assert_ok().trim(), "2");

    // A client waits only briefly for a second cluster, so a busy machine may need more attempts.
    until("a client names both clusters", || {
        let output = run(&majority[..2], "", &["get", "hits"]);
        let names = [format!("{lone_id} at {lone}"), format!("{other_id} at {}", majority[1])];
        output.ok().is_none().then(|| output.assert_error(78, &[&names[0], &names[1]]))
    });

    for (peers, pin) in [(&majority[..2], ""), (&majority[..], ""), (&majority[..], &*lone_id)] {
        let doctor = run(peers, pin, &["doctor"]);
        doctor.assert_failed(1);
        let others = peers[1..].join(" and ");
        for line in
            [format!("{lone_id} answers at {lone}"), format!("{other_id} answers at {others}")]
        {
            assert!(doctor.stdout.contains(&line), "{doctor:?}");
        }
    }
}
