//! Splits SQL into tokens and statements. It checks no grammar.

use std::ops::Range;

/// A word, a quoted text or name, or one other character.
#[derive(Clone, Copy)]
pub(crate) struct SqlToken<'a> {
    pub(crate) text: &'a str,
    pub(crate) start: usize,
}

/// Where a statement is in its text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StatementSpan {
    /// From its first token to its last one, with the semicolon.
    pub bytes: Range<usize>,
    /// False if the text ends before its semicolon.
    pub is_complete: bool,
}

impl SqlToken<'_> {
    pub(crate) fn is(&self, word: &str) -> bool {
        self.text.eq_ignore_ascii_case(word)
    }

    pub(crate) fn is_any(&self, words: &[&str]) -> bool {
        words.iter().any(|word| self.is(word))
    }

    pub(crate) fn end(&self) -> usize {
        self.start + self.text.len()
    }
}

/// Skips spaces and comments.
pub(crate) fn tokens(sql: &str) -> impl Iterator<Item = SqlToken<'_>> + Clone {
    let mut end = 0;
    std::iter::from_fn(move || {
        loop {
            let start = end;
            let rest = &sql[start..];
            let through = |from: usize, close: &str| {
                rest[from..].find(close).map_or(rest.len(), |at| from + at + close.len())
            };
            let (length, is_token) = match rest.as_bytes() {
                [] => return None,
                [b'-', b'-', ..] => (through(2, "\n"), false),
                [b'/', b'*', ..] => (through(2, "*/"), false),
                [0xef, 0xbb, 0xbf, ..] => (3, false),
                // A doubled quote gives two tokens.
                [b'\'' | b'"' | b'`', ..] => (through(1, &rest[..1]), true),
                [b'[', ..] => (through(1, "]"), true),
                [first, ..] if is_in_word(first) => {
                    (rest.bytes().take_while(is_in_word).count(), true)
                }
                [first, ..] => (1, !first.is_ascii_whitespace()),
            };
            end += length;
            if is_token {
                return Some(SqlToken { text: &rest[..length], start });
            }
        }
    })
}

/// Skips empty statements. A trigger ends only at `; END;`.
pub fn statements(sql: &str) -> impl Iterator<Item = StatementSpan> {
    let mut tokens = tokens(sql);
    std::iter::from_fn(move || {
        let first = tokens.find(|token| !token.is(";"))?;
        let is_trigger = is_trigger(&sql[first.start..]);
        let mut previous = [first; 2];
        for token in tokens.by_ref() {
            if token.is(";") && (!is_trigger || previous[0].is(";") && previous[1].is("END")) {
                return Some(StatementSpan { bytes: first.start..token.end(), is_complete: true });
            }
            previous = [previous[1], token];
        }
        Some(StatementSpan { bytes: first.start..previous[1].end(), is_complete: false })
    })
}

/// Whether the text has this part anywhere, in any case.
pub(crate) fn contains(sql: &str, part: &str) -> bool {
    sql.as_bytes().windows(part.len()).any(|window| window.eq_ignore_ascii_case(part.as_bytes()))
}

fn is_trigger(sql: &str) -> bool {
    let optional = ["EXPLAIN", "QUERY", "PLAN", "TEMP", "TEMPORARY"];
    let mut words = tokens(sql).filter(|token| !token.is_any(&optional));
    ["CREATE", "TRIGGER"].iter().all(|word| words.next().is_some_and(|token| token.is(word)))
}

fn is_in_word(byte: &u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$' | 0x80..)
}

#[cfg(test)]
mod tests {
    use paxos_core::Random;
    use rusqlite::fallible_iterator::FallibleIterator;
    use rusqlite::{Batch, Connection};

    use super::*;

    #[test]
    fn statements_end_where_sqlite_ends_them() {
        let samples = [
            "SELECT 'it''s ;--' AS [a;'] , 1 AS \"b;\"\"\" , 2 AS `;é` ;",
            "SELECT CASE 1 WHEN 1 THEN 4/2-1 END ;",
            "create temp trigger r AFTER INSERT ON t BEGIN SELECT CASE 1 WHEN 1 THEN 2 END ; end ;",
            "EXPLAIN CREATE TRIGGER r DELETE ON t BEGIN SELECT 1 ; SELECT '; END;' ; END ;",
            "CREATE TABLE trigger_log (x) ;",
            ";",
        ];
        let gaps = [" ", "\r\n", "\t", "/*;*/", " -- ; END;\n", "/**/", " \u{feff}"];
        crate::initialize().unwrap();
        let connection = Connection::open_in_memory().unwrap();
        connection.execute_batch("CREATE TABLE t (x)").unwrap();
        let count = |sql: &str| Batch::new(&connection, sql).count().unwrap();
        let mut random = Random::new(1);
        let mut pick =
            |choices: &[&'static str]| choices[random.below(choices.len() as u64) as usize];
        for _ in 0..200 {
            let plain = [(); 5].map(|()| pick(&samples)).join(" ");
            let text: String = plain.split(' ').flat_map(|word| [word, pick(&gaps)]).collect();
            let spans: Vec<_> = statements(&text).collect();
            assert_eq!(spans.len(), count(&text), "{text}");
            for StatementSpan { bytes, is_complete } in spans {
                assert!(is_complete && count(&text[bytes.clone()]) == 1, "{text}");
                assert!(
                    statements(&text[bytes.start..bytes.end - 1]).all(|span| !span.is_complete)
                );
            }
        }
    }
}
