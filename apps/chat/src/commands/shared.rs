//! Functions that several commands share: room names, and the printed form of messages, which is a
//! line of text with control characters escaped, or a JSON object.

use std::collections::BTreeMap;
use std::fmt;

use chat::ChatMessage;
use chat::machine::check_name;
use jiff::Timestamp;
use paxos_actors::client::{Read, ReadSource};
use paxos_app::exit::{Exit, Fault};
use paxos_app::output::{Output, is_unsafe};
use serde::Serialize;
use utoipa::ToSchema;

/// A message in JSON.
#[derive(Serialize, ToSchema)]
#[schema(as = Message)]
pub struct JsonMessage<'a> {
    room: &'a str,
    seq: u64,
    /// When the message was sent, by the client's clock: RFC 3339, UTC.
    said_at: String,
    author: &'a str,
    text: &'a str,
}

impl<'a> JsonMessage<'a> {
    /// A message of this room.
    pub fn of(room: &'a str, message: &'a ChatMessage) -> Self {
        let ChatMessage { id, author, said_at, text, chain: _ } = message;
        JsonMessage { room, seq: *id, said_at: rfc3339(*said_at), author, text }
    }
}

/// Deleted messages in JSON.
#[derive(Serialize)]
pub struct Deleted<'a> {
    room: &'a str,
    gone: BTreeMap<&'static str, u64>,
}

impl<'a> Deleted<'a> {
    /// The messages from `first` to `last` of this room.
    pub fn new(room: &'a str, first: u64, last: u64) -> Self {
        Deleted { room, gone: BTreeMap::from([("first", first), ("last", last)]) }
    }
}

#[derive(Serialize)]
struct CaughtUp<'a> {
    room: &'a str,
    caught_up_to: u64,
    #[serde(flatten)]
    source: ReadSource,
}

/// Writes a message to stdout.
///
/// # Errors
/// I/O errors of stdout.
pub fn print(output: &Output, room: &str, message: &ChatMessage) -> std::io::Result<()> {
    output.result(TextLine(message), &JsonMessage::of(room, message))
}

/// Reports deleted messages: in JSON output on stdout, otherwise on stderr.
///
/// # Errors
/// I/O errors of stdout.
pub fn print_deleted(output: &Output, room: &str, first: u64, last: u64) -> std::io::Result<()> {
    let text = format!("#{first} to #{last} are deleted: the room was full, or was deleted");
    output.note(text, &Deleted::new(room, first, last))
}

/// Reports the number of the newest message in the state that was read, and the guarantee of the
/// read: in JSON output on stdout, otherwise on stderr.
///
/// # Errors
/// I/O errors of stdout.
pub fn print_caught_up(output: &Output, room: &str, newest: Read<u64>) -> std::io::Result<()> {
    let Read { answer: caught_up_to, source } = newest;
    let text = format!("caught up to #{caught_up_to}; {source}");
    output.note(text, &CaughtUp { room, caught_up_to, source })
}

/// Date and time as in RFC 3339, with milliseconds.
pub fn rfc3339(millis: u64) -> String {
    format!("{:.3}", timestamp(millis))
}

/// The time of day: `HH:MM:SSZ`.
pub fn time_of_day(millis: u64) -> String {
    timestamp(millis).strftime("%H:%M:%SZ").to_string()
}

/// A time in milliseconds since 1970, in UTC. Times beyond the year 9999 become its last moment.
fn timestamp(millis: u64) -> Timestamp {
    Timestamp::from_millisecond(millis.try_into().unwrap_or(i64::MAX)).unwrap_or(Timestamp::MAX)
}

/// Reports a loss of input on stderr, also with `--quiet`.
pub fn warn(text: String) {
    Output::warning(escaped(&text));
}

/// The error for a room without messages.
pub fn missing_room(room: &str) -> Fault {
    let words =
        format!("room {room} does not exist yet, or was deleted: `chat rooms` lists all rooms");
    Fault::new(Exit::CheckFailed, words)
}

/// `#seq 14:02:11 alice  text`; times are UTC.
struct TextLine<'a>(&'a ChatMessage);

impl fmt::Display for TextLine<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ChatMessage { id, author, said_at, text, chain: _ } = self.0;
        let time = time_of_day(*said_at);
        let author = escaped(author);
        let text = escaped(text);
        write!(f, "#{id} {time} {author}  {text}")
    }
}

/// Escapes characters that could manipulate a terminal: control characters, line separators and
/// direction marks.
pub fn escaped(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '\t' => shown.push(' '),
            c if is_unsafe(c) => shown.extend(c.escape_default()),
            c => shown.push(c),
        }
    }
    shown
}

/// Parses the name of a room on the command line.
///
/// # Errors
/// A message that says why the name is invalid.
pub fn parse_room(text: &str) -> Result<String, String> {
    check_name(text).map(|()| text.to_owned()).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(text: &str) -> ChatMessage {
        let said_at = 1_732_802_531_042;
        ChatMessage { id: 12, author: "ada".into(), said_at, text: text.into(), chain: 0 }
    }

    #[test]
    fn the_text_output_is_as_documented() {
        assert_eq!(TextLine(&message("hi you")).to_string(), "#12 14:02:11Z ada  hi you");
    }

    #[test]
    fn the_json_output_is_as_documented() {
        let message = message("hi");
        let said_at = rfc3339(message.said_at);
        let spoken = JsonMessage { room: "tea", seq: 12, said_at, author: "ada", text: "hi" };
        assert_eq!(
            serde_json::to_string(&spoken).unwrap(),
            concat!(
                r#"{"room":"tea","seq":12,"said_at":"2024-11-28T14:02:11.042Z","#,
                r#""author":"ada","text":"hi"}"#
            )
        );
    }

    #[test]
    fn text_cannot_manipulate_the_terminal() {
        assert_eq!(escaped("größe ☕"), "größe ☕");
        assert_eq!(escaped("a\tb\nc\rd"), "a b\\nc\\rd");
        assert_eq!(escaped("\u{1b}[2J\u{7}\u{9b}31m"), "\\u{1b}[2J\\u{7}\\u{9b}31m");
        assert_eq!(escaped("\u{202e}txt\u{2066}\u{2028}"), "\\u{202e}txt\\u{2066}\\u{2028}");
    }

    #[test]
    fn invalid_names_are_usage_errors() {
        assert_eq!(parse_room("tea"), Ok("tea".to_owned()));
        assert!(parse_room("a b").is_err() && parse_room("").is_err());
    }
}
