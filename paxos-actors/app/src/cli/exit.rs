//! Exit codes, based on sysexits.h, and the mapping from errors to them.

use std::io;
use std::process::ExitCode;
use std::sync::Arc;

use paxos_actors::config::{ClusterFileError, StartError};
use paxos_actors::node::bootstrap::InitError;
use paxos_actors::node::{AdminError, Failure};
use paxos_core::internal::MembershipError;
use paxos_net::{CertsError, ClientError, CredentialsError, VariableError, WatchError};
use thiserror::Error;

/// How a process ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Exit {
    /// The command succeeded.
    Done = 0,
    /// A comparison or check failed, or the service refused the request.
    CheckFailed = 1,
    /// The command line is wrong, or names something that does not exist.
    Usage = 64,
    /// No quorum of the nodes could be reached.
    NoQuorum = 69,
    /// A fault in the service or the framework, or a reply that is too large.
    Internal = 70,
    /// A disk on this machine failed or is full.
    Disk = 74,
    /// The cluster was busy, or the command timed out.
    TryAgain = 75,
    /// A lock was lost while the command ran.
    LockLost = 76,
    /// The certificate was rejected, or access was denied.
    Certificate = 77,
    /// The configuration is wrong.
    Configuration = 78,
    /// Stopped by SIGINT.
    Interrupted = 130,
    /// The reader of stdout closed the pipe.
    ClosedPipe = 141,
    /// Stopped by SIGTERM.
    Terminated = 143,
}

/// All exit codes in ascending order, with their descriptions.
const EXITS: [(Exit, &str); 13] = [
    (Exit::Done, "success"),
    (Exit::CheckFailed, "a comparison or check failed, or the service refused the request"),
    (Exit::Usage, "usage error: see --help"),
    (Exit::NoQuorum, "no quorum, or the outcome is unknown: the message says which"),
    (Exit::Internal, "a fault in the service or the framework, or a reply that is too large"),
    (Exit::Disk, "local disk error: free some space, or check the disk"),
    (Exit::TryAgain, "busy or timed out: try again"),
    (Exit::LockLost, "a lock was lost while the command ran"),
    (Exit::Certificate, "certificate rejected, or access denied: the message says which"),
    (Exit::Configuration, "configuration error: the message names the file or option"),
    (Exit::Interrupted, "stopped by SIGINT"),
    (Exit::ClosedPipe, "the reader of the output closed the pipe"),
    (Exit::Terminated, "stopped by SIGTERM"),
];

impl Exit {
    /// The exit code of the process.
    pub fn code(self) -> u8 {
        self as u8
    }

    /// The variant with this code. An unknown code is an internal error.
    pub(crate) fn of_code(code: u8) -> Exit {
        let known = EXITS.iter().find(|(exit, _)| exit.code() == code);
        known.map_or(Exit::Internal, |(exit, _)| *exit)
    }

    /// The exit code for an error. The first cause in its chain with a known mapping decides.
    pub fn of(error: &anyhow::Error) -> Exit {
        error.chain().find_map(exit_of_cause).unwrap_or(Exit::Internal)
    }

    /// A table of all exit codes for `--help`.
    pub fn table() -> String {
        let lines = EXITS.iter().map(|(exit, text)| format!("\n  {:>3}  {text}", exit.code()));
        format!("Exit codes:{}", lines.collect::<String>())
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> ExitCode {
        ExitCode::from(exit.code())
    }
}

/// An error message with its exit code.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{message}")]
pub struct Fault {
    exit: Exit,
    message: String,
}

impl Fault {
    /// An error with this exit code and message.
    pub fn new(exit: Exit, message: impl Into<String>) -> Fault {
        Fault { exit, message: message.into() }
    }

