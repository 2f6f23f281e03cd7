//! The signals that `lock run` catches for its command.

use std::io;
use std::process::{Command, Stdio};

use lock_job::further_signals;
use paxos_app::exit::Signals;
use rustix::process::{Pid, Signal, kill_process};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc::{Receiver, Sender, channel};

/// Signals with which a terminal or a supervisor ends a job.
pub const ENDING_SIGNALS: [Signal; 4] = [Signal::INT, Signal::TERM, Signal::HUP, Signal::QUIT];

/// Signals with which a watchdog ends one process.
const WATCHDOG_SIGNALS: [Signal; 2] = [Signal::ALARM, Signal::ABORT];

/// Signals with which a terminal suspends a job.
const SUSPENDING_SIGNALS: [Signal; 3] = [Signal::TSTP, Signal::TTIN, Signal::TTOU];

/// Signals whose meaning a server defines, such as "reopen the logs".
const SERVER_SIGNALS: [Signal; 6] =
    [Signal::USR1, Signal::USR2, Signal::WINCH, Signal::IO, Signal::PROF, Signal::VTALARM];

/// Receives the signals that end or suspend a job. From now on, those of a server have no effect on
/// this process: a standby must survive a rotation of the logs.
///
/// # Errors
/// The error of the operating system.
pub fn catch_signals() -> io::Result<Receiver<Signal>> {
    // The handlers outlive the receiver.
    drop(catch_server_signals());
    let (sender, signals) = channel(1);
    for caught in ENDING_SIGNALS.into_iter().chain(WATCHDOG_SIGNALS).chain(SUSPENDING_SIGNALS) {
        catch(caught.as_raw(), caught, sender.clone())?;
    }
    Ok(signals)
}

/// Receives the numbers of the signals that each server defines for itself.
pub fn catch_server_signals() -> Receiver<i32> {
    let (sender, signals) = channel(1);
    for number in SERVER_SIGNALS.map(Signal::as_raw).into_iter().chain(further_signals()) {
        // An emulator or a debugger may reserve a real-time signal.
        catch(number, number, sender.clone()).ok();
    }
    signals
}

/// Sends the signal with this number to one process, unless that has ended or is protected.
pub fn send(process: Pid, number: i32) {
    if let Some(signal) = Signal::from_named_raw(number) {
        kill_process(process, signal).ok();
    } else {
        // Neither rustix nor nix sends a real-time signal without unsafe code. The job reaps this
        // shell with the orphans.
        let line = format!("kill -{number} {}", process.as_raw_nonzero());
        Command::new("/bin/sh").args(["-c", &line]).env_clear().stderr(Stdio::null()).spawn().ok();
    }
}

/// The exit code with which a shell reports that this signal has ended a command.
pub fn exit_code(signal: Signal) -> u8 {
    128 + signal.as_raw() as u8
}

/// Sends `value` for each signal with this number. A signal that was ignored when this process
/// started stays ignored, as `nohup` expects.
fn catch<T: Copy + Send + 'static>(number: i32, value: T, sender: Sender<T>) -> io::Result<()> {
    let kind = SignalKind::from_raw(number);
    if !Signals::is_ignored(kind) {
        let mut received = signal(kind)?;
        tokio::spawn(async move {
            while received.recv().await.is_some() && sender.send(value).await.is_ok() {}
        });
    }
    Ok(())
}
