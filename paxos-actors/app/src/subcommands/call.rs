//! `command` and `query`: call a method of an actor, or any service with its types as JSON.

use std::io::{self, Read as _};

use clap::Args;
use paxos_actors::http::{BODY_MAX, HttpError};
use paxos_actors::internal::{MethodCall, parse_json, result_json, with_field};
use paxos_core::internal::{
    ActorMethod, ActorTable, MethodKind, fingerprint_of, is_error, to_json, without_bom,
};
use paxos_core::{IdempotencyKey, StateMachine};
use paxos_net::internal::execute_keyed;
use paxos_net::{ClientError, ReadSource};
use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::cli::escape::escape_json;
use crate::cli::exit::{Exit, Fault};
use crate::cli::options::Common;
use crate::cli::output::{Output, json};
use crate::cli::read_option::ReadOption;
use crate::subcommands::methods::{SelectedMethod, unknown_method};

/// The arguments of `command`.
#[derive(Args, Debug)]
pub(crate) struct RunCommand {
    /// The command as JSON, or - to read it from stdin
    #[arg(allow_negative_numbers = true, required = true)]
    json: Option<String>,

    #[command(flatten)]
    method: SelectedMethod,

    /// Run the command once, even if it is repeated with this key; `keys show` says for how long
    #[arg(long, value_name = "KEY")]
    idempotency_key: Option<String>,

    #[command(flatten)]
    common: Common,
}

/// The arguments of `query`.
#[derive(Args, Debug)]
pub(crate) struct RunQuery {
    /// The query as JSON, or - to read it from stdin
    #[arg(allow_negative_numbers = true, default_value = "null")]
    json: String,

    #[command(flatten)]
    method: SelectedMethod,

    #[command(flatten)]
    read: ReadOption,

    #[command(flatten)]
    common: Common,
}

#[derive(Serialize)]
struct Replied<R> {
    reply: R,
}

#[derive(Serialize)]
struct Answered<A> {
    answer: A,
}

/// What the command line says about a call.
enum CallInput {
    Method(&'static ActorMethod, MethodCall),
    /// The whole command or query.
    Json(String),
}

impl RunCommand {
    /// `is_failure` names the replies that report a failure although they are no `Err`.
    pub(crate) fn run<S: StateMachine>(
        &self,
        is_failure: impl Fn(&S::Reply) -> bool,
        output: &Output,
    ) -> anyhow::Result<Exit> {
        let word = self.json.as_deref().unwrap_or_default();
        let input = CallInput::read(S::ACTOR, MethodKind::Command, &self.method, word)?;
        let method = input.method();
        let fingerprint = match (&self.idempotency_key, &input) {
            (Some(_), CallInput::Json(text)) => normalized(text).ok(),
            _ => None,
        };
        let command: S::Command = input.decode("command")?;
        let reply = self.common.with_client(async |client| match &self.idempotency_key {
            None => client.execute_as::<S>(&command).await.map_err(advise_key),
            Some(key) => {
                let fingerprint = fingerprint.map_or_else(|| fingerprint_of(&command), Ok)?;
                let key = IdempotencyKey::new(key, &fingerprint);
                Ok(execute_keyed::<S>(client, key, &command).await.map_err(advise_repeat)?.0)
            }
        })?;
        if let Some((actor, method)) = S::ACTOR.zip(method) {
            return print_result(result_json(actor, method, &reply), None, output);
        }
        let text = text_of(&reply, "the command ran, but its reply")?;
        let has_failed = is_error::<S, _>(&reply) || is_failure(&reply);
        output.result(text, &Replied { reply })?;
        Ok(if has_failed { Exit::CheckFailed } else { Exit::Done })
    }
}

impl RunQuery {
    pub(crate) fn run<S: StateMachine>(&self, output: &Output) -> anyhow::Result<Exit> {
        let input = CallInput::read(S::ACTOR, MethodKind::Query, &self.method, &self.json)?;
        let method = input.method();
        let query: S::Query = input.decode("query")?;
        let read = self.common.with_client(async |client| {
            Ok(client.query_as::<S>(&query, self.read.apply_to(client)?).await?)
        })?;
        if let Some((actor, method)) = S::ACTOR.zip(method) {
            return print_result(
                result_json(actor, method, &read.answer),
                Some(read.source),
                output,
            );
        }
        let text = text_of(&read.answer, "the answer")?;
        let has_failed = is_error::<S, _>(&read.answer);
        output.answer(&text, &Answered { answer: read.answer }, read.source)?;
        Ok(if has_failed { Exit::CheckFailed } else { Exit::Done })
    }
}

impl CallInput {
    /// `word` is the first word, unless that has selected a method.
    fn read(
        actor: Option<&ActorTable>,
        kind: MethodKind,
        selected: &SelectedMethod,
        word: &str,
    ) -> Result<Self, Fault> {
        if let Some(actor) = actor {
            if let Some((method, call)) = selected.call(actor, kind, read)? {
                return Ok(CallInput::Method(method, call));
            }
            if word != "-" && !word.trim_start().starts_with(['{', '"']) {
                return Err(unknown_method(actor, kind, word));
            }
            selected.refuse_further_words()?;
        }
        read(word).map(CallInput::Json)
    }

    fn method(&self) -> Option<&'static ActorMethod> {
        match self {
            CallInput::Method(method, _) => Some(method),
            CallInput::Json(_) => None,
        }
    }

