//! One server-sent event, as browsers and `curl -N` read it.

use std::fmt::Display;

use serde::Serialize;

use super::{HttpError, Versioned};

const ERROR: &str = "event: error\n";

/// An event for the reader of a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerEvent(pub(super) String);

impl ServerEvent {
    /// An event with content. A client that reconnects sends the id of its last event in the header
    /// `Last-Event-ID`.
    ///
    /// The content can have [any form](Versioned::to_json). If it cannot be encoded, the stream
    /// ends with an `error` event that has this id.
    pub fn new(id: impl Display, content: &impl Serialize) -> Self {
        Self::of_json(id, Versioned::of(content).to_json())
    }

    /// A comment, which shows that the connection works.
    pub fn idle() -> Self {
        ServerEvent(":\n\n".to_owned())
    }

    /// An id without content. Without it, a quiet stream would have no id to continue from, or
    /// one that is too old.
    pub fn progress(id: impl Display) -> Self {
        ServerEvent(format!("id: {id}\n\n"))
    }

    /// JSON contains no line breaks.
    pub(super) fn of_json(id: impl Display, content: serde_json::Result<String>) -> Self {
        match content {
            Ok(content) => ServerEvent(format!("id: {id}\ndata: {content}\n\n")),
            Err(error) => Self::error_at(id, &HttpError::unencodable("an event", &error)),
        }
    }

    /// The last event of a stream.
    pub(super) fn error(error: &HttpError) -> Self {
        ServerEvent(format!("{ERROR}data: {}\n\n", json(error)))
    }

    /// Like [`Self::error`], in the place of an event. A client that reconnects continues after it.
    pub(super) fn error_at(id: impl Display, error: &HttpError) -> Self {
        ServerEvent(format!("{ERROR}id: {id}\ndata: {}\n\n", json(error)))
    }

    pub(super) fn is_last(&self) -> bool {
        self.0.starts_with(ERROR)
    }
}

fn json(error: &HttpError) -> String {
    Versioned::of(error).to_json().expect("an error is a text and always encodes")
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    #[test]
    fn a_content_that_cannot_be_encoded_ends_the_stream_with_the_reason_and_its_id() {
        let event = ServerEvent::new(7, &(UNIX_EPOCH - Duration::from_secs(1)));
        assert!(event.is_last() && !ServerEvent::new(7, &ERROR).is_last());
        assert!(event.0.contains("\nid: 7\n") && event.0.contains("UNIX_EPOCH"), "{event:?}");
    }
}
