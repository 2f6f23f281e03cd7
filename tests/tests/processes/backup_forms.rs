//! The forms in which users store a backup, and what its commands say about their limits.

use std::fs;
use std::path::Path;

use paxos_tests::processes::cluster::path_text;
use paxos_tests::processes::output::run_app;
use paxos_tests::processes::{Cluster, run};

use crate::backup_faults::{files, restore_hits};
use crate::backup_follow::{folder, follow, stop};

fn pack(archive: &Path, folder: &Path, names: &[&str]) {
    let mut builder = tar::Builder::new(fs::File::create(archive).unwrap());
    names.iter().for_each(|name| builder.append_dir_all(name, folder).unwrap());
    builder.finish().unwrap();
}

#[test]
#[ignore = "slow"]
fn an_archive_of_a_folder_is_restored_and_other_intact_files_are_named() {
    let mut cluster = Cluster::started();
    let slots = [(); 2].map(|()| {
        let follower = follow(&cluster, &[]);
        cluster.incr("hits", 1);
        stop(&cluster, follower).to_string()
    });
    cluster.kill_all();
    let folder = folder(&cluster);
    let archive = cluster.folder().join("archive");
    for name in [".", "srv/backups/F"] {
        pack(&archive, &folder, &[name]);
        assert_eq!(restore_hits(&archive, &[]).1, Some(2));
    }
    assert_eq!(restore_hits(&archive, &["--until", &slots[0]]).1, Some(1));
    let verify = ["backup", "--verify", path_text(&archive)];
    assert!(run(verify).assert_ok().contains("not checked: the commands"));
    assert!(run_app("chat", verify).assert_ok().contains("belongs to the service counter"));

    let list =
        |options: &[&str]| run([&["backup", "--commands", path_text(&archive)], options].concat());
    list(&["--until", "2001-01-01T00:00:00Z"]).assert_error(0, &["earlier commands are not"]);
    list(&["--from", "2201-01-01T00:00:00Z"]).assert_error(0, &["later commands are not"]);
    assert!(!list(&["--from", &slots[0], "--until", &slots[1]]).stderr.contains("not listed"));

    let refuses = |path: &Path, words: &str| {
        let (output, hits) = restore_hits(path, &[]);
        let is_clear = output.stderr.contains(words) && !output.stderr.contains("damaged");
        assert!(hits.is_none() && is_clear, "{output:?}");
    };
    refuses(&files(&folder, "snap")[0], "only one file");
    refuses(cluster.folder(), path_text(&folder));
    pack(&archive, &folder, &["monday", "tuesday"]);
    refuses(&archive, "several backups");
    pack(&archive, &cluster.node_folder(1), &["node"]);
    refuses(&archive, "data directory");
    fs::write(&archive, "-----BEGIN PGP MESSAGE-----").unwrap();
    refuses(&archive, "encrypted");
}

#[test]
fn without_a_quorum_of_disks_the_doctor_advises_only_a_restore() {
    let mut cluster = Cluster::started();
    for (lost, source) in [(&[2, 3][..], "--without-quorum"), (&[1], "from a backup")] {
        for node in lost {
            cluster.kill(*node);
            fs::remove_dir_all(cluster.node_folder(*node).join("data")).unwrap();
        }
        let advice = paxos_tests::processes::until("the doctor names the source", || {
            Some(cluster.run(&["doctor"]).stdout).filter(|advice| advice.contains(source))
        });
        assert!(!advice.contains("--rejoin") && !advice.contains("members replace"), "{advice}");
    }
}
