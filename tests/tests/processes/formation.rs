//! Clusters of hosts with a list of peers and a secret: their members, credentials and folders.

use std::fs;

use paxos_tests::processes::output::run_command;
use paxos_tests::processes::until;

use crate::peer_hosts::{OTHER_SECRET, PeerHosts, SECRET};

const LOSS: &str = "the node rejoins without its data";

fn voters(hosts: &PeerHosts) -> usize {
    hosts.call(&["members", "list"]).matches(" voter ").count()
}

#[test]
fn a_lost_disk_rejoins_by_itself_and_a_further_host_only_after_members_add() {
    let mut hosts = PeerHosts::new("counter", 4, 3);
    // These quorums are invalid for four voters, but apply only at the founding.
    hosts.set("PAXOS_SETTINGS", "{ phase1 = 2, phase2 = 2, allow_volatile_data = true }");
    hosts.start_all(1..=3);
    hosts.call(&["init"]);
    assert_eq!(hosts.call(&["incr", "hits"]), "1");
    assert_eq!(voters(&hosts), 3);

    let trust = || fs::read_to_string(hosts.folder(2).join("ca.pem")).unwrap();
    let before = trust();
    let mut second_process = hosts.serve_command(2);
    second_process.env("PAXOS_SECRET", OTHER_SECRET);
    run_command(second_process).assert_error(78, &["another process"]);
    assert_eq!(trust(), before);

    // The dial names the node, so the spelling of its own entry does not matter.
    hosts.lose_disk(1);
    let doctor = hosts.run(&["doctor"]);
    assert!(doctor.stdout.contains("node 1"), "{}", doctor.stdout);
    assert!(!doctor.stderr.contains("PAXOS_SETTINGS"), "no setting helps a node that is down");
    let mut respelled = hosts.serve_command(1);
    respelled.env("PAXOS_ADDRESS", hosts.addresses[0].replace("127.0.0.1", "localhost"));
    respelled.env("PAXOS_BIND", &hosts.addresses[0]);
    hosts.start_as(1, respelled);
    until("the founder has rejoined", || hosts.run(&["get", "hits", "--via", "1"]).ok());
    hosts.await_health();
    assert_eq!(hosts.cluster_id(1), hosts.cluster_id(2));
    hosts.await_log(1, LOSS);

    let fourth = hosts.addresses[3].clone();
    hosts.start(4);
    hosts.await_log(4, &format!("run `members add {fourth}`"));
    assert!(!hosts.call(&["members", "list"]).contains(&fourth));
    hosts.call(&["members", "add", &fourth]);
    hosts.await_log(4, "joins cluster");
    until("the fourth host is promoted", || hosts.run(&["members", "promote", "4"]).ok());
    until("the fourth host votes", || (voters(&hosts) == 4).then_some(()));
    assert!(
        [2, 3, 4].iter().all(|host| !hosts.log(*host).contains(LOSS)),
        "they have lost nothing"
    );
    assert_eq!(hosts.call(&["incr", "hits"]), "2");
    let load = hosts.call(&["torture", "--cluster", "peers", "--clients", "1", "--ops", "4"]);
    assert!(load.ends_with("acknowledged 3, counter 3, lost 0, doubled 0"), "{load}");
    assert_eq!(hosts.call(&["list"]).lines().count(), 2);
    assert!((1..=4).all(|host| !hosts.log(host).contains(SECRET)));

    hosts.kill_all();
    let mut verify = hosts.command(&["log", "verify"]);
    verify.env("PAXOS_DIR", hosts.folder(4));
    assert!(run_command(verify).assert_ok().trim().ends_with("intact"));
}

