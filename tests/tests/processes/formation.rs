//! Clusters that form themselves from a list of peers and a secret.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use paxos_tests::processes::output::run_command;
use paxos_tests::processes::until;

use crate::peer_hosts::{OTHER_SECRET, PeerHosts, SECRET};

const LOSS: &str = "the node rejoins without its data";

fn voters(hosts: &PeerHosts) -> usize {
    hosts.call(&["members", "list"]).matches(" voter ").count()
}

#[test]
fn hosts_wait_with_a_reason_and_then_form_grow_and_replace_a_disk() {
    let mut hosts = PeerHosts::new("counter", 4, 3);
    // These quorums are invalid for the longer list, but apply only at the founding.
    hosts.set("PAXOS_SETTINGS", "{ phase1 = 2, phase2 = 2 }");
    hosts.start_all([1, 2]);
    let third = hosts.addresses[2].clone();
    hosts.await_log(1, &third);
    let waiting = hosts.run(&["incr", "hits", "--timeout", "3s"]);
    waiting.assert_error(69, &[&third]);
    for (name, value, reason) in [
        ("PAXOS_SECRET", OTHER_SECRET, "has another secret"),
        ("PAXOS_PEERS", &hosts.addresses.join(","), "has another list"),
    ] {
        let mut command = hosts.serve_command(3);
        command.env(name, value);
        hosts.start_as(3, command);
        hosts.await_log(1, &format!("{third} {reason}"));
    }
    assert!(!hosts.folder(1).join("data").exists());

    hosts.start(3);
    assert_eq!(hosts.call(&["incr", "hits"]), "1");
    assert_eq!(voters(&hosts), 3);
    let pin = format!("PAXOS_CLUSTER_ID={}", hosts.cluster_id(1));
    hosts.await_log(1, "FOUNDED A NEW CLUSTER");
    hosts.await_log(1, &pin);
    until("doctor passes", || hosts.run(&["doctor"]).ok());

    let trust = || fs::read_to_string(hosts.folder(2).join("ca.pem")).unwrap();
    let before = trust();
    let mut second_process = hosts.serve_command(2);
    second_process.env("PAXOS_SECRET", OTHER_SECRET);
    run_command(second_process).assert_error(78, &["another process"]);
    assert_eq!(trust(), before);

    hosts.lose_disk(1);
    let doctor = hosts.run(&["doctor"]);
    assert!(doctor.stdout.contains("node 1"), "{}", doctor.stdout);
    assert!(!doctor.stderr.contains("PAXOS_SETTINGS"), "no setting helps a node that is down");
    hosts.start(1);
    until("the founder has rejoined", || hosts.run(&["get", "hits", "--via", "1"]).ok());
    hosts.await_health();
    assert_eq!(hosts.cluster_id(1), hosts.cluster_id(2));
    hosts.await_log(1, LOSS);

    hosts.start(4);
    hosts.await_log(4, "stays a learner until PAXOS_PEERS lists it");
    assert!(
        [2, 3, 4].iter().all(|host| !hosts.log(*host).contains(LOSS)),
        "they have lost nothing"
    );
    hosts.list(4);
    hosts.start(4);
    until("the fourth host votes", || (voters(&hosts) == 4).then_some(()));
    until("its intent is gone", || {
        (!hosts.folder(4).join("promotion.json").exists()).then_some(())
    });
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
fn after_the_loss_of_all_disks_an_id_forbids_a_founding_and_a_backup_restores() {
    let mut hosts = PeerHosts::new("lock", 2, 2);
    let token = |hosts: &PeerHosts, name: &str| {
        let granted = hosts.call(&["acquire", name, "--ttl", "1h", "-o", "json"]);
        serde_json::from_str::<serde_json::Value>(&granted).unwrap()["token"].as_u64().unwrap()
    };
    hosts.start_all(1..=2);
    token(&hosts, "saved");
    hosts.call(&["backup", "backup"]);
    let lost_token = token(&hosts, "lost");
    let former = hosts.cluster_id(1);
    let lose_all = |hosts: &mut PeerHosts| {
        hosts.kill_all();
        (1..=2).for_each(|host| hosts.lose_disk(host));
    };

    hosts.lose_disk(2);
    hosts.start(2);
    hosts.await_log(2, "it needs a quorum of the members");
    until("status names the empty host", || {
        let status = hosts.run(&["status"]);
        (status.stdout + &status.stderr).contains("it has no data, and waits").then_some(())
    });
    until("doctor names the empty host", || {
        hosts.run(&["doctor"]).stdout.contains("node 2: it has no data, and waits").then_some(())
    });

    // One host with the id, or with damaged data, suffices.
    lose_all(&mut hosts);
    hosts.set("PAXOS_RESTORE", hosts.path("backup").to_str().unwrap());
    let mut pinned = hosts.serve_command(2);
    pinned.env("PAXOS_CLUSTER_ID", &former);
    hosts.start_as(2, pinned);
    hosts.start(1);
    hosts.await_log(1, "has PAXOS_CLUSTER_ID");
    fs::create_dir_all(hosts.folder(2).join("data/snapshots")).unwrap();
    hosts.start(2);
    hosts.await_log(1, "has damaged data");

    hosts.lose_disk(2);
    hosts.start(2);
    let restored_token = token(&hosts, "lost");
    assert!(restored_token > lost_token);
    assert!(hosts.call(&["list"]).contains("saved"));
    assert_ne!(hosts.cluster_id(1), former);

    // Hosts with data ignore the backup, also where Kubernetes has opened their files.
    hosts.kill_all();
    fs::remove_dir_all(hosts.path("backup")).unwrap();
    for path in ["data", "key.pem"] {
        fs::set_permissions(hosts.folder(1).join(path), fs::Permissions::from_mode(0o777)).unwrap();
    }
    hosts.start_all(1..=2);
    assert!(hosts.call(&["list"]).contains("lost"));
    hosts.kill_all();
    let mut pinned = hosts.serve_command(1);
    pinned.env("PAXOS_CLUSTER_ID", &former);
    run_command(pinned).assert_error(78, &["has the data of cluster"]);

    lose_all(&mut hosts);
    hosts.start(2);
    run_command(hosts.serve_command(1)).assert_error(74, &["PAXOS_RESTORE"]);
    hosts.set("PAXOS_RESTORE", "");
    let mut limited = hosts.serve_command(2);
    limited.env("PAXOS_RESTORE_UNTIL", "5");
    hosts.start_as(2, limited);
    hosts.start(1);
    hosts.await_log(1, "without PAXOS_RESTORE");
    hosts.start_all(1..=2);
    assert!(token(&hosts, "saved") > restored_token);
}

#[test]
fn a_service_with_a_database_forms_and_restores() {
    let mut hosts = PeerHosts::new("sql", 2, 2);
    hosts.start_all(1..=2);
    hosts.call(&["exec", "CREATE TABLE t (n); INSERT INTO t VALUES (7)"]);
    hosts.call(&["backup", "backup"]);
    hosts.kill_all();
    (1..=2).for_each(|host| hosts.lose_disk(host));
    hosts.set("PAXOS_RESTORE", hosts.path("backup").to_str().unwrap());
    hosts.start_all(1..=2);
    hosts.await_health();
    assert!(hosts.call(&["select", "SELECT n FROM t", "--via", "2"]).ends_with('7'));
}

#[test]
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
    for (name, value, text) in [
        ("PAXOS_SECRET", "", "openssl rand -hex 32"),
        ("PAXOS_SECRET", "hunter2", "64 hexadecimal digits"),
        ("PAXOS_PEERS", "h1,h2", "host:port"),
        ("PAXOS_ADDRESS", "", "are all on this host"),
        ("PAXOS_DIR", "missing", "there is no folder"),
        ("PAXOS_DIR", "of-init", "no node has generated"),
        ("PAXOS_DIR", "of-init/node-1/data", "is a data directory"),
        ("PAXOS_DATA_DIR", "unmounted/data", "there is no folder"),
        ("PAXOS_CLUSTER_ID", "7", "32 hexadecimal digits"),
        ("PAXOS_SETTINGS", "priorty = 3", "priorty"),
    ] {
        let mut command = hosts.serve_command(1);
        command.env(name, value);
        run_command(command).assert_error(78, &[name, text]);
    }
    assert_eq!(fs::read_dir(hosts.folder(1)).unwrap().count(), 0);
    let mut alone = hosts.serve_command(1);
    alone.env("PAXOS_PEERS", &hosts.addresses[0]).env("PAXOS_SETTINGS", "phase2 = 3");
    run_command(alone).assert_error(78, &["PAXOS_SETTINGS", "3"]);
    assert!(!hosts.folder(1).join("data").exists());
}
