//! Crashes the database of a service between its commands and their commit, and delays its exports.

use paxos_actors::internal::Database;
use paxos_core::StateMachine;
use paxos_core::internal::Replica;

use super::script::{Action, Script};
use crate::driver::empty_replica;
use crate::finding::{Finding, FindingKind};
use crate::{panics, values};

const ADVICE: &str = "Keep all changes in one transaction, and end it only in `commit`, together \
                      with the mark. Read what the service caches from the database in `open`.";

const VIEW_ADVICE: &str = "`view` must begin a read transaction that does not block commits. Some \
                           databases begin it only with its first read.";

/// Runs each part of a script twice: up to a crash, and then from the commit before it. A service
/// in memory passes at once.
pub(super) fn check_crashes<S: StateMachine>(script: &Script) -> Result<(), Finding> {
    let mut done = 0;
    let checked = panics::catch(|| {
        let mut replica = empty_replica::<S>(S::VERSION);
        if Database::of(&mut replica).is_none() {
            return Ok(());
        }
        for actions in script.actions.split_inclusive(|action| matches!(action, Action::Snapshot)) {
            done += actions.len();
            let committed = state_of(&replica);
            let mut crashed = replica;
            replica = values::restored(&crashed)?;
            check_view(values::restored(&crashed)?, actions)?;
            apply_all(&mut crashed, actions)?;
            Database::of(&mut crashed).map_or(Ok(()), Database::crash).map_err(finding)?;
            if state_of(&crashed) != committed {
                return Err(finding("the state differs from that of the last commit"));
            }
            apply_all(&mut replica, actions)?;
        }
        Ok(())
    });
    checked.map_err(|finding| Finding { steps: script.describe::<S>(done), ..finding })
}

/// A node exports a view while it applies and commits further commands.
fn check_view<S: StateMachine>(mut replica: Replica<S>, actions: &[Action]) -> Result<(), Finding> {
    let failed = |why: &dyn std::fmt::Display| {
        Finding::new(FindingKind::Commit, format!("After later commands, {why}.\n{VIEW_ADVICE}"))
    };
    let Some(database) = Database::of(&mut replica) else { return Ok(()) };
    let export = |database: &mut Database| database.delayed_export(S::VERSION);
    let at_once = export(database).and_then(|export| export()).map_err(|error| failed(&error))?;
    let delayed = export(database).map_err(|error| failed(&error))?;
    apply_all(&mut replica, actions)?;
    Database::of(&mut replica).map(export).transpose().map_err(|error| failed(&error))?;
    if delayed().map_err(|error| failed(&error))? == at_once {
        Ok(())
    } else {
        Err(failed(&"a view has other data than before"))
    }
}

/// The snapshot of a database outside of a node is a commit and its export.
fn state_of<S: StateMachine>(replica: &Replica<S>) -> impl PartialEq + use<S> {
    (replica.machine().next_deadline(), replica.machine().snapshot(S::VERSION))
}

fn apply_all<S: StateMachine>(replica: &mut Replica<S>, actions: &[Action]) -> Result<(), Finding> {
    for action in actions {
        if let Action::Apply(value) = action {
            let applied = replica.apply(replica.next(), value);
            applied.map_err(|error| values::unreadable("A command", error))?;
        }
    }
    Ok(())
}

fn finding(why: impl std::fmt::Display) -> Finding {
    Finding::new(FindingKind::Commit, format!("After a crash, {why}.\n{ADVICE}"))
}