#[test]
#[ignore = "slow"]
fn a_clone_gets_no_life_and_a_late_volume_brings_its_node_back() {
    let mut hosts = PeerHosts::new("counter", 4, 3);
    hosts.start_all(1..=3);
    hosts.call(&["init"]);
    hosts.call(&["incr", "hits"]);
    let mut clone = hosts.serve_command(4);
    clone.env("PAXOS_ADDRESS", &hosts.addresses[2]).env("PAXOS_BIND", &hosts.addresses[3]);
    hosts.start_as(4, clone);
    hosts.await_log(4, "runs on another host");
    hosts.kill(3);
    hosts.await_log(4, "has dialled this host as node 3");

    // With `rejoin` off, an empty mount point does no harm.
    fs::rename(hosts.folder(3), hosts.path("volume")).unwrap();
    let mut careful = hosts.serve_command(3);
    careful.env("PAXOS_REJOIN", "false");
    hosts.start_as(3, careful);
    hosts.await_log(3, "`rejoin` is off");
    assert!(!hosts.folder(3).join("data").exists());

    // Otherwise the host rejoins, so that its volume then has a former life.
    hosts.start(3);
    hosts.await_health();
    hosts.lose_disk(3);
    fs::rename(hosts.path("volume"), hosts.folder(3)).unwrap();
    hosts.start(3);
    hosts.await_log(3, "joins cluster");
    hosts.await_health();
    assert!(hosts.folder(3).join("data/damaged-1/identity.json").exists());
    assert_eq!(hosts.call(&["get", "hits", "--via", "3"]), "1");
    assert_eq!(fs::read_dir(hosts.folder(4)).unwrap().count(), 0);
}

#[test]
#[ignore = "slow"]
fn hosts_that_have_exchanged_their_volumes_find_each_other() {
    let mut hosts = PeerHosts::formed("counter");
    hosts.call(&["incr", "hits"]);
    hosts.kill_all();
    let places = [hosts.path("spare"), hosts.folder(1), hosts.folder(2), hosts.folder(3)];
    for [to, from] in places.array_windows() {
        fs::rename(from, to).unwrap();
    }
    fs::rename(&places[0], &places[3]).unwrap();
    hosts.start_all(1..=3);
    assert_eq!(hosts.call(&["incr", "hits"]), "2");
}

#[test]
#[ignore = "slow"]
fn a_credential_issues_nothing_and_survives_a_rotation_until_it_is_revoked() {
    let mut hosts = PeerHosts::formed("counter");
    let issue = |hosts: &PeerHosts, name: &str, secret: &str| {
        let mut command = hosts.command(&["certs", "new", "client", name]);
        command.env("PAXOS_SECRET", secret);
        let serial = run_command(command).assert_ok().split_whitespace().last().unwrap().to_owned();
        (fs::read_to_string(hosts.path(name).join("credential")).unwrap(), serial)
    };
    let run_with = |hosts: &PeerHosts, credential: &str, line: &[&str]| {
        let mut command = hosts.command(line);
        command.env_remove("PAXOS_SECRET").env("PAXOS_CREDENTIAL", credential);
        run_command(command)
    };
    let increment = ["incr", "hits", "--timeout", "60s"];
    let (old, _) = issue(&hosts, "old", SECRET);
    run_with(&hosts, &old, &increment).assert_ok();
    run_with(&hosts, &old, &["certs", "new", "admin", "eve"]).assert_error(77, &["PAXOS_SECRET"]);
    run_with(&hosts, &old, &["members", "remove", "3"]).assert_error(77, &["admin"]);

    let both = [format!("{SECRET},{OTHER_SECRET}"), format!("{OTHER_SECRET},{SECRET}")];
    let (new, _) = issue(&hosts, "new", &both[1]);
    let (stolen, serial) = issue(&hosts, "stolen", &both[1]);
    hosts.set("PAXOS_REVOKED", &serial);
    for (secrets, credential) in [(&*both[0], &old), (&both[1], &new), (OTHER_SECRET, &new)] {
        for host in 1..=3 {
            let mut command = hosts.serve_command(host);
            command.env("PAXOS_SECRET", secrets);
            hosts.start_as(host, command);
            until("all nodes are back", || {
                run_with(&hosts, credential, &["status", "--check"]).ok()
            });
        }
    }
    assert_eq!(run_with(&hosts, &new, &increment).assert_ok().trim(), "2");
    for refused in [old, stolen] {
        run_with(&hosts, &refused, &increment).assert_failed(77);
    }
}

