//! The most work that a call of a function can be, from its arguments alone. The unit is the
//! comparison of a pair of bytes, which takes about a nanosecond.
//!
//! Invariant: the work for a command changes only with a version of the framework.

use crate::budget::{VALUE_MAX, VALUE_MIN};
use crate::catalog::FunctionClass;

/// The step of a call pays for this many arguments, paths or phrases.
const USUAL_ARGUMENTS: usize = 8;
pub(crate) const USUAL_PHRASES: u64 = 16;

/// The conversion of an argument, or the start of a search for one byte of its text.
const ITEM_WORK: u64 = 200;

/// A visit of a key of JSON, or of an occurrence of a phrase.
const VISIT_WORK: u64 = 12;

/// This many bytes are copied in the time of one comparison.
const COPIED_BYTES: u64 = 16;

/// `NEAR` compares all of its phrases again for each occurrence of one of them.
const NEAR_PHRASES_MAX: usize = 64;
const USUAL_NEAR_PHRASES: usize = 4;

/// A longer phrase can read the occurrences of one term many times.
const USUAL_PHRASE_BYTES: usize = 64;

/// FTS5 reads about this many occurrences from its pages within one tick of SQLite.
const OCCURRENCES_PER_TICK: u64 = 80_000;

/// What one call needs besides its step.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Charge {
    pub(crate) work: u64,
    /// Further work that only a query counts. The steps of a command pay for it already.
    pub(crate) query_work: u64,
    /// The work that can follow from each further tick of the statement.
    pub(crate) work_per_tick: u64,
    /// The size of a result in progress, which SQLite does not limit.
    pub(crate) buffer_bytes: u64,
    /// Why the call may not run at all.
    pub(crate) refusal: Option<&'static str>,
}

#[derive(Clone, Copy)]
pub(crate) enum FunctionArgument<'a> {
    Text(&'a [u8]),
    /// With the length of a blob, or 0.
    Other(u64),
}

/// A row that a full-text search has found.
#[derive(Default)]
pub(crate) struct HitSize {
    pub(crate) phrases: u64,
    pub(crate) occurrences: u64,
    pub(crate) text_bytes: u64,
    /// The bytes that are inserted around each occurrence.
    pub(crate) mark_bytes: u64,
}

pub(crate) fn of_function<'a>(
    class: FunctionClass,
    arguments: impl Iterator<Item = FunctionArgument<'a>>,
) -> Charge {
    let mut charge = Charge::default();
    let mut leading = [FunctionArgument::Other(0); 2];
    let mut bytes = 0;
    let mut further_arguments = 0;
    for (index, argument) in arguments.enumerate() {
        bytes += argument.bytes();
        if index < leading.len() {
            leading[index] = argument;
        } else if index >= USUAL_ARGUMENTS {
            further_arguments += 1;
            charge.work += ITEM_WORK + argument.bytes();
        }
    }
    if bytes > VALUE_MIN as u64 {
        charge.query_work = bytes;
    }
    let [first, second] = leading;
    match class {
        FunctionClass::Expanding => charge.query_work += VALUE_MAX as u64 / COPIED_BYTES,
        FunctionClass::JsonbBuilder => charge.buffer_bytes = bytes,
        FunctionClass::JsonPaths => charge.work += 4 * further_arguments * bytes,
        FunctionClass::JsonPatch => charge.work += work_of_patch(first, second),
        FunctionClass::Pattern => charge.query_work += first.bytes() * second.bytes(),
        _ => {}
    }
    charge
}

/// For the texts of `MATCH`. FTS5 copies the list of terms for each further one.
pub(crate) fn of_search<'a>(texts: impl Iterator<Item = &'a [u8]>) -> Charge {
    let mut charge = Charge::default();
    let mut bytes = 0;
    for text in texts {
        bytes += text.len() as u64;
        let special = text.strip_prefix(b"*").and_then(|rest| rest.trim_ascii_start().get(..5));
        if special.is_some_and(|word| word.eq_ignore_ascii_case(b"reads")) {
            charge.refusal =
                Some("the search '*reads' is not allowed: it could differ between nodes");
        }
        let near = longest_near_group(text);
        if near > NEAR_PHRASES_MAX {
            charge.refusal = Some("NEAR may have at most 64 phrases");
        } else if near > USUAL_NEAR_PHRASES {
            charge.work_per_tick += 4 * OCCURRENCES_PER_TICK * near as u64;
        } else if has_long_phrase(text) {
            charge.work_per_tick += 4 * OCCURRENCES_PER_TICK;
        }
    }
    charge.work = bytes.saturating_mul(ITEM_WORK + bytes / 2);
    charge
}

