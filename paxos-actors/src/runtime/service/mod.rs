//! A service without its types, so that the actors are compiled once and not for each service.

mod timed;

use bytes::Bytes;
use paxos_core::{
    Applied, Configurations, FrameworkVersion, LocalMessage, Rejection, Replica, RestoreError,
    Restored, Slot, StateMachine, Undecodable, Value,
};

use self::timed::Timed;
use crate::config::start_error::StartError;

/// The replica of any service.
pub(crate) type BoxedReplica = Box<dyn AnyReplica>;

type Restoration = Result<BoxedReplica, RestoreError>;

/// The name of a service, and the functions of its [`Replica`] that need no instance.
#[derive(Clone, Copy)]
pub(crate) struct AnyService {
    pub(crate) name: &'static str,
    pub(crate) version: u32,
    pub(crate) check_command: fn(&[u8], u32) -> Result<(), Rejection>,
    pub(crate) from_snapshot: fn(Option<&[u8]>, Configurations) -> Restoration,
    pub(crate) restore_verified: fn(&[u8]) -> Restoration,
}

impl AnyService {
    pub(crate) fn of<S: StateMachine>() -> Self {
        AnyService {
            name: S::NAME,
            version: S::VERSION,
            check_command: Replica::<Timed<S>>::check_command,
            from_snapshot: |snapshot, genesis| {
                Ok(Box::new(Replica::<Timed<S>>::from_snapshot(snapshot, genesis)?))
            },
            restore_verified: |bytes| Ok(Box::new(Replica::<Timed<S>>::restore_verified(bytes)?)),
        }
    }

    /// Checks that this program can run the service of a cluster.
    pub(crate) fn check_runs(&self, name: &str, version: u32) -> Result<(), StartError> {
        if name != self.name {
            return Err(StartError::OtherService { runs: name.to_owned(), program: self.name });
        }
        if version > self.version {
            return Err(StartError::OldProgram { runs: version, supports: self.version });
        }
        Ok(())
    }
}

/// The methods of [`Replica`] that a node calls.
pub(crate) trait AnyReplica: Send {
    fn next(&self) -> Slot;
    fn sessions(&self) -> usize;
    fn configurations(&self) -> &Configurations;
    fn framework_version(&self) -> FrameworkVersion;
    fn restored(&self) -> Restored;
    fn report_deadline(&mut self) -> Option<LocalMessage>;
    fn apply(&mut self, slot: Slot, value: &Value) -> Result<Applied, Undecodable>;
    fn apply_missing(&mut self, values: &[(Slot, Value)]) -> Result<(), RestoreError>;
    fn query(&self, query: &[u8]) -> Result<Bytes, Rejection>;
    fn verify_encoding(&self) -> Result<(), RestoreError>;
    fn snapshot(&self) -> Bytes;
    fn into_snapshot(self: Box<Self>) -> Bytes;
}

impl<S: StateMachine> AnyReplica for Replica<S> {
    fn next(&self) -> Slot {
        Replica::next(self)
    }

    fn sessions(&self) -> usize {
        Replica::sessions(self)
    }

    fn configurations(&self) -> &Configurations {
        Replica::configurations(self)
    }

    fn framework_version(&self) -> FrameworkVersion {
        Replica::framework_version(self)
    }

    fn restored(&self) -> Restored {
        Replica::restored(self)
    }

    fn report_deadline(&mut self) -> Option<LocalMessage> {
        Replica::report_deadline(self)
    }

    fn apply(&mut self, slot: Slot, value: &Value) -> Result<Applied, Undecodable> {
        Replica::apply(self, slot, value)
    }

    fn apply_missing(&mut self, values: &[(Slot, Value)]) -> Result<(), RestoreError> {
        Replica::apply_missing(self, values)
    }

    fn query(&self, query: &[u8]) -> Result<Bytes, Rejection> {
        Replica::query(self, query)
    }

    fn verify_encoding(&self) -> Result<(), RestoreError> {
        Replica::verify_encoding(self)
    }

    fn snapshot(&self) -> Bytes {
        Replica::snapshot(self)
    }

    fn into_snapshot(self: Box<Self>) -> Bytes {
        Replica::into_snapshot(*self)
    }
}