    /// A usage error: exit code 64.
    pub fn usage(message: impl Into<String>) -> Fault {
        Fault::new(Exit::Usage, message)
    }
}

impl From<AdminError> for Fault {
    fn from(error: AdminError) -> Self {
        Fault::new(Exit::of_code(error.exit_code()), error.to_string())
    }
}

/// Unwraps the error of a call, which programs look for with `downcast_ref`.
pub(crate) fn of_call(error: anyhow::Error) -> anyhow::Error {
    match error.downcast_ref().filter(|_| error.chain().count() == 1) {
        Some(AdminError::Call(cause)) => cause.clone().into(),
        Some(AdminError::Advised { advice, cause, .. }) => {
            anyhow::Error::new(cause.clone()).context(advice.clone())
        }
        _ => error,
    }
}

fn exit_of_cause(cause: &(dyn std::error::Error + 'static)) -> Option<Exit> {
    if let Some(fault) = cause.downcast_ref::<Fault>() {
        return Some(fault.exit);
    }
    if cause.is::<MembershipError>() {
        return Some(Exit::Usage);
    }
    let code = cause.downcast_ref().map(ClientError::exit_code);
    let code = code.or_else(|| cause.downcast_ref().map(WatchError::exit_code));
    let code = code.or_else(|| cause.downcast_ref().map(StartError::exit_code));
    let code = code.or_else(|| cause.downcast_ref().map(AdminError::exit_code));
    let code = code.or_else(|| cause.downcast_ref().map(InitError::exit_code));
    let code =
        code.or_else(|| cause.downcast_ref().map(|failure: &Arc<Failure>| failure.exit_code()));
    if let Some(code) = code.or_else(|| cause.downcast_ref().map(Failure::exit_code)) {
        return Some(Exit::of_code(code));
    }
    if cause.is::<ClusterFileError>()
        || cause.is::<CredentialsError>()
        || cause.is::<CertsError>()
        || cause.is::<VariableError>()
    {
        return Some(Exit::Configuration);
    }
    // Network errors arrive as one of the types above, so this one comes from a file or a pipe.
    cause.downcast_ref::<io::Error>().map(|error| match error.kind() {
        io::ErrorKind::BrokenPipe => Exit::ClosedPipe,
        _ => Exit::Disk,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use anyhow::Context;
    use paxos_core::{Rejection, SessionId};
    use paxos_net::internal::Unavailable;
    use paxos_net::protocol::Refused;

    fn exit_of(error: ClientError) -> Exit {
        Exit::of(&anyhow::Error::from(error).context("while trying"))
    }

    fn unavailable(reached: u64) -> ClientError {
        ClientError::Unavailable(Unavailable { reached, total: 3, needed: 2 })
    }

    #[test]
    fn codes_match_sysexits_and_convert_back() {
        let codes: Vec<_> = EXITS.iter().map(|(exit, _)| exit.code()).collect();
        assert_eq!(codes, [0, 1, 64, 69, 70, 74, 75, 76, 77, 78, 130, 141, 143]);
        for (exit, _) in EXITS {
            assert_eq!(Exit::of_code(exit.code()), exit);
        }
        assert_eq!(Exit::of_code(42), Exit::Internal);
    }

    #[test]
    fn missing_quorum_and_timeout_have_different_codes() {
        assert_eq!(exit_of(unavailable(1)), Exit::NoQuorum);
        assert_eq!(exit_of(unavailable(2)), Exit::TryAgain);
        assert!(unavailable(1).to_string().contains("reached 1 of 3, need 2"));
        let unreachable = ClientError::Unreachable { total: 3, reasons: Default::default() };
        assert_eq!(exit_of(unreachable), Exit::NoQuorum);
    }

    #[test]
    fn client_errors_map_to_exit_codes() {
        let session = SessionId(7);
        let unknown = ClientError::Unknown { session, sequence: 1, why: "lost".into() };
        assert_eq!(exit_of(unknown), Exit::NoQuorum);
        assert_eq!(exit_of(ClientError::Busy), Exit::TryAgain);
        assert_eq!(Exit::of(&WatchError::from(unavailable(1)).into()), Exit::NoQuorum);
        assert_eq!(exit_of(ClientError::Certificate("foreign".into())), Exit::Certificate);
        assert_eq!(exit_of(ClientError::Configuration("bad".into())), Exit::Configuration);
        assert_eq!(exit_of(ClientError::TooLarge { size: 2, limit: 1 }), Exit::Usage);
        assert_eq!(exit_of(ClientError::Undecodable("what".into())), Exit::Internal);
        let identity = "client/ada".to_owned();
        let client = ClientError::from(Refused::NotAllowed { identity });
        assert_eq!(exit_of(client), Exit::Certificate);
        let reused = Rejection::SequenceReused { session, sequence: 1 };
        assert_eq!(exit_of(ClientError::Rejected(reused)), Exit::Usage);
    }

    #[test]
    fn file_errors_and_faults_map_to_exit_codes() {
        let wrong = paxos_actors::config::ClusterFile::parse("nonsense", "cluster.toml");
        let error = anyhow::Error::from(wrong.unwrap_err());
        assert_eq!(Exit::of(&error), Exit::Configuration);
        assert!(error.to_string().starts_with("cluster.toml:1: "), "{error}");
        assert_eq!(Exit::of(&Fault::usage("no").into()), Exit::Usage);
        let full = Err::<(), _>(io::Error::other("full")).context("writing").unwrap_err();
        assert_eq!(Exit::of(&full), Exit::Disk);
        let closed = anyhow::Error::from(io::Error::from(io::ErrorKind::BrokenPipe));
        assert_eq!(Exit::of(&closed), Exit::ClosedPipe);
        assert_eq!(Exit::of(&anyhow::anyhow!("what?")), Exit::Internal);
    }
}