#[test]
#[ignore = "slow"]
fn a_cluster_moves_from_the_files_of_init_to_a_secret_and_back() {
    let mut hosts = PeerHosts::new("counter", 3, 3);
    // The ids of `init` need not follow the order of the list.
    let nodes: Vec<_> = hosts.addresses.iter().rev().cloned().collect();
    hosts.run(&["init", "--nodes", &nodes.join(","), "--dir", "old"]).assert_ok();
    hosts.run(&["certs", "new", "client", "first"]).assert_ok();
    let new_root = fs::read_to_string(hosts.path("first/ca.pem")).unwrap();
    let old_root = fs::read_to_string(hosts.path("old/ca/ca.pem")).unwrap();
    let serve_file = |hosts: &mut PeerHosts, host: usize, file: &str| {
        let line = [
            "serve",
            "--cluster",
            file,
            "--node",
            &(4 - host).to_string(),
            "--identity",
            &format!("host-{host}"),
        ];
        hosts.start_as(host, hosts.command(&line));
    };
    fs::write(hosts.path("old/client/ca.pem"), format!("{old_root}{new_root}")).unwrap();
    for host in 1..=3 {
        fs::rename(hosts.path(&format!("old/node-{}", 4 - host)), hosts.folder(host)).unwrap();
        fs::write(hosts.folder(host).join("ca.pem"), format!("{old_root}{new_root}")).unwrap();
        serve_file(&mut hosts, host, "old/cluster.toml");
    }
    let old_client = ["incr", "hits", "--cluster", "old/cluster.toml"];
    assert_eq!(hosts.call(&old_client), "1");

    hosts.set("PAXOS_EXTRA_CA_FILE", "old/ca/ca.pem");
    for host in 1..=3 {
        hosts.start(host);
        hosts.await_health();
    }
    assert_eq!(hosts.call(&old_client), "2");
    hosts.set("PAXOS_EXTRA_CA_FILE", "");
    assert_eq!(hosts.call(&["incr", "hits"]), "3");

    hosts.call(&["certs", "export", "new"]);
    hosts.set("PAXOS_SECRET", "");
    for host in 1..=3 {
        serve_file(&mut hosts, host, &format!("host-{host}/cluster.toml"));
        until("the node is back", || {
            hosts.run(&["status", "--check", "--cluster", "new/cluster.toml"]).ok()
        });
    }
    assert_eq!(hosts.call(&["incr", "hits", "--cluster", "new/cluster.toml"]), "4");
    hosts.run(&["certs", "renew", "host-1", "--cluster", "new/cluster.toml"]).assert_ok();
}

#[test]
fn a_wrong_variable_or_folder_is_named_and_founds_nothing() {
    let hosts = PeerHosts::new("counter", 2, 2);
    hosts.run(&["init", "--nodes", "h1:7400", "--dir", "of-init"]).assert_ok();
    let of_web_server = hosts.path("web-server");
    fs::create_dir(&of_web_server).unwrap();
    fs::write(of_web_server.join("key.pem"), "its only copy").unwrap();
    for (name, value, text) in [
        ("PAXOS_SECRET", "", "openssl rand -hex 32"),
        ("PAXOS_SECRET", "hunter2", "64 hexadecimal digits"),
        ("PAXOS_PEERS", "h1,h2", "host:port"),
        ("PAXOS_ADDRESS", "", "are all on this host"),
        ("PAXOS_DIR", "of-init", "no node has generated"),
        ("PAXOS_DIR", "of-init/admin", "no node has generated of-init/admin/key.pem"),
        ("PAXOS_DIR", "web-server", "no node has generated web-server/key.pem"),
        ("PAXOS_DIR", "of-init/node-1/data", "is a data directory"),
        ("PAXOS_DATA_DIR", "host-1", "the same folder as PAXOS_DIR"),
        ("PAXOS_REJOIN", "perhaps", "true"),
        ("PAXOS_BIND", "7400", "IP:PORT"),
        ("PAXOS_CLUSTER_ID", "7", "32 hexadecimal digits"),
        ("PAXOS_SETTINGS", "priorty = 3", "priorty"),
    ] {
        let mut command = hosts.serve_command(1);
        command.env(name, value);
        run_command(command).assert_error(78, &[name, text]);
    }
    assert_eq!(fs::read_dir(hosts.folder(1)).unwrap().count(), 0);
}
