//! Reads secrets and other settings from environment variables.

use std::env;
use std::fmt::Display;
use std::fs::File;
use std::io::{self, Read};
use std::str::FromStr;

use thiserror::Error;

use crate::pki::credentials::without_bom;

/// The maximum size of a file that a variable names, in bytes.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The source of the variables that begin with `PAXOS_`. An empty variable counts as not set.
#[derive(Clone, Copy)]
pub struct Variables<'a>(&'a (dyn Fn(&str) -> Option<String> + Sync));

/// A variable is missing or invalid. The text names it, and never quotes a secret.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{name}: {reason}")]
pub struct VariableError {
    name: String,
    reason: String,
}

impl VariableError {
    /// The error of the variable with this name.
    pub fn new(name: &str, reason: impl Display) -> Self {
        VariableError { name: name.to_owned(), reason: reason.to_string() }
    }
}

impl<'a> Variables<'a> {
    /// The environment of this process.
    pub const ENVIRONMENT: Variables<'static> =
        Variables(&|name| Some(env::var_os(name)?.to_string_lossy().into_owned()));

    /// The values that a function returns for the names, for example from your own configuration.
    pub fn new(value_of: &'a (dyn Fn(&str) -> Option<String> + Sync)) -> Self {
        Variables(value_of)
    }

    /// The value of a variable, without white space around it.
    pub fn text(self, name: &str) -> Option<String> {
        (self.0)(name).map(|text| text.trim().to_owned()).filter(|text| !text.is_empty())
    }

    /// Parses a variable, if it is set.
    ///
    /// # Errors
    /// The error of the parser.
    pub fn parse<T: FromStr<Err: Display>>(self, name: &str) -> Result<Option<T>, VariableError> {
        let parsed = self.text(name).map(|text| text.parse()).transpose();
        parsed.map_err(|error| VariableError::new(name, error))
    }

    /// Parses the items of a variable, which commas or white space separate.
    ///
    /// # Errors
    /// The first error of the parser.
    pub fn list<T: FromStr<Err: Display>>(self, name: &str) -> Result<Vec<T>, VariableError> {
        let text = self.text(name).unwrap_or_default();
        let parsed = items(&text).map(str::parse).collect::<Result<_, _>>();
        parsed.map_err(|error| VariableError::new(name, error))
    }

    /// The content of the file that a variable names.
    pub(crate) fn file(self, name: &str) -> Result<Option<String>, VariableError> {
        let content = self.text(name).map(|path| read(&path)).transpose();
        content.map_err(|error| VariableError::new(name, error))
    }

    /// Parses a secret from the variable `name`, or from the file that `name_FILE` names.
    pub(crate) fn secret<T, E: Display>(
        self,
        name: &str,
        parse: impl FnOnce(&str) -> Result<T, E>,
    ) -> Result<Option<T>, VariableError> {
        let of_file = format!("{name}_FILE");
        let (source, text) = match (self.text(name), self.file(&of_file)?) {
            (Some(_), Some(_)) => {
                return Err(VariableError::new(name, format!("{of_file} is set too: remove one")));
            }
            (Some(text), None) => (name, text),
            (None, Some(text)) => (&*of_file, text),
            (None, None) => return Ok(None),
        };
        parse(text.trim()).map(Some).map_err(|error| VariableError::new(source, error))
    }
}

/// The parts of a text between its commas and white space.
pub(crate) fn items(text: &str) -> impl Iterator<Item = &str> {
    text.split(|sign: char| sign == ',' || sign.is_whitespace()).filter(|item| !item.is_empty())
}

/// The error omits the path, because a user may have written the secret itself in its place.
fn read(path: &str) -> Result<String, String> {
    let text = File::open(path).and_then(|file| io::read_to_string(file.take(FILE_BYTES_MAX + 1)));
    match text {
        Ok(text) if text.len() as u64 <= FILE_BYTES_MAX => Ok(without_bom(text)),
        Ok(_) => Err(format!("its file has more than {FILE_BYTES_MAX} bytes")),
        Err(error) => Err(format!("its file cannot be read: {error}")),
    }
}
