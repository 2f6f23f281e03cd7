//! `backup -` and `restore -`, and a backup into an empty folder or a file.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::process::Stdio;

use paxos_tests::processes::cluster::path_text;
use paxos_tests::processes::output::run;
use paxos_tests::processes::process::counter_command;
use paxos_tests::processes::{Cluster, CommandOutput};

#[test]
#[ignore = "slow"]
fn a_backup_goes_through_a_pipe() {
    let cluster = Cluster::started();
    cluster.incr("hits", 7);
    let folder = tempfile::tempdir().unwrap();
    let mut backup = counter_command(["backup", "-", "--cluster", path_text(&cluster.file())]);
    backup.arg("--identity").arg(cluster.folder().join("admin")).current_dir(folder.path());
    let written = backup.output().unwrap();
    assert!(String::from_utf8_lossy(&written.stderr).contains("stdout: everything up to slot"));
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);

    let restore = |archive: &[u8]| {
        let mut restore =
            counter_command(["restore", "-", "--nodes", "127.0.0.1:1", "--dir", "new"]);
        restore.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = restore.current_dir(folder.path()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(archive).unwrap();
        CommandOutput::from(&child.wait_with_output().unwrap())
    };
    for length in [0, 100, 600, written.stdout.len() - 1500] {
        let verdict = if length == 0 { "is empty" } else { "is damaged" };
        restore(&written.stdout[..length]).assert_error(74, &["stdin", verdict]);
        assert!(!folder.path().join("new").exists());
    }
    restore(&written.stdout).assert_ok();

    let archive = folder.path().join("backup.tar");
    assert!(backup.stdout(File::create(&archive).unwrap()).status().unwrap().success());
    assert_eq!(archive.metadata().unwrap().mode() & 0o777, 0o600);
    let mut restored = Cluster::restore(&archive);
    restored.start_all();
    assert_eq!(restored.get_via("hits", 2), 7);
}

#[test]
fn a_backup_accepts_only_an_empty_folder() {
    let cluster = Cluster::started();
    cluster.incr("hits", 1);
    let folder = tempfile::tempdir().unwrap();
    let backup = || cluster.run_as_admin(&["backup", path_text(folder.path())]);
    backup().assert_ok();
    backup().assert_error(64, &["exists already"]);
}

#[test]
#[ignore = "slow"]
fn an_archive_is_replaced_only_by_a_complete_backup_of_its_cluster() {
    let mut cluster = Cluster::started();
    let folder = tempfile::tempdir().unwrap();
    let [archive, notes] = ["nightly.tar.gz", "notes.tar"].map(|name| folder.path().join(name));
    let backup = ["backup", path_text(&archive)];
    for _ in 0..2 {
        cluster.incr("hits", 1);
        cluster.run_as_admin(&backup).assert_ok();
    }
    let good = fs::read(&archive).unwrap();
    assert!(good.starts_with(b"\x1f\x8b"), "it is compressed");
    fs::write(&notes, "mine").unwrap();
    cluster.run_as_admin(&["backup", path_text(&notes)]).assert_error(64, &["is no backup"]);
    cluster.kill_all();
    cluster.run(&[&backup[..], &["--timeout", "1s"]].concat()).assert_failed(69);

    let mut restored = Cluster::restore(&archive);
    restored.start_all();
    assert_eq!(restored.get_via("hits", 2), 2);
    restored.run_as_admin(&backup).assert_error(64, &["a backup of another cluster"]);
    assert_eq!(fs::read(&archive).unwrap(), good);
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 3, "two files and .gitignore");

    fs::write(&archive, &good[..good.len() - 1]).unwrap();
    run(["backup", "--verify", path_text(&archive)]).assert_error(74, &["is damaged"]);
}