    fn decode<T: DeserializeOwned>(self, what: &str) -> Result<T, Fault> {
        match self {
            CallInput::Method(_, call) => {
                call.decode().map_err(|error| Fault::usage(error.to_string()))
            }
            CallInput::Json(text) => decode(&text, what),
        }
    }
}

/// Prints the result of a method. With `-o json`, it has the form that it has over HTTP.
fn print_result(
    result: Result<String, HttpError>,
    source: Option<ReadSource>,
    output: &Output,
) -> anyhow::Result<Exit> {
    if let Some(source) = source {
        output.mention(source);
    }
    let error = match result {
        Ok(result) => {
            output.json_result(&result, &with_field(json(&source)?, "result", &result))?;
            return Ok(Exit::Done);
        }
        Err(error) => error,
    };
    match error.json_of_refusal() {
        None => Err(Fault::new(Exit::Internal, error.to_string()).into()),
        Some(_) if output.is_text() => {
            Err(Fault::new(Exit::CheckFailed, format!("refused: {error}")).into())
        }
        Some(object) => {
            output.json_result("", &object)?;
            Ok(Exit::CheckFailed)
        }
    }
}

/// The client advises a repeat with the request id, which `command` does not take.
fn advise_key(error: ClientError) -> anyhow::Error {
    let ClientError::Unknown { why, .. } = &error else { return error.into() };
    let text = format!(
        "outcome unknown ({why}): the command may have run or may yet run, so a repeat may run it \
         twice. A repeat is safe only if the first call has had the same --idempotency-key"
    );
    Fault::new(Exit::of_code(error.exit_code()), text).into()
}

/// A call that has not reached the table of keys cannot tell what an earlier one has done. Its exit
/// code still names the cause.
fn advise_repeat(error: ClientError) -> anyhow::Error {
    let exit = Exit::of_code(error.exit_code());
    if !error.certainly_not_applied()
        || !matches!(exit, Exit::NoQuorum | Exit::TryAgain | Exit::Disk)
    {
        return error.into();
    }
    let text = format!(
        "{error}; an earlier call with this --idempotency-key may have had an effect, so repeat it \
         with the same key"
    );
    Fault::new(exit, text).into()
}

/// The argument, or stdin for `-`.
fn read(argument: &str) -> Result<String, Fault> {
    if argument != "-" {
        return Ok(argument.to_owned());
    }
    let text = io::read_to_string(io::stdin().take(BODY_MAX as u64 + 1))
        .map_err(|error| Fault::usage(format!("cannot read stdin: {error}")))?;
    if text.len() > BODY_MAX {
        return Err(Fault::usage(format!("stdin has more than {BODY_MAX} bytes")));
    }
    Ok(without_bom(text.as_str()).to_owned())
}

/// An unknown field is an error: it may be a misspelt condition.
fn decode<T: DeserializeOwned>(text: &str, what: &str) -> Result<T, Fault> {
    parse_json(what, text).map_err(|error| {
        let is_json = serde_json::from_str::<IgnoredAny>(text).is_ok();
        let hint = if is_json { "" } else { r#"; write JSON, such as '"text"' or '{"a":1}'"# };
        Fault::usage(format!("{error}{hint}"))
    })
}

/// The same JSON, whatever its blanks and the order of its keys. The encoded command is not always
/// the same: it may contain a `HashSet`.
fn normalized(json: &str) -> serde_json::Result<Vec<u8>> {
    fingerprint_of(&json.parse::<serde_json::Value>()?)
}

fn text_of(value: &impl Serialize, what: &str) -> Result<String, Fault> {
    let json = to_json(value)
        .map_err(|error| Fault::new(Exit::Internal, format!("{what} has no JSON form: {error}")))?;
    Ok(escape_json(&json).into_owned())
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[derive(Debug, PartialEq, Deserialize)]
    struct Set {
        value: u64,
        if_value: Option<u64>,
    }

    #[test]
    fn json_is_obeyed_or_refused_by_name() {
        let set = |text| decode::<Set>(text, "command").map_err(|error| error.to_string());
        assert_eq!(set(" {\"value\":9}\r\n"), Ok(Set { value: 9, if_value: None }));
        assert_eq!(set(r#"{"value":"9"}"#), Ok(Set { value: 9, if_value: None }));
        for (text, reason) in [
            (r#"{"value":9,"ifValue":7}"#, "unknown field `ifValue`"),
            (r#"{"value":9}{"value":8}"#, "trailing characters"),
            ("{value:9}", "write JSON"),
            ("{}", "missing field `value`"),
        ] {
            assert!(set(text).unwrap_err().contains(reason), "{text}: {:?}", set(text));
        }
    }

    #[test]
    fn a_busy_cluster_does_not_deny_an_earlier_call_with_the_key() {
        let error = advise_repeat(ClientError::Busy);
        assert_eq!(Exit::of(&error), Exit::TryAgain);
        assert!(error.to_string().contains("may have had an effect"), "{error}");
        assert_eq!(advise_repeat(ClientError::Denied).to_string(), ClientError::Denied.to_string());
    }

    #[test]
    fn printed_json_has_the_same_value_and_no_control_character() {
        let value = "é\u{1b}\u{7f}\u{9b}\u{202e}";
        let text = text_of(&value, "it").unwrap();
        assert_eq!(text, r#""é\u001b\u007f\u009b\u202e""#);
        assert_eq!(serde_json::from_str::<String>(&text).unwrap(), value);
    }
}
