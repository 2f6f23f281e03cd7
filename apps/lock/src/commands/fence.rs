//! `fence`: checks whether a fencing token is current.

use clap::{Args, Subcommand};
use paxos_actors::client::ReadLevel;
use paxos_app::exit::Exit;
use paxos_app::options::Common;
use paxos_app::output::Output;
use serde::Serialize;

use lock::{LockClient, Token};

use crate::commands::shared::{parse_name, with_locks};

const EXAMPLES: &str = "\
Examples:
  lock fence check nightly 33
  lock fence check nightly 33 -o json
  lock fence check \"$PAXOS_LOCK_NAME\" \"$PAXOS_LOCK_TOKEN\" || exit";

/// Check a fencing token
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct Fence {
    #[command(subcommand)]
    action: FenceAction,
}

#[derive(Debug, Subcommand)]
enum FenceAction {
    /// Check whether a fencing token is current: exit code 0 if it is, 1 if not
    ///
    /// Sessions that share a lock have the same token. The answer can be out of date when it is
    /// printed. A resource that must never accept a stale writer has to store the highest token
    /// that it has seen, and reject lower ones.
    #[command(after_help = EXAMPLES)]
    Check {
        /// Name of the lock
        #[arg(value_parser = parse_name)]
        name: String,

        /// The fencing token
        token: Token,

        #[command(flatten)]
        common: Common,
    },
}

#[derive(Serialize)]
struct Checked<'a> {
    name: &'a str,
    token: Token,
    current: bool,
    last: Token,
}

impl Fence {
    /// Checks the token and prints the result.
    ///
    /// # Errors
    /// If the cluster does not answer.
    pub fn run(&self, output: &Output) -> anyhow::Result<Exit> {
        let FenceAction::Check { name, token, common } = &self.action;
        let show = async |locks: &LockClient| Ok(locks.show(name, ReadLevel::Linearizable).await?);
        let lock = with_locks(common, show)?.answer;
        let token = *token;
        let last = lock.last;
        let held = lock.mode.map(|_| last);
        let current = held == Some(token);
        let checked = Checked { name, token, current, last };
        output.result(describe(name, token, last, held), &checked)?;
        Ok(if current { Exit::Done } else { Exit::CheckFailed })
    }
}

/// Describes a token. The service can remove a lock that is free, and its last token with it.
fn describe(name: &str, token: Token, last: Token, held: Option<Token>) -> String {
    match held {
        Some(held) if held == token => format!("{token} is current"),
        None if last == Token(0) => {
            format!("{token} is not current: {name} is free, and its last token is unknown")
        }
        _ if token > last => format!("{token} was never granted: the last token is {last}"),
        Some(held) => format!("{token} is stale: {name} is held with token {held}"),
        None => format!("{token} is stale: {name} is free"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_state_of_a_token_has_its_own_description() {
        let describe = |token, last, held: Option<u64>| {
            describe("x", Token(token), Token(last), held.map(Token))
        };
        assert_eq!(describe(7, 7, Some(7)), "7 is current");
        assert_eq!(describe(8, 7, Some(7)), "8 was never granted: the last token is 7");
        assert_eq!(describe(8, 7, None), "8 was never granted: the last token is 7");
        assert_eq!(describe(6, 7, Some(7)), "6 is stale: x is held with token 7");
        assert_eq!(describe(7, 7, None), "7 is stale: x is free");
        let unknown = "7 is not current: x is free, and its last token is unknown";
        assert_eq!(describe(7, 0, None), unknown);
    }
}