pub(crate) fn of_positions(phrases: u64, tokens: u64) -> Charge {
    Charge { work: (VISIT_WORK * phrases).saturating_mul(tokens), ..Charge::default() }
}

impl HitSize {
    /// FTS5 looks at all phrases to put each occurrence in order.
    pub(crate) fn of_rank(&self) -> Charge {
        self.with_each_occurrence(0)
    }

    /// Each mark copies the result so far.
    pub(crate) fn of_highlight(&self) -> Charge {
        let marks = self.occurrences.saturating_mul(self.mark_bytes);
        let bytes = self.text_bytes.saturating_add(marks);
        Charge { buffer_bytes: bytes, ..self.with_each_occurrence(bytes / COPIED_BYTES) }
    }

    /// Each occurrence is compared with all others, and with the start of each sentence.
    pub(crate) fn of_snippet(&self) -> Charge {
        let marks = self.occurrences.min(64) * self.mark_bytes;
        let work = VISIT_WORK * self.occurrences + self.text_bytes / 4 + marks / COPIED_BYTES;
        Charge { buffer_bytes: marks, ..self.with_each_occurrence(work) }
    }

    fn with_each_occurrence(&self, work: u64) -> Charge {
        let work = self.occurrences.saturating_mul(work + VISIT_WORK + 2 * self.phrases);
        Charge { work: work.saturating_add(VISIT_WORK * self.text_bytes), ..Charge::default() }
    }
}

impl FunctionArgument<'_> {
    fn bytes(self) -> u64 {
        match self {
            Self::Text(text) => text.len() as u64,
            Self::Other(bytes) => bytes,
        }
    }

    /// The most keys that it has as JSON.
    fn keys(self) -> u64 {
        match self {
            Self::Text(text) => text.iter().filter(|byte| **byte == b':').count() as u64,
            Self::Other(bytes) => bytes / 2,
        }
    }

    fn may_have_escapes(self) -> bool {
        !matches!(self, Self::Text(text) if !text.contains(&b'\\'))
    }
}

/// Keys with escapes are compared character by character.
fn work_of_patch(target: FunctionArgument<'_>, patch: FunctionArgument<'_>) -> u64 {
    let bytes = target.bytes() + patch.bytes();
    let has_escapes = target.may_have_escapes() || patch.may_have_escapes();
    let comparisons = if has_escapes { 2 * bytes } else { bytes / COPIED_BYTES };
    let keys = patch.keys();
    keys.saturating_mul(VISIT_WORK * (target.keys() + keys / 2) + comparisons)
}

/// A phrase ends at a space outside of quotes, unless `+` continues it.
fn has_long_phrase(search: &[u8]) -> bool {
    if search.contains(&b'+') {
        return search.len() > USUAL_PHRASE_BYTES;
    }
    let mut is_quoted = false;
    let mut phrases = search.split(|byte| {
        is_quoted ^= *byte == b'"';
        !is_quoted && byte.is_ascii_whitespace()
    });
    phrases.any(|phrase| phrase.len() > USUAL_PHRASE_BYTES)
}

/// The most words and quoted texts between a `NEAR` and the next closing parenthesis.
fn longest_near_group(search: &[u8]) -> usize {
    let is_word = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | 0x1a | 0x80..);
    let mut longest = 0;
    let mut group: Option<usize> = None;
    for (index, part) in search.split(|byte| *byte == b'"').enumerate() {
        let is_quoted = index % 2 == 1;
        let part: &[u8] = if is_quoted { b"phrase" } else { part };
        for token in part.chunk_by(|left, right| is_word(left) && is_word(right)) {
            group = match (group, token) {
                (None, b"NEAR") => Some(0),
                (_, b")" | b",") => None,
                (Some(count), [first, ..]) if is_word(first) => Some(count + 1),
                _ => group,
            };
            longest = longest.max(group.unwrap_or(0));
        }
    }
    longest
}
