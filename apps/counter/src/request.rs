//! `--request-id`: repeats a command without applying it twice.

use std::fmt;
use std::str::FromStr;

use clap::Args;
use paxos_actors::ClientOf;
use paxos_actors::client::ClientError;
use paxos_actors::service::SessionId;
use paxos_app::exit::{Exit, Fault};
use paxos_app::options::Common;

use counter::{CounterCommand, CounterError, CounterService};

/// The name of the option, for error messages.
const OPTION: &str = "--request-id";

/// The option that repeats an earlier request.
#[derive(Args, Clone, Copy, Debug)]
pub struct RequestOption {
    /// Repeat the request with this id, which an error with an unknown outcome reports. The command
    /// takes effect at most once
    #[arg(long, value_name = "SESSION:SEQ")]
    pub request_id: Option<RequestId>,
}

/// Identifies a request. Two requests with the same id take effect once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestId {
    session: SessionId,
    sequence: u64,
}

impl FromStr for RequestId {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let number = |part: &str| part.parse::<u64>().ok().filter(|number| *number > 0);
        let parts = text.split_once(':').map(|(one, two)| (number(one), number(two)));
        match parts {
            Some((Some(session), Some(sequence))) => {
                Ok(RequestId { session: SessionId(session), sequence })
            }
            _ => Err("a request id is SESSION:SEQ, two positive numbers such as 7:1".to_owned()),
        }
    }
}

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.session, self.sequence)
    }
}

impl RequestOption {
    /// Executes a command with the given request id, or with a new one.
    ///
    /// # Errors
    /// Client errors. If the outcome is unknown, the error contains the command line to repeat.
    pub fn execute(
        &self,
        common: &Common,
        command: &CounterCommand,
    ) -> anyhow::Result<Result<u64, CounterError>> {
        let execute = async |client: &ClientOf<CounterService>| match self.request_id {
            None => Ok(client.execute(command).await?),
            Some(id) => Ok(client.execute_in(id.session, id.sequence, command).await?),
        };
        common.with_typed_client(execute).map_err(with_line_to_repeat)
    }
}

/// If the outcome is unknown, replaces the advice of the library by a command line.
fn with_line_to_repeat(error: anyhow::Error) -> anyhow::Error {
    let Some(ClientError::Unknown { session, sequence, why }) = error.downcast_ref() else {
        return error;
    };
    let arguments: Vec<_> = std::env::args().collect();
    let id = RequestId { session: *session, sequence: *sequence };
    let fault = anyhow::Error::from(unknown(why, id, &arguments));
    // The nodes may have named the cause, such as a stuck service.
    let names_cause = error.chain().count() > 1;
    if names_cause { fault.context(error.to_string()) } else { fault }
}

fn unknown(why: &str, id: RequestId, arguments: &[String]) -> Fault {
    let mut line: Vec<_> = arguments.iter().map(|argument| quoted(argument)).collect();
    if !arguments.iter().any(|argument| argument.starts_with(OPTION)) {
        line.push(format!("{OPTION} {id}"));
    }
    let words = format!(
        "outcome unknown ({why}): the command may have run or may yet run; request id {id}\n\
         to get the outcome without applying the command twice, run: {}",
        line.join(" ")
    );
    Fault::new(Exit::NoQuorum, words)
}

/// Quotes an argument for a shell, if necessary.
fn quoted(argument: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_./:=,@%+".contains(c);
    if !argument.is_empty() && argument.chars().all(plain) {
        argument.to_owned()
    } else {
        format!("'{}'", argument.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(session: u64, sequence: u64) -> RequestId {
        RequestId { session: SessionId(session), sequence }
    }

    #[test]
    fn request_ids_parse() {
        assert_eq!("7:12".parse(), Ok(id(7, 12)));
        assert_eq!(id(7, 12).to_string().parse(), Ok(id(7, 12)));
        for text in ["", "7", "7:", ":1", "0:1", "1:0", "a:1", "1:2:3", "-1:1", "7 :1"] {
            assert!(text.parse::<RequestId>().is_err(), "{text}");
        }
    }

    #[test]
    fn an_unknown_outcome_reports_the_command_line_to_repeat() {
        let message = |line: &[&str]| {
            let line: Vec<_> = line.iter().map(ToString::to_string).collect();
            unknown("connection lost", id(7, 1), &line).to_string()
        };
        let first = message(&["counter", "incr", "my hits", "--by", "2"]);
        assert!(first.ends_with("counter incr 'my hits' --by 2 --request-id 7:1"), "{first}");
        let again = message(&["counter", "incr", "--request-id", "7:1"]);
        assert!(again.ends_with("counter incr --request-id 7:1"), "{again}");
    }

    #[test]
    fn arguments_are_quoted_for_a_shell() {
        assert_eq!(quoted("d/c.toml"), "d/c.toml");
        assert_eq!(quoted("it's"), r"'it'\''s'");
        assert_eq!(quoted(""), "''");
    }
}
