//! Which program has written a file.

use crate::error::TraceError;
use crate::ping::{self, Evidence};
use crate::table::{HeaderSearch, TableHeader};
use crate::text::Text;

/// The first reply is sought in this many lines. An outage can precede it.
const LINES_MAX: usize = 100_000;

pub(crate) enum Format {
    Ping,
    Table(TableHeader),
}

impl Format {
    /// Decides by the first reply or the header of a table. Titles and prompts can precede both.
    pub(crate) fn of(text: &mut Text<'_>) -> Result<Format, TraceError> {
        let mut search = HeaderSearch::default();
        let mut resembles_ping = false;
        text.rewind()?;
        while let Some(line) = text.next_line()?.filter(|line| line.number <= LINES_MAX) {
            if search.ends_at(&line) {
                break;
            }
            match ping::evidence(line.text) {
                Evidence::Reply => return Ok(Format::Ping),
                Evidence::Other => resembles_ping = true,
                Evidence::None => {}
            }
        }
        match search.into_header() {
            Some(header) if header.is_known || !resembles_ping => Ok(Format::Table(header)),
            _ if resembles_ping => Ok(Format::Ping),
            _ => Err(TraceError::of_file("it is empty")),
        }
    }
}
