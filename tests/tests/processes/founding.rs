//! Only `init` and `restore` create a cluster on the hosts of a list.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use paxos_tests::processes::output::run_command;
use paxos_tests::processes::until;

use crate::peer_hosts::{OTHER_SECRET, PeerHosts};

const ADVICE: &str = "run `init` once, or `restore BACKUP`";

fn is_untouched(hosts: &PeerHosts, host: usize) -> bool {
    fs::read_dir(hosts.folder(host)).unwrap().count() == 0
}

#[test]
#[ignore = "slow"]
fn hosts_wait_for_one_init_which_names_each_obstacle() {
    let mut hosts = PeerHosts::new("counter", 4, 3);
    hosts.start_all([1, 2]);
    let third = hosts.addresses[2].clone();
    hosts.await_log(1, &third);
    hosts.run(&["init", "--timeout", "1s"]).assert_error(69, &["nothing was changed", &third]);
    for (name, value, code, reason) in [
        ("PAXOS_SECRET", OTHER_SECRET, 77, "has another secret"),
        ("PAXOS_PEERS", &hosts.addresses.join(","), 78, "has another list"),
        ("PAXOS_DIR", "unmounted", 78, "has no folder unmounted"),
        ("PAXOS_CLUSTER_ID", &"7".repeat(32), 78, "has PAXOS_CLUSTER_ID"),
        ("PAXOS_RESTORE", "monday", 78, "has PAXOS_RESTORE"),
    ] {
        let mut command = hosts.serve_command(3);
        command.env(name, value);
        hosts.start_as(3, command);
        hosts.run(&["init"]).assert_error(code, &[&format!("{third} {reason}")]);
    }
    hosts.await_log(3, "run `restore monday` once");

    hosts.start(3);
    hosts.await_log(3, "all peers are empty");
    until("a client names the command", || {
        let output = hosts.run(&["incr", "hits", "--timeout", "2s"]);
        output.assert_failed(69).contains(ADVICE).then_some(())
    });
    hosts.run(&["certs", "new", "client", "ada"]).assert_ok();
    let mut as_client = hosts.command(&["init"]);
    as_client.env_remove("PAXOS_SECRET").env("PAXOS_CREDENTIAL_FILE", "ada/credential");
    run_command(as_client).assert_error(77, &["only an admin"]);
    hosts.run(&["init", "--lease", "1s"]).assert_error(64, &["PAXOS_SETTINGS"]);
    assert!((1..=3).all(|host| is_untouched(&hosts, host)));

    let founded = hosts.call(&["init"]);
    assert!(founded.starts_with(&format!("founded cluster {}", hosts.cluster_id(1))), "{founded}");
    assert_eq!(hosts.call(&["incr", "hits"]), "1");
    hosts.call(&["backup", "backup"]);
    for line in [&["init"][..], &["restore", "backup"]] {
        hosts.run(line).assert_error(78, &["nothing was changed", &hosts.cluster_id(1)]);
    }
    assert_eq!(hosts.call(&["incr", "hits"]), "2");
}

#[test]
fn of_two_commands_at_once_one_founds_the_cluster() {
    let mut hosts = PeerHosts::new("counter", 2, 2);
    hosts.start_all(1..=2);
    let outputs = std::thread::scope(|scope| {
        let commands = [(); 2].map(|()| hosts.command(&["init"]));
        commands.map(|command| scope.spawn(|| run_command(command))).map(|run| run.join().unwrap())
    });
    assert_eq!(outputs.iter().filter_map(|output| output.ok()).count(), 1);
    assert_eq!(hosts.cluster_id(1), hosts.cluster_id(2));
}

#[test]
fn hosts_without_their_volumes_never_serve_an_empty_or_an_old_state() {
    let mut hosts = PeerHosts::new("counter", 2, 2);
    hosts.start_all(1..=2);
    hosts.call(&["init"]);
    hosts.call(&["incr", "hits", "--by", "7"]);
    hosts.call(&["backup", "backup"]);
    hosts.call(&["incr", "hits", "--by", "34"]);
    hosts.set("PAXOS_RESTORE", "backup");

    // Only the data directories are missing, and then they are empty mount points.
    hosts.kill_all();
    let volume = |hosts: &PeerHosts, host| hosts.path(&format!("volume-{host}"));
    for host in 1..=2 {
        fs::rename(hosts.folder(host).join("data"), volume(&hosts, host)).unwrap();
    }
    hosts.start_all(1..=2);
    hosts.await_log(2, "data is missing: mount its volume");
    hosts.run(&["restore", "backup"]).assert_error(78, &["data is missing"]);
    for host in 1..=2 {
        fs::create_dir(hosts.folder(host).join("data")).unwrap();
    }
    hosts.run(&["restore", "backup"]).assert_error(78, &["has been a member of cluster"]);
    hosts.run(&["get", "hits", "--timeout", "1s"]).assert_failed(69);

    // The waiting processes continue once the volumes are there.
    for host in 1..=2 {
        fs::rename(volume(&hosts, host), hosts.folder(host).join("data")).unwrap();
    }
    assert_eq!(hosts.call(&["get", "hits"]), "41");
}

