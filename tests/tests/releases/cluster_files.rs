//! Cluster files open as they are.

use paxos_actors::config::ClusterFile;
use paxos_core::{ElectionPolicy, NodeId};
use paxos_net::{Client, ClientConfig};
use paxos_tests::processes::Cluster;
use paxos_tests::processes::cluster::path_text;
use paxos_tests::processes::output::run_app;

use crate::samples::{FIRST, releases, releases_since_0_2, sample};

#[test]
fn cluster_files_keep_their_settings() {
    for release in releases() {
        let is_since_0_2 = releases_since_0_2().any(|later| later == release);
        let usual = if is_since_0_2 { ElectionPolicy::Fixed } else { ElectionPolicy::Heartbeat };
        for (app, policy, batches_in_flight) in
            [("counter", usual, 8), ("lock", ElectionPolicy::Phi, 64), ("chat", usual, 4)]
        {
            let file = ClusterFile::load(&sample(release, app).join("cluster.toml")).unwrap();
            assert_eq!(file.service, if release == FIRST { "" } else { app });
            assert_eq!(file.election.policy, policy, "{release} {app}");
            assert_eq!(file.gateway.batches_in_flight, batches_in_flight, "{release} {app}");
            assert_eq!(file.log.segment_bytes, 4096);
            assert_eq!(Vec::from_iter(file.nodes.into_keys()), [1, 2, 4, 5, 6, 7].map(NodeId));
        }
    }
}

#[test]
fn a_client_reads_the_same_as_a_node() {
    let cluster = Cluster::init();
    let (path, identity) = (cluster.file(), cluster.folder().join("client"));
    for release in releases() {
        let text = std::fs::read_to_string(sample(release, "lock/cluster.toml")).unwrap();
        std::fs::write(&path, text.replace("codec = \"binary\"", "codec = \"json\"")).unwrap();
        let (file, read) =
            (ClusterFile::load(&path).unwrap(), ClientConfig::load(&path, &identity).unwrap());
        assert_eq!((read.cluster, read.codec), (file.cluster, paxos_net::internal::Codec::Json));
        assert_eq!((read.nodes, read.service), (file.nodes, file.service));
    }
    for (text, reason) in [
        ("version = 2\ncluster = 5", "cluster.toml: it has version 2"),
        ("version = 1\ncluster = 5", "cluster.toml: line 2: "),
        (&"#".repeat(2 << 20), "more than 1048576 bytes"),
    ] {
        std::fs::write(&path, text).unwrap();
        let error = Client::from_cluster_file(&path).err().unwrap().to_string();
        assert!(error.contains(reason), "{error}");
    }
}

#[test]
fn a_change_of_the_nodes_keeps_the_old_keys() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("cluster.toml");
    let text = std::fs::read_to_string(sample(FIRST, "lock/cluster.toml")).unwrap();
    std::fs::write(&path, &text).unwrap();
    assert!(ClusterFile::add_node(&path, NodeId(8), "0.0.0.0:1", &[]).is_err());
    ClusterFile::add_node(&path, NodeId(8), "h8:1", &[]).unwrap();
    assert_eq!(ClusterFile::load(&path).unwrap().address(NodeId(8)), Some("h8:1"));
    ClusterFile::remove_node(&path, NodeId(8)).unwrap();
    assert_eq!(std::fs::read_to_string(&path).unwrap(), text);
}

#[test]
fn a_file_without_a_service_means_that_of_the_program() {
    let mut cluster = Cluster::init();
    cluster.edit("service = \"counter\"\n", "");
    cluster.start_all();
    assert_eq!(cluster.incr("hits", 1), 1);
    let file = cluster.file();
    for (app, line) in [("lock", "acquire x"), ("chat", "say x hello")] {
        let words = line.split(' ').chain(["--timeout", "30s", "--cluster", path_text(&file)]);
        run_app(app, words).assert_error(78, &["counter"]);
    }
    assert_eq!(cluster.incr("hits", 1), 2);
}
