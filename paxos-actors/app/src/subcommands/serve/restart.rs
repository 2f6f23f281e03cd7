//! Restarts `serve` by `exec` after a failure of its service.
//!
//! A panic can poison a static lock, or leave a static table half updated. Within the same process,
//! valid commands would then fail, and the cluster would drop them. The new process keeps the
//! process id, so it needs no supervisor.
//!
//! It runs the same program again, even if its file was replaced: a panic must not install an
//! upgrade that waits for its turn. It passes on the pause, a pending stop, and secrets that came
//! from a pipe.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io::{self, Write};
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{self, Command};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{env, fs};

use anyhow::Context;
use nix::sys::signal::{SigSet, Signal};
use paxos_actors::internal::{ProcessRestart, RestartPause};
use paxos_net::Variables;
use rustix::io::{FdFlags, fcntl_setfd, ioctl_fionbio};
use serde::{Deserialize, Serialize};
use signal_hook::flag;

use crate::cli::{stderr, system};

const VARIABLE: &str = "PAXOS_RESTART_STATE";

/// The signals that stop a node.
const STOPS: [Signal; 2] = [Signal::SIGINT, Signal::SIGTERM];

/// What a process passes to the one that replaces it.
#[derive(Serialize, Deserialize)]
struct RestartState {
    /// The children of a program inherit the variable too, and must ignore it.
    process: u32,
    pause: RestartPause,
    /// A pipe with the content of the files that cannot be read twice. These are secrets, which
    /// must be in no variable and on no disk.
    files: RawFd,
}

/// Takes over the state of the process that this one has replaced, and returns its pause. Call it
/// before anything reads the file of a variable.
pub(super) fn inherit() -> anyhow::Result<Option<RestartPause>> {
    let Some(text) = Variables::ENVIRONMENT.text(VARIABLE) else { return Ok(None) };
    let invalid = || format!("{VARIABLE} is only for `serve` itself: remove it");
    let state: RestartState = serde_json::from_str(&text).with_context(invalid)?;
    if state.process != process::id() {
        return Ok(None);
    }
    let files = fs::read(format!("/dev/fd/{}", state.files)).with_context(invalid)?;
    nix::unistd::close(state.files)?;
    Variables::preload(serde_json::from_slice(&files).with_context(invalid)?);
    system::restore_process_name();
    Ok(Some(state.pause))
}

/// Prepares the next restart. Call it once the process handles its signals: those that have arrived
/// during the last restart are delivered now.
pub(super) fn prepare(inherited: Option<RestartPause>) -> io::Result<ProcessRestart> {
    let is_stopping = Arc::<AtomicBool>::default();
    let is_restarting = Arc::<AtomicBool>::default();
    for signal in STOPS {
        flag::register(signal as i32, is_stopping.clone())?;
        flag::register_conditional_shutdown(signal as i32, 0, is_restarting.clone())?;
    }
    held_signals().thread_unblock()?;
    let replace = move |pause| {
        stderr::flush();
        // A stop must not get lost with this process. An earlier signal has set the first flag, and
        // a later one ends the process in its handler, or waits for the new process.
        is_restarting.store(true, Ordering::SeqCst);
        if is_stopping.load(Ordering::SeqCst) {
            process::exit(0);
        }
        let Err(error) = exec(pause);
        is_restarting.store(false, Ordering::SeqCst);
        error
    };
    Ok(ProcessRestart { inherited, replace: Box::new(replace) })
}

/// All other files are closed by the `exec`, also the lock of the data directory.
fn exec(pause: RestartPause) -> io::Result<Infallible> {
    let mut files: BTreeMap<String, String> = Variables::read_files();
    files.retain(|path, _| !Path::new(path).is_file());
    let (reader, mut writer) = io::pipe()?;
    // Nothing reads yet, so a write to a full pipe would wait for ever.
    ioctl_fionbio(&writer, true)?;
    writer.write_all(&serde_json::to_vec(&files)?)?;
    fcntl_setfd(&reader, FdFlags::empty())?;
    let state = RestartState { process: process::id(), pause, files: reader.as_raw_fd() };

    let mut words = env::args_os();
    let mut command = Command::new(system::running_program()?);
    command.arg0(words.next().unwrap_or_default()).args(words);
    command.env(VARIABLE, serde_json::to_string(&state)?);
    held_signals().thread_block()?;
    Err(command.exec())
}

/// The signals that wait until the new process has its handlers. Until then, they would kill it, or
/// get lost if it is the first process of a container.
fn held_signals() -> SigSet {
    STOPS.into_iter().chain([Signal::SIGHUP]).collect()
}
