//! A command with an idempotency key runs once within an hour, and each repeat gets its reply.

use std::collections::BTreeMap;
use std::time::Duration;

use paxos_core::service::batch::Commands;
use paxos_core::{Operation, Outcome, Time};

const HOUR: Duration = Duration::from_secs(3600);

/// Checks the commands with a key, in the order of the log.
#[derive(Debug, Default)]
pub struct Keys {
    /// For each client and key: when the command ran, and its outcome.
    runs: BTreeMap<(String, String), (Time, Outcome)>,
    repeats: u64,
}

impl Keys {
    /// The first node applies a batch. `time` comes from the [`Timeline`](super::time::Timeline).
    /// `replayed` has the indexes of the outcomes that the node marks as stored replies.
    ///
    /// # Errors
    /// A description of the violation.
    pub fn applied(
        &mut self,
        time: Time,
        batch: &[u8],
        outcomes: &[Outcome],
        replayed: &[usize],
    ) -> Result<(), String> {
        let Some(commands) = Commands::<&[u8]>::decode(batch) else { return Ok(()) };
        for (index, (entry, outcome)) in commands.entries.iter().zip(outcomes).enumerate() {
            let Operation::RunOnce { key, .. } = &entry.operation else { continue };
            let key = (commands.identities[entry.identity as usize].clone(), key.text().to_owned());
            let is_replayed = replayed.contains(&index);
            match self.runs.get(&key).filter(|(ran, _)| time.since(*ran) < HOUR) {
                Some((_, first)) if is_replayed && first == outcome => self.repeats += 1,
                Some((ran, _)) => {
                    return Err(format!("keys: {key:?} runs again after {:?}", time.since(*ran)));
                }
                None if is_replayed => return Err(format!("keys: the new {key:?} does not run")),
                None => drop(self.runs.insert(key, (time, outcome.clone()))),
            }
        }
        Ok(())
    }

    /// The number of keys.
    pub fn count(&self) -> u64 {
        self.runs.len() as u64
    }

    /// The number of repeats that got a stored reply.
    pub fn repeats(&self) -> u64 {
        self.repeats
    }
}
