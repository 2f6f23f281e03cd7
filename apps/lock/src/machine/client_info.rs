//! The description of a client, which is shown for the holder of a lock.

use std::env;
use std::fmt;

use rustix::process::getuid;
use rustix::system::uname;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Maximum length of each text, in bytes. Longer texts are shortened.
pub const TEXT_MAX: usize = 200;

/// The process that opened a session, as it describes itself. The service does not verify it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
pub struct ClientInfo {
    /// The name of its host.
    pub host: String,
    /// The user that runs it.
    pub user: String,
    /// Its process id; 0 if it is unknown.
    pub process: u32,
    /// The command that runs under the lock; may be empty.
    pub command: String,
}

impl ClientInfo {
    /// This process, which runs `command` under the lock.
    pub fn of_this_process(command: &str) -> Self {
        let user = env::var("USER").or_else(|_| env::var("LOGNAME"));
        let user = user.unwrap_or_else(|_| format!("user {}", getuid().as_raw()));
        ClientInfo {
            host: uname().nodename().to_string_lossy().into_owned(),
            user,
            process: std::process::id(),
            command: command.to_owned(),
        }
        .sanitized()
    }

    /// The same with texts of limited length and without control characters, which could change the
    /// terminal of a reader.
    pub(crate) fn sanitized(mut self) -> Self {
        for text in [&mut self.host, &mut self.user, &mut self.command] {
            text.truncate(text.floor_char_boundary(TEXT_MAX));
            *text = text.replace(char::is_control, " ");
        }
        self
    }
}

impl fmt::Display for ClientInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ClientInfo { host, user, process, command } = self;
        if !user.is_empty() {
            write!(f, "{user} on ")?;
        }
        f.write_str(host)?;
        if *process > 0 {
            write!(f, ", process {process}")?;
        }
        if command.is_empty() { Ok(()) } else { write!(f, ": {command}") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_are_short_and_have_no_control_characters() {
        let command = format!("{}\u{e9}", "x".repeat(TEXT_MAX - 1));
        let info = ClientInfo { command, process: 7, ..ClientInfo::default() }.sanitized();
        assert_eq!(info.command, "x".repeat(TEXT_MAX - 1));
        assert_eq!(ClientInfo::of_this_process("a\n\u{1b}[2J").command, "a  [2J");
    }

    #[test]
    fn this_process_is_described_by_host_and_id() {
        let info = ClientInfo::of_this_process("./backup.sh");
        assert!(!info.host.is_empty());
        let text = info.to_string();
        assert!(text.ends_with(&format!("process {}: ./backup.sh", std::process::id())), "{text}");
    }
}
