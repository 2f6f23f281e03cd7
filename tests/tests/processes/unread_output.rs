//! Programs keep working if their output is not read, as after Ctrl-S in a terminal.

use std::io::{PipeReader, Read, Write};

use paxos_tests::processes::cluster::path_text;
use paxos_tests::processes::process::counter_command;
use paxos_tests::processes::{Cluster, Process};
use rustix::io::ioctl_fionbio;
use rustix::process::Signal;

/// Starts a node whose stderr is a full pipe that nobody reads. Returns the other end of the pipe,
/// and the number of bytes in it.
fn start_unread(cluster: &Cluster, node: u64) -> (Process, PipeReader, usize) {
    let (reader, mut writer) = std::io::pipe().unwrap();
    let mut full = 0;
    ioctl_fionbio(&writer, true).unwrap();
    while let Ok(written) = writer.write(&[b'.'; 512]) {
        full += written;
    }
    ioctl_fionbio(&writer, false).unwrap();
    let (file, node) = (cluster.file(), node.to_string());
    let line = ["serve", "--cluster", path_text(&file), "--node", &node];
    (Process::start_with_stderr(counter_command(line), writer), reader, full)
}

#[test]
fn nodes_work_and_stop_although_nobody_reads_their_logs() {
    let cluster = Cluster::init();
    let mut nodes: Vec<_> = (1..=3).map(|node| start_unread(&cluster, node)).collect();
    for (process, ..) in &mut nodes {
        process.wait_for_line("ready");
    }
    assert_eq!(cluster.incr("hits", 1), 1);
    for (process, ..) in &nodes {
        process.signal(Signal::TERM);
    }
    for (process, mut reader, full) in nodes {
        assert_eq!(process.wait().code, Some(0));
        let mut text = String::new();
        reader.read_to_string(&mut text).unwrap();
        assert_eq!(text.len(), full, "the node has written its log");
    }
}
