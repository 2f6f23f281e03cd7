//! Numbers the requests of Windows, which prints one line for each of them and no number.

use crate::error::{TraceError, quote};

#[derive(Default)]
pub(super) struct Requests {
    /// The lines of the current run so far.
    count: u64,
    /// Whether the current run has its first line, so that its statistics can check the count.
    has_header: bool,
    /// The count of the run whose statistics follow.
    finished: Option<u64>,
    /// The first line since the last reply that may be no request.
    doubt: Option<TraceError>,
    /// Such a line between two replies. Only the statistics can confirm it.
    unconfirmed: Option<TraceError>,
}

impl Requests {
    /// Returns the number of the reply. `is_first` tells whether it is the first one of its run.
    pub(super) fn add_reply(&mut self, is_first: bool) -> Result<u64, TraceError> {
        let doubt = self.doubt.take();
        if is_first {
            self.check()?;
        } else if self.unconfirmed.is_none() {
            self.unconfirmed = doubt;
        }
        self.count += 1;
        Ok(self.count)
    }

    pub(super) fn add_failure(&mut self) {
        self.count += 1;
    }

    /// Adds a line that lacks the form of a failure.
    pub(super) fn add_doubtful(&mut self, line: usize, text: &str) {
        self.count += 1;
        self.doubt.get_or_insert_with(|| {
            let what = format!(
                "{} may be a lost request or a remark: remove it, or end it with a full stop if \
                 it is a loss",
                quote(text)
            );
            TraceError::at(line, what)
        });
    }

    /// Begins a run or its statistics. Returns the number of requests in the previous run.
    pub(super) fn add_caption(&mut self, has_replies: bool) -> u64 {
        self.finished = (self.has_header && has_replies).then_some(self.count);
        self.has_header = true;
        std::mem::take(&mut self.count)
    }

    /// Compares the count with the first number of the statistics.
    pub(super) fn add_totals(&mut self, line: usize, sent: Option<u64>) -> Result<(), TraceError> {
        self.has_header = false;
        let Some((count, sent)) = self.finished.take().zip(sent) else { return Ok(()) };
        if sent == count {
            self.unconfirmed = None;
        }
        self.check()?;
        // Ctrl-C can interrupt the last request.
        if sent != count && sent != count + 1 {
            let what = format!(
                "the statistics count {sent} requests, but the run has {count} lines, so its \
                 losses are unknown: use the whole output, or remove the statistics"
            );
            return Err(TraceError::at(line, what));
        }
        Ok(())
    }

    /// Fails if a doubtful line has counted as a loss.
    pub(super) fn check(&mut self) -> Result<(), TraceError> {
        self.unconfirmed.take().map_or(Ok(()), Err)
    }
}
