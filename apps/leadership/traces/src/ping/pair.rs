//! The parts of a line that have the form `name=value` or `name<value`.

use crate::fields::{self, MILLISECOND};

/// Two replies in one line have fewer pairs.
const PAIRS_MAX: usize = 16;

pub(super) struct Pair<'a> {
    /// The line up to the name.
    pub(super) before: &'a str,
    name: &'a str,
    /// Whether the sign is `<`.
    pub(super) is_bound: bool,
    /// Whether the sign has a space on both sides.
    is_spaced: bool,
    pub(super) value: &'a str,
    /// The line after the value.
    pub(super) after: &'a str,
}

impl<'a> Pair<'a> {
    pub(super) fn all(line: &'a str) -> Vec<Self> {
        let pair = |(place, sign): (usize, &str)| {
            let left = &line[..place];
            let right = &line[place + 1..];
            let start = left.trim_ascii_end();
            let rest = right.trim_ascii_start();
            let name = start.rsplit([' ', '\t', ':', '：', ',']).next().unwrap_or("");
            let end = if rest.starts_with(|character: char| character.is_ascii_digit()) {
                rest.find(|character: char| {
                    !character.is_ascii_digit() && character != '.' && character != ','
                })
            } else {
                rest.find(' ')
            };
            let (value, after) = rest.split_at(end.unwrap_or(rest.len()));
            Pair {
                before: &start[..start.len() - name.len()],
                name,
                is_bound: sign == "<",
                is_spaced: start.len() < left.len() && rest.len() < right.len(),
                value: value.trim_end_matches(['.', ',']),
                after,
            }
        };
        line.match_indices(['=', '<']).take(PAIRS_MAX).map(pair).collect()
    }

    /// Most translations keep this name. In the others, the position shows the sequence number.
    pub(super) fn is_sequence(&self) -> bool {
        self.name.starts_with("icmp_") || fields::is_among(self.name, &["seq", "sequence"])
    }

    pub(super) fn is_hop_limit(&self) -> bool {
        fields::is_among(self.name, &["ttl", "hlim"])
    }

    /// Whether it has the form of a figure in the statistics of Windows.
    pub(super) fn is_total(&self) -> bool {
        (self.is_spaced || self.unit().is_some()) && !self.is_sequence() && !self.is_hop_limit()
    }

    /// The microseconds in the unit after the value.
    pub(super) fn unit(&self) -> Option<f64> {
        let (word, _) = self.next_word()?;
        let word = word.trim_end_matches(['.', ',', ';']);
        // French has a no-break space before the unit, which code pages turn into other signs.
        let is_millisecond = word.trim_start_matches(is_foreign) == "ms" && !word.starts_with('µ');
        if is_millisecond { Some(MILLISECOND) } else { fields::unit(word) }
    }

    /// Whether a translated unit follows the value: a short word before the hop limit, or as the
    /// last word in another script. Every ping means milliseconds by it.
    pub(super) fn has_foreign_unit(&self) -> bool {
        self.next_word().is_some_and(|(word, rest)| {
            let next = rest.split(' ').next().unwrap_or("");
            // Windows in Spanish prints `tiempo<1m`.
            let is_unit = word == "m" || word.chars().all(is_foreign);
            let is_last = next.is_empty() || next.starts_with('(') || next.contains('=');
            (1..=10).contains(&word.chars().count())
                && (next.starts_with("TTL=") || (is_unit && is_last))
        })
    }

    /// The word after the value and the rest of the line, unless that word begins another pair.
    fn next_word(&self) -> Option<(&'a str, &'a str)> {
        let text = self.after.trim_start();
        let end = text.find(|character: char| {
            character.is_ascii_control() || [' ', '(', ','].contains(&character)
        });
        let (word, rest) = text.split_at(end.unwrap_or(text.len()));
        let rest = rest
            .trim_start_matches(|character: char| character.is_ascii_control() || character == ' ');
        (!word.contains(['=', '<']) && !rest.starts_with(['=', '<'])).then_some((word, rest))
    }
}

/// A conversion to ASCII leaves question marks.
pub(super) fn is_foreign(character: char) -> bool {
    !character.is_ascii() || character == '?'
}
