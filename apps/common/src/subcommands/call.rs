//! `command` and `query`: call any service with the JSON form of its types.

use std::io::{self, Read as _};

use clap::Args;
use paxos_actors::http::BODY_MAX;
use paxos_core::encoding::marks::printable;
use paxos_core::{IdempotencyKey, StateMachine};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::cli::exit::{Exit, Fault};
use crate::cli::options::{Common, ReadOption, print_read};
use crate::cli::output::Output;

/// The arguments of `command`.
#[derive(Args, Debug)]
pub(crate) struct RunCommand {
    /// The command as JSON, or - to read it from stdin
    #[arg(allow_negative_numbers = true)]
    json: String,

    /// Run the command once, even if it is repeated with this key within an hour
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

impl RunCommand {
    pub(crate) fn run<S: StateMachine>(&self, output: &Output) -> anyhow::Result<Exit> {
        let text = read(&self.json)?;
        let command: S::Command = decode(&text, "command")?;
        let reply = self.common.with_client(async |client| match &self.idempotency_key {
            None => Ok(client.execute_as::<S>(&command).await?),
            Some(key) => {
                let key = IdempotencyKey::new(key, normalized(&text)?.as_bytes());
                Ok(client.execute_once_as::<S>(key, &command).await?)
            }
        })?;
        let text = text_of(&reply, "the command ran, but its reply")?;
        output.result(text, &Replied { reply })?;
        Ok(Exit::Done)
    }
}

impl RunQuery {
    pub(crate) fn run<S: StateMachine>(&self, output: &Output) -> anyhow::Result<Exit> {
        let query: S::Query = decode(&read(&self.json)?, "query")?;
        let read = self.common.with_client(async |client| {
            Ok(client.query_as::<S>(&query, self.read.apply_to(client)?).await?)
        })?;
        let text = text_of(&read.answer, "the answer")?;
        print_read(output, &text, &Answered { answer: read.answer }, read.source)?;
        Ok(Exit::Done)
    }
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
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

/// An unknown field is an error: it may be a misspelt condition.
fn decode<T: DeserializeOwned>(text: &str, what: &str) -> Result<T, Fault> {
    let invalid =
        |why: String| Fault::usage(format!("the {what} is not valid: {}", printable(why)));
    let mut json = serde_json::Deserializer::from_str(text);
    let mut unknown = None;
    let value = serde_ignored::deserialize(&mut json, |path| unknown = Some(path.to_string()));
    let value = value.and_then(|value| json.end().map(|()| value)).map_err(|error| {
        let hint =
            if error.is_syntax() { r#"; write JSON, such as '"text"' or '{"a":1}'"# } else { "" };
        invalid(format!("{error}{hint}"))
    })?;
    unknown.map_or(Ok(value), |field| Err(invalid(format!("unknown field `{field}`"))))
}

/// The same JSON, whatever its blanks and the order of its keys. The encoded command is not always
/// the same: it may contain a `HashSet`.
fn normalized(json: &str) -> serde_json::Result<String> {
    let mut value: serde_json::Value = json.parse()?;
    value.sort_all_objects();
    Ok(value.to_string())
}

fn text_of(value: &impl Serialize, what: &str) -> Result<String, Fault> {
    let json = serde_json::to_string(value)
        .map_err(|error| Fault::new(Exit::Internal, format!("{what} has no JSON form: {error}")))?;
    Ok(for_terminal(&json))
}

/// The same JSON, with escapes for the characters that control a terminal or the text direction.
fn for_terminal(json: &str) -> String {
    let sets_direction = |c| {
        matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}')
            || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    let escaped = |c: char| match c.is_control() || sets_direction(c) {
        true => format!("\\u{:04x}", u32::from(c)),
        false => c.to_string(),
    };
    json.chars().map(escaped).collect()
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
    fn printed_json_has_the_same_value_and_no_control_character() {
        let value = "é\u{1b}\u{7f}\u{9b}\u{202e}";
        let text = text_of(&value, "it").unwrap();
        assert_eq!(text, r#""é\u001b\u007f\u009b\u202e""#);
        assert_eq!(serde_json::from_str::<String>(&text).unwrap(), value);
    }
}
