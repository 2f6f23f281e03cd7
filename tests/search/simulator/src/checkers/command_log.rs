//! Exact check that a history is linearizable in the order of the log. A model of the service
//! judges the replies in the log, and supplies the answer to a read after each command.

use std::collections::BTreeMap;

/// A completed operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Call {
    /// The time of the call on one monotonic clock.
    pub invoked: u64,
    /// The time of the answer.
    pub answered: u64,
    /// A command that no other call has; `None` for a read.
    pub command: Option<u64>,
    /// The reply or the answer.
    pub result: u64,
}

/// The executed commands, in the order of the log.
#[derive(Debug, Default)]
pub struct CommandLog {
    /// The place of each command, from 1, and its reply.
    commands: BTreeMap<u64, (usize, u64)>,
    /// The answer to a read after each command. It is 0 before the first one.
    answers: Vec<u64>,
}

impl CommandLog {
    /// The next slot has a command with this reply. Returns whether the command is new.
    ///
    /// # Errors
    /// If a repeated command gets another reply.
    pub fn add(&mut self, command: u64, reply: u64) -> Result<bool, String> {
        match self.commands.get(&command) {
            Some((_, first)) if *first == reply => Ok(false),
            Some((_, first)) => Err(format!("history: {command:x} returns {first}, then {reply}")),
            None => {
                self.answers.push(0);
                self.commands.insert(command, (self.answers.len(), reply));
                Ok(true)
            }
        }
    }

    /// Sets the answer to a read after the last new command.
    pub fn set_answer(&mut self, answer: u64) {
        self.answers.last_mut().into_iter().for_each(|last| *last = answer);
    }

    /// Checks the calls of all clients. Each read takes the earliest place that explains it, which
    /// is best for all later calls.
    ///
    /// # Errors
    /// A description of the first contradiction.
    pub fn check(&self, calls: &[Call]) -> Result<(), String> {
        let mut calls = calls.to_vec();
        calls.sort_by_key(|call| call.answered);
        // The highest place that the first calls have seen, by their number.
        let mut seen = vec![0];
        for call in &calls {
            let known = seen[calls.partition_point(|other| other.answered < call.invoked)];
            let place = match call.command {
                Some(command) => (self.commands.get(&command))
                    .filter(|(place, reply)| *place > known && *reply == call.result)
                    .map(|(place, _)| *place),
                None => {
                    (known..=self.answers.len()).find(|length| self.answer(*length) == call.result)
                }
            };
            let place = place
                .ok_or_else(|| format!("history: no place after command {known} has {call:?}"))?;
            seen.push(place.max(seen[seen.len() - 1]));
        }
        Ok(())
    }

    fn answer(&self, place: usize) -> u64 {
        place.checked_sub(1).map_or(0, |index| self.answers[index])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks calls against a log in which the commands 1 and 2 return and store 10 and 20.
    fn check(calls: &[(u64, u64, Option<u64>, u64)]) -> Result<(), String> {
        let mut log = CommandLog::default();
        for command in [1, 2] {
            assert_eq!(log.add(command, 10 * command), Ok(true));
            log.set_answer(10 * command);
        }
        assert!(log.add(1, 10) == Ok(false) && log.add(1, 11).is_err());
        let call =
            |&(invoked, answered, command, result): &_| Call { invoked, answered, command, result };
        log.check(&calls.iter().map(call).collect::<Vec<_>>())
    }

    #[test]
    fn only_the_order_and_the_replies_of_the_log_pass() {
        assert!(check(&[(0, 9, Some(1), 10), (1, 5, Some(2), 20), (2, 3, None, 0)]).is_ok());
        assert!(check(&[(0, 1, Some(2), 20), (2, 3, Some(1), 10)]).is_err(), "reordered");
        assert!(check(&[(0, 1, Some(1), 20)]).is_err(), "another reply");
        assert!(check(&[(0, 1, Some(3), 30)]).is_err(), "a lost command");
        assert!(check(&[(0, 1, Some(2), 20), (2, 3, None, 10)]).is_err(), "a stale read");
        assert!(check(&[(0, 1, None, 20), (2, 3, None, 10)]).is_err(), "a read goes back");
        assert!(check(&[(0, 1, None, 10), (2, 3, Some(1), 10)]).is_err(), "a read of the future");
    }
}
