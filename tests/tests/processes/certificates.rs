//! Certificates for users, their renewal and revocation, and the replacement of the authority.

use std::fs;
use std::path::Path;

use paxos_tests::processes::cluster::path_text;
use paxos_tests::processes::{Cluster, Load, Machine, until};
use serde_json::Value;

/// The lines of `certs show`.
fn shown(cluster: &Cluster) -> Vec<Value> {
    let shown = cluster.run(&["certs", "show", "-o", "json"]);
    shown.assert_ok().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// The serial number of the certificate in a folder of the cluster.
fn serial(cluster: &Cluster, folder: &str) -> String {
    let path = cluster.folder().join(folder);
    let line = shown(cluster).into_iter().find(|line| line["folder"] == path_text(&path));
    line.unwrap()["serial"].as_str().unwrap().to_owned()
}

fn copy_folder(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    for name in ["cert.pem", "key.pem", "ca.pem"] {
        fs::copy(from.join(name), to.join(name)).unwrap();
    }
}

/// Waits until every node has read its certificate folder again this many times.
fn await_reloads(cluster: &mut Cluster, times: usize) {
    for node in 1..=3 {
        until("a node uses the new files", || {
            let log = cluster.node(node).stderr();
            (log.matches("uses the new files").count() >= times).then_some(())
        });
    }
}

#[test]
fn users_have_certificates_with_their_names() {
    let cluster = Cluster::started_app("chat");
    let alice = cluster.folder().join("alice");
    let created = cluster.run(&["certs", "new", "client", "alice"]);
    assert!(created.assert_ok().contains("client/alice  82"), "{created:?}");
    cluster.run(&["say", "tea", "hello", "--identity", path_text(&alice)]).assert_ok();
    let history = cluster.run(&["history", "tea", "--read", "linearizable"]);
    assert!(history.assert_ok().contains("alice"), "{history:?}");
    cluster.run(&["certs", "new", "client", "alice"]).assert_error(78, &["exists already"]);
    cluster.run(&["certs", "new", "admin", "no spaces"]).assert_error(64, &["not a valid name"]);
    cluster.run(&["certs", "new", "client", "node-9"]).assert_error(64, &["the name of a user"]);
    cluster
        .run(&["certs", "new", "node", "x"])
        .assert_error(64, &["x is not the number of a node"]);
    // Six folders, and the certificates that three running nodes use.
    let lines = until("all nodes answer", || Some(shown(&cluster)).filter(|it| it.len() >= 9));
    assert_eq!(lines.len(), 9, "{lines:?}");
    assert_eq!(lines.iter().filter(|line| line["identity"] == "peer/1").count(), 2, "{lines:?}");
}

#[test]
#[cfg_attr(any(not(target_os = "linux"), feature = "portable"), ignore = "needs LD_PRELOAD")]
fn a_cluster_continues_after_all_certificates_have_expired() {
    // Certificates are valid for 825 days.
    let clock_offset_s = -826 * 24 * 3600;
    let mut cluster = Cluster::init_on(Machine { clock_offset_s, ..Machine::default() });
    let has_expired = |line: &Value| line["days_left"].as_i64() < Some(0);
    assert!(shown(&cluster).iter().all(has_expired), "{:?}", shown(&cluster));
    cluster.start_all();
    until("the certificates have expired", || {
        (cluster.run(&["get", "hits", "--timeout", "2s"]).code == Some(77)).then_some(())
    });
    let warned = |cluster: &mut Cluster| {
        let log = cluster.node(1).stderr();
        log.contains("the certificate of this node has expired: renew it").then_some(())
    };
    until("the node warns", || warned(&mut cluster));

    // The running nodes use the new certificates.
    cluster.run(&["certs", "renew", "--all"]).assert_ok();
    until("the nodes use the new certificates", || cluster.run(&["get", "hits"]).ok());
    assert_eq!(cluster.incr("hits", 1), 1);
    let key = cluster.folder().join("client/key.pem");
    assert!(fs::read_to_string(key).unwrap().contains("PRIVATE KEY"));

    // The status warns before the end.
    cluster.age_certificate(2);
    until("the status shows the end of the new certificate", || {
        let status = cluster.run(&["status"]);
        status.assert_ok().contains("the certificate of node 2 expires in 8 days").then_some(())
    });
}

#[test]
fn a_revoked_certificate_loses_its_connections() {
    let cluster = Cluster::started();
    cluster.run(&["certs", "new", "client", "eve"]).assert_ok();
    let eve = cluster.folder().join("eve");
    let stolen = cluster.folder().join("copy");
    copy_folder(&eve, &stolen);
    cluster.run(&["certs", "renew", path_text(&eve)]).assert_ok();
    let identity = ["--identity", path_text(&eve)];
    let mut watch = cluster.spawn(&[&["watch", "hits"][..], &identity].concat());
    cluster.incr("hits", 1);
    watch.wait_for_line("1");

    let trusted = cluster.node_folder(3).join("ca.pem");
    let old = fs::read(&trusted).unwrap();
    cluster.run(&["certs", "revoke", "not hex"]).assert_error(64, &["hexadecimal"]);
    cluster.run(&["certs", "revoke", "abcd"]).assert_error(64, &["would revoke nothing"]);
    let unknown = "abcd".repeat(8);
    cluster.run(&["certs", "revoke", &unknown]).assert_error(0, &["no folder here contains"]);
    cluster.run(&["certs", "revoke", &serial(&cluster, "copy")]).assert_ok();
    cluster.run(&["certs", "renew", "eve"]).assert_error(78, &["the certificate was revoked"]);
    cluster.run(&["certs", "renew", "--all"]).assert_ok();
    watch.wait().assert_error(77, &["certificate"]);
    for identity in [&eve, &stolen] {
        let get = cluster.run(&["get", "hits", "--identity", path_text(identity)]);
        get.assert_error(77, &["Revoked"]);
    }
    assert_eq!(cluster.incr("hits", 1), 2);
    assert!(!cluster.run(&["doctor"]).stdout.contains("ca.pem"));
    // A host on which the new file was forgotten.
    fs::write(&trusted, old).unwrap();
    until("the doctor names it", || {
        cluster.run(&["doctor"]).stdout.contains("different files ca.pem: ").then_some(())
    });
    until("certs show names the node", || {
        cluster.run(&["certs", "show"]).stderr.contains("node 3 uses another ca.pem").then_some(())
    });
}

#[test]
fn a_node_with_a_stolen_key_gets_a_new_certificate() {
    let mut cluster = Cluster::started();
    cluster.run(&["certs", "revoke", &serial(&cluster, "node-3")]).assert_ok();
    until("another node closes its connections", || {
        cluster.node(1).stderr().contains("the certificate was revoked").then_some(())
    });
    cluster.kill(3);
    for name in ["cert.pem", "key.pem", "ca.pem"] {
        fs::remove_file(cluster.node_folder(3).join(name)).unwrap();
    }
    cluster.run(&["certs", "new", "node", "9"]).assert_error(64, &["not the number of a node"]);
    cluster.run(&["certs", "new", "node", "3"]).assert_ok();
    cluster.start(3);
    cluster.kill(1);
    assert_eq!(cluster.incr("hits", 1), 1);
}

#[test]
#[ignore = "slow"]
fn the_authority_is_replaced_while_the_cluster_works() {
    let mut cluster = Cluster::started();
    let old = cluster.folder().join("old");
    copy_folder(&cluster.folder().join("client"), &old);
    let watch = cluster.spawn(&["watch", "hits", "--identity", path_text(&old)]);
    cluster.run(&["certs", "retire-ca"]).assert_ok();
    let load = Load::start(cluster.client_config(), 4, "load");

    cluster.run(&["certs", "replace-ca"]).assert_ok();
    cluster.run(&["certs", "replace-ca"]).assert_error(78, &["run `certs retire-ca` first"]);
    cluster.run(&["certs", "retire-ca"]).assert_error(78, &["renew it first"]);
    await_reloads(&mut cluster, 1);
    load.await_more(100);
    fs::remove_file(old.join("cert.pem")).unwrap();
    cluster.run(&["certs", "renew", "--all"]).assert_ok();
    await_reloads(&mut cluster, 2);
    load.await_more(100);
    cluster.run(&["certs", "retire-ca"]).assert_ok();
    // The certificate of this connection was signed by the old authority.
    watch.wait().assert_error(77, &["certificate"]);
    await_reloads(&mut cluster, 3);
    load.await_more(100);
    load.stop();
}