#[test]
#[ignore = "slow"]
fn a_restore_needs_empty_hosts_and_raises_the_tokens() {
    let mut hosts = PeerHosts::new("lock", 2, 2);
    let token = |hosts: &PeerHosts, name: &str| {
        let granted = hosts.call(&["acquire", name, "--ttl", "1h", "-o", "json"]);
        serde_json::from_str::<serde_json::Value>(&granted).unwrap()["token"].as_u64().unwrap()
    };
    hosts.start_all(1..=2);
    hosts.call(&["init"]);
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
    assert!(is_untouched(&hosts, 2), "a survivor without a quorum must not prevent the restore");
    until("status names the empty host", || {
        let status = hosts.run(&["status"]);
        (status.stdout + &status.stderr).contains("it has no data, and waits").then_some(())
    });
    until("doctor names the empty host", || {
        hosts.run(&["doctor"]).stdout.contains("node 2: it has no data, and waits").then_some(())
    });

    lose_all(&mut hosts);
    fs::create_dir_all(hosts.folder(2).join("data/snapshots")).unwrap();
    hosts.start_all(1..=2);
    hosts.run(&["restore", "backup"]).assert_error(78, &["has damaged data"]);
    hosts.lose_disk(2);
    hosts.start(2);
    let mut limited = hosts.command(&["restore", "backup"]);
    limited.env("PAXOS_RESTORE_UNTIL", "5");
    run_command(limited).assert_error(78, &["add --until 5"]);
    hosts.call(&["restore", "backup"]);
    let list = hosts.call(&["list"]);
    assert!(list.contains("saved") && !list.contains("lost"), "{list}");
    assert_ne!(hosts.cluster_id(1), former);

    // Hosts with data start despite the variable, also where Kubernetes has opened their files.
    hosts.kill_all();
    hosts.set("PAXOS_RESTORE", "gone");
    for path in ["data", "key.pem"] {
        fs::set_permissions(hosts.folder(1).join(path), fs::Permissions::from_mode(0o777)).unwrap();
    }
    hosts.start_all(1..=2);
    assert!(hosts.call(&["list"]).contains("saved"));
    hosts.await_log(1, "PAXOS_RESTORE restores nothing");
    hosts.kill_all();
    let mut pinned = hosts.serve_command(1);
    pinned.env("PAXOS_CLUSTER_ID", &former);
    run_command(pinned).assert_error(78, &["has the data of cluster"]);

    // The empty state of `init` grants at once.
    lose_all(&mut hosts);
    hosts.set("PAXOS_RESTORE", "");
    hosts.start_all(1..=2);
    hosts.call(&["init"]);
    assert!(token(&hosts, "saved") > lost_token);
}

#[test]
#[ignore = "slow"]
fn a_service_with_a_database_is_founded_and_restored() {
    let mut hosts = PeerHosts::new("sql", 2, 2);
    hosts.start_all(1..=2);
    hosts.call(&["init"]);
    hosts.call(&["exec", "CREATE TABLE t (n); INSERT INTO t VALUES (7), (zeroblob(900000))"]);
    hosts.call(&["backup", "backup"]);
    hosts.kill_all();
    (1..=2).for_each(|host| hosts.lose_disk(host));
    hosts.start_all(1..=2);
    hosts.call(&["restore", "backup"]);
    let sum = hosts.call(&["select", "SELECT sum(length(n)) FROM t", "--via", "2"]);
    assert!(sum.ends_with("900001"), "{sum}");
}

#[test]
#[ignore = "slow"]
fn hosts_with_damaged_logs_take_a_restore_once_their_folders_are_emptied() {
    let mut hosts = PeerHosts::new("counter", 2, 2);
    hosts.start_all(1..=2);
    hosts.call(&["init"]);
    hosts.call(&["incr", "hits"]);
    hosts.call(&["backup", "backup"]);
    hosts.kill_all();
    for host in 1..=2 {
        for file in fs::read_dir(hosts.folder(host).join("data")).unwrap() {
            let path = file.unwrap().path();
            if path.extension().is_some_and(|kind| kind == "seg") {
                fs::write(path, [7; 8192]).unwrap();
            }
        }
    }
    hosts.start_all(1..=2);
    for host in 1..=2 {
        hosts.await_log(host, "this node cannot use its data");
        hosts.await_log(host, "has damaged data");
        fs::rename(hosts.folder(host), hosts.path(&format!("damaged-{host}"))).unwrap();
        fs::create_dir(hosts.folder(host)).unwrap();
    }
    hosts.call(&["restore", "backup"]);
    assert_eq!(hosts.call(&["incr", "hits"]), "2");
}

#[test]
fn invalid_quorums_found_nothing() {
    let mut hosts = PeerHosts::new("counter", 1, 1);
    hosts.set("PAXOS_SETTINGS", "{ phase2 = 3, allow_volatile_data = true }");
    hosts.start(1);
    hosts.run(&["init"]).assert_error(78, &["PAXOS_SETTINGS", "3"]);
    assert!(is_untouched(&hosts, 1));
}
