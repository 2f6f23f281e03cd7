//! A command with an idempotency key runs at most once, however late a copy of it is chosen. Each
//! other copy gets its reply, or a rejection that admits that it may have run. A repeat is
//! rejected as another decision exactly if both its reads and its command differ.

use std::collections::BTreeMap;

use paxos_core::internal::{Commands, Operation, Outcome};
use paxos_core::{Rejection, SessionId};

/// Checks the commands with a key, in the order of the log. No client uses a key twice.
#[derive(Debug, Default)]
pub struct Keys {
    /// The attempt that has run, for each client and key.
    runs: BTreeMap<(String, String), KeyedAttempt>,
    /// A command in a session that is checked in the same way, and its outcome once it has run.
    in_session: Option<((SessionId, u64), Option<Outcome>)>,
    repeats: u64,
    refused_copies: u64,
}

#[derive(Debug)]
struct KeyedAttempt {
    /// The hash of the request and its reads.
    request: u64,
    command: Vec<u8>,
    outcome: Outcome,
}

impl Keys {
    /// Also checks the command with this request id, which no client history contains.
    pub fn follow(&mut self, session: SessionId, sequence: u64) {
        self.in_session = Some(((session, sequence), None));
    }

    /// The first node applies a batch. `replayed` has the indexes of the outcomes that the node
    /// marks as stored replies.
    ///
    /// # Errors
    /// A description of the violation.
    pub fn applied(
        &mut self,
        batch: &[u8],
        outcomes: &[Outcome],
        replayed: &[usize],
    ) -> Result<(), String> {
        let Some(commands) = Commands::<&[u8]>::decode(batch) else { return Ok(()) };
        for (index, (entry, outcome)) in commands.entries.iter().zip(outcomes).enumerate() {
            match &entry.operation {
                Operation::RunOnce { key, command } => {
                    let attempt = KeyedAttempt {
                        request: key.request(),
                        command: command.to_vec(),
                        outcome: outcome.clone(),
                    };
                    let identity = commands.identities[entry.identity as usize].clone();
                    let key = (identity, key.text().to_owned());
                    self.with_key(key, attempt, replayed.contains(&index))?;
                }
                Operation::Run { session, sequence, .. } => {
                    self.with_request_id((*session, *sequence), outcome)?;
                }
                Operation::Open | Operation::Close { .. } => {}
            }
        }
        Ok(())
    }

    /// Whether the command with this key has run.
    pub fn has_run(&self, identity: &str, key: &str) -> bool {
        self.runs.contains_key(&(identity.to_owned(), key.to_owned()))
    }

    /// The number of keys.
    pub fn count(&self) -> u64 {
        self.runs.len() as u64
    }

    /// The number of repeats that got a stored reply.
    pub fn repeats(&self) -> u64 {
        self.repeats
    }

    /// The number of copies that were refused, because their key or session had expired.
    pub fn refused_copies(&self) -> u64 {
        self.refused_copies
    }

    fn with_key(
        &mut self,
        key: (String, String),
        attempt: KeyedAttempt,
        is_replayed: bool,
    ) -> Result<(), String> {
        let first = self.runs.get(&key);
        let differs = first.is_some_and(|first| {
            first.request != attempt.request && first.command != attempt.command
        });
        match (first, &attempt.outcome) {
            (_, Outcome::Rejected(Rejection::RepeatDiffers)) if differs => {}
            (_, Outcome::Replied(_)) if differs => {
                return Err(format!("keys: another decision under {key:?} gets a reply"));
            }
            (Some(first), outcome) if is_replayed && first.outcome == *outcome => self.repeats += 1,
            (Some(_), Outcome::Rejected(why)) => return self.refused(why),
            (Some(_), _) => return Err(format!("keys: {key:?} runs again")),
            (None, Outcome::Rejected(_)) => {}
            (None, _) if is_replayed => return Err(format!("keys: the new {key:?} does not run")),
            (None, _) => drop(self.runs.insert(key, attempt)),
        }
        Ok(())
    }

    fn with_request_id(&mut self, id: (SessionId, u64), outcome: &Outcome) -> Result<(), String> {
        let Some((_, first)) = self.in_session.as_mut().filter(|(followed, _)| *followed == id)
        else {
            return Ok(());
        };
        match (&*first, outcome) {
            (Some(_), Outcome::Rejected(why)) => return self.refused(why),
            (Some(first), _) if first != outcome => return Err(format!("keys: {id:?} runs again")),
            (None, Outcome::Replied(_)) => *first = Some(outcome.clone()),
            _ => {}
        }
        Ok(())
    }

    fn refused(&mut self, why: &Rejection) -> Result<(), String> {
        self.refused_copies += 1;
        if why.may_have_run() {
            Ok(())
        } else {
            Err(format!("keys: a command that has run is rejected with {why:?}"))
        }
    }
}
