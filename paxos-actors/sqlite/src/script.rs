//! A text of one or more statements, with its parameters.

use std::collections::BTreeMap;

use rusqlite::{Statement, ToSql};

use crate::tokens::{StatementSpan, statements, tokens};

/// An error shows this many characters of its statement.
const EXCERPT_CHARACTERS: usize = 50;

pub(crate) type NamedValues<'a> = &'a [(&'a str, &'a dyn ToSql)];

pub(crate) struct SqlScript<'a> {
    /// As the service has passed it.
    whole: &'a str,
    /// The statements that run.
    pub(crate) sql: &'a str,
    /// The statements whose instructions are not counted yet.
    pub(crate) uncounted: &'a str,
    /// The number of statements of `whole` that have ended.
    pub(crate) ended: usize,
    pub(crate) may_write: bool,
    pub(crate) changes: u64,
    /// The parameters that no statement has taken yet.
    positional: &'a [&'a dyn ToSql],
    named: BTreeMap<&'a str, NamedValue<'a>>,
}

struct NamedValue<'a> {
    value: &'a dyn ToSql,
    is_used: bool,
}

impl<'a> SqlScript<'a> {
    pub(crate) fn new(
        whole: &'a str,
        positional: &'a [&'a dyn ToSql],
        named: NamedValues<'a>,
        may_write: bool,
    ) -> Self {
        let sql = trimmed(whole);
        let unused = |&(name, value)| (name, NamedValue { value, is_used: false });
        let named = named.iter().map(unused).collect();
        SqlScript { whole, sql, uncounted: sql, ended: 0, may_write, changes: 0, positional, named }
    }

    /// Leaves out a `BEGIN` and a `COMMIT` around all other statements.
    pub(crate) fn unwrap_transaction(&mut self) {
        let sql = self.sql;
        let consists_of = |span: &StatementSpan, verbs: &[&str], options: &[&str]| {
            let mut words = tokens(&sql[span.bytes.clone()]);
            words.next().is_some_and(|verb| verb.is_any(verbs))
                && words.all(|word| word.is_any(options) || word.is_any(&["TRANSACTION", ";"]))
        };
        let mut spans = statements(sql);
        if let Some(first) = spans.next()
            && consists_of(&first, &["BEGIN"], &["DEFERRED", "IMMEDIATE", "EXCLUSIVE"])
            && let Some(last) = spans.last()
            && consists_of(&last, &["COMMIT", "END"], &[])
        {
            self.sql = trimmed(&sql[first.bytes.end..last.bytes.start]);
            self.uncounted = self.sql;
            self.ended = 1;
        }
    }

    /// The values for the next statement. Without any named value, names count as positions.
    pub(crate) fn take_parameters(
        &mut self,
        statement: &Statement<'_>,
    ) -> Result<Vec<&'a dyn ToSql>, String> {
        let count = statement.parameter_count();
        let mut values = Vec::with_capacity(count);
        for index in 1..=count {
            if !self.named.is_empty()
                && let Some(name) = statement.parameter_name(index)
                && !name.starts_with('?')
            {
                let key = if self.named.contains_key(name) { name } else { &name[1..] };
                let named = self.named.get_mut(key);
                let named = named.ok_or_else(|| format!("the parameter {name} has no value"))?;
                named.is_used = true;
                values.push(named.value);
            } else {
                let too_few = || format!("a statement needs {count} parameters, and has too few");
                values.push(*self.positional.split_off_first().ok_or_else(too_few)?);
            }
        }
        Ok(values)
    }

    pub(crate) fn check_all_parameters_used(&self) -> Result<(), String> {
        if let Some((name, _)) = self.named.iter().find(|(_, named)| !named.is_used) {
            return Err(format!("the parameter {name} has no place in the text"));
        }
        match self.positional.len() {
            0 => Ok(()),
            rest => Err(format!("{rest} of the parameters have no place in the text")),
        }
    }

    pub(crate) fn next_statement(&self) -> Option<&'a str> {
        Some(&self.whole[statements(self.whole).nth(self.ended)?.bytes])
    }

    /// Names the statement that has not ended, for an error. `None` if the text has only one.
    pub(crate) fn place(&self) -> Option<String> {
        statements(self.whole).nth(1)?;
        let bytes = statements(self.whole).nth(self.ended)?.bytes;
        let line = 1 + self.whole[..bytes.start].matches('\n').count();
        Some(format!(
            "in statement {}, line {line}: {}",
            self.ended + 1,
            excerpt(&self.whole[bytes])
        ))
    }
}

/// The beginning of a statement, on one line.
pub(crate) fn excerpt(statement: &str) -> String {
    let words = statement.trim_end_matches(';').split_whitespace();
    let mut characters = words.flat_map(|word| " ".chars().chain(word.chars())).skip(1);
    let start: String = characters.by_ref().take(EXCERPT_CHARACTERS).collect();
    if characters.next().is_some() { start + "..." } else { start }
}

fn trimmed(sql: &str) -> &str {
    sql.trim().trim_end_matches(';').trim_end()
}
