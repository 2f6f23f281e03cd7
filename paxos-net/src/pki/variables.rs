//! The table of all variables that begin with `PAXOS_`, and their one reader.

use std::collections::BTreeMap;
use std::env;
use std::ffi::OsString;
use std::fmt::Display;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::str::FromStr;

use parking_lot::Mutex;
use paxos_core::internal::without_bom;
use thiserror::Error;

use crate::pki::private_file::{PrivateFileError, open_private};

/// Every variable that a program of this workspace reads or sets. The manual describes them in
/// `docs/reference/configuration.md`.
pub const VARIABLE_NAMES: &[&str] = &[
    "PAXOS_ADDRESS",
    "PAXOS_BIND",
    "PAXOS_CLUSTER",
    "PAXOS_CLUSTER_ID",
    "PAXOS_CREDENTIAL",
    "PAXOS_CREDENTIAL_FILE",
    "PAXOS_DATA_DIR",
    "PAXOS_DIR",
    "PAXOS_EXTRA_CA_FILE",
    "PAXOS_HTTP",
    "PAXOS_LOCKS_HELD",
    "PAXOS_LOCK_NAME",
    "PAXOS_LOCK_SESSION",
    "PAXOS_LOCK_TOKEN",
    "PAXOS_LOG_FORMAT",
    "PAXOS_NAMES",
    "PAXOS_NEVER_DROP",
    "PAXOS_NODE",
    "PAXOS_NODE_FOLDER",
    "PAXOS_PADDED_COMMANDS",
    "PAXOS_PEERS",
    "PAXOS_REJOIN",
    "PAXOS_RESTART_AFTER_PANICS",
    "PAXOS_RESTART_STATE",
    "PAXOS_RESTORE",
    "PAXOS_RESTORE_UNTIL",
    "PAXOS_REVOKED",
    "PAXOS_SECRET",
    "PAXOS_SECRET_FILE",
    "PAXOS_SETTINGS",
];

const PREFIX: &str = "PAXOS_";

/// Tests can use any name with this prefix.
const TEST_PREFIX: &str = "PAXOS_TEST_";

/// The maximum size of a file that a variable names, in bytes.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The content of each file that this process has read, by its path.
static FILES: Mutex<BTreeMap<String, String>> = Mutex::new(BTreeMap::new());

type OpenFile = fn(&Path) -> Result<File, PrivateFileError>;

/// The source of the variables that begin with `PAXOS_`.
///
/// White space and a byte order mark around a value do not count. An empty variable counts as not
/// set, except that an empty credential is an error.
#[derive(Clone, Copy)]
pub struct Variables<'a> {
    /// `None` for the environment.
    pairs: Option<&'a [(&'a str, &'a str)]>,
}

/// A variable is missing, unknown or invalid. The text names it, and never quotes a secret.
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
    pub const ENVIRONMENT: Variables<'static> = Variables { pairs: None };

    /// These names and values, for example from your own configuration.
    pub fn new(pairs: &'a [(&'a str, &'a str)]) -> Self {
        Variables { pairs: Some(pairs) }
    }

    /// Refuses each variable that begins with `PAXOS_` and that no program reads, because a
    /// mistyped pin or revocation would protect nothing. The variables of container links, and
    /// those that begin with `PAXOS_TEST_`, may have any name.
    ///
    /// # Errors
    /// The unknown names, each with the nearest known one. Also if a value is not UTF-8.
    pub fn check(self) -> Result<(), VariableError> {
        let mut values = BTreeMap::new();
        for (name, value) in self.all() {
            let name = name.to_string_lossy().into_owned();
            if VARIABLE_NAMES.contains(&&*name) && value.to_str().is_none() {
                return Err(VariableError::new(&name, "its value is not UTF-8"));
            }
            let value = clean(&value.to_string_lossy()).to_owned();
            // A file of variables from Windows puts its byte order mark before the first name.
            if clean(&name).starts_with(PREFIX) && !value.is_empty() {
                values.insert(name, value);
            }
        }
        let links: Vec<_> = values.iter().filter_map(|(name, value)| link(name, value)).collect();
        let is_allowed = |name: &str| {
            VARIABLE_NAMES.contains(&name)
                || name.starts_with(TEST_PREFIX)
                || links.iter().any(|link| belongs_to_link(name, link))
        };
        let unknown = values.keys().filter(|name| !is_allowed(name));
        let unknown: Vec<_> = unknown.map(|name| unknown_name(name)).collect();
        match unknown.split_first() {
            None => Ok(()),
            Some((first, further)) => {
                let mut reasons = vec![first.reason.clone()];
                reasons.extend(further.iter().map(ToString::to_string));
                Err(VariableError::new(&first.name, reasons.join("; ")))
            }
        }
    }

    /// The value of a variable.
    pub fn text(self, name: &str) -> Option<String> {
        self.value(name).filter(|text| !text.is_empty())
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

    /// Reads `1`, `true`, `yes` or `on`, or their opposites, in any case. `t`, `f`, `y` and `n`
    /// count too.
    ///
    /// # Errors
    /// For any other value.
    #[doc(hidden)]
    pub fn flag(self, name: &str) -> Result<Option<bool>, VariableError> {
        let Some(text) = self.text(name) else { return Ok(None) };
        match text.to_ascii_lowercase().as_str() {
            "1" | "true" | "t" | "yes" | "y" | "on" => Ok(Some(true)),
            "0" | "false" | "f" | "no" | "n" | "off" => Ok(Some(false)),
            _ => Err(VariableError::new(name, "write true or false")),
        }
    }

    /// The content of each file that this process has read for a variable, by its path. It includes
    /// secrets. A program that replaces itself by `exec` passes it on to [`Variables::preload`].
    #[doc(hidden)]
    pub fn read_files() -> BTreeMap<String, String> {
        FILES.lock().clone()
    }

    /// Takes the result of [`Variables::read_files`], as if this process had read those files.
    #[doc(hidden)]
    pub fn preload(files: BTreeMap<String, String>) {
        FILES.lock().extend(files);
    }

    /// Whether a variable is set, but has no value.
    pub(crate) fn is_empty(self, name: &str) -> bool {
        self.value(name).is_some_and(|text| text.is_empty())
    }

    /// The content of the file that a variable names.
    #[cfg(feature = "secret")]
    pub(crate) fn file(self, name: &str) -> Result<Option<String>, VariableError> {
        self.read(name, |path| Ok(File::open(path)?))
    }

    /// Parses a secret from the variable `name`, or from the file that `name_FILE` names. Other
    /// users must not be able to read that file.
    pub(crate) fn secret<T, E: Display>(
        self,
        name: &str,
        parse: impl FnOnce(&str) -> Result<T, E>,
    ) -> Result<Option<T>, VariableError> {
        let of_file = format!("{name}_FILE");
        let (source, text) = match self.text(name) {
            Some(_) if self.text(&of_file).is_some() => {
                let reason = format!(
                    "{of_file} is set too: remove one of them. If a unit or an image sets one, \
                     give that an empty value"
                );
                return Err(VariableError::new(name, reason));
            }
            Some(text) => (name, text),
            None => match self.read(&of_file, open_private)? {
                Some(text) => (&*of_file, text),
                None => return Ok(None),
            },
        };
        parse(&text).map(Some).map_err(|error| VariableError::new(source, error))
    }

    fn read(self, name: &str, open: OpenFile) -> Result<Option<String>, VariableError> {
        let content = self.text(name).map(|path| content_of(&path, open)).transpose();
        content.map_err(|error| VariableError::new(name, error))
    }

    fn value(self, name: &str) -> Option<String> {
        debug_assert!(VARIABLE_NAMES.contains(&name), "the table of variables lacks {name}");
        let value = match self.pairs {
            Some(pairs) => pairs.iter().find(|pair| pair.0 == name)?.1.into(),
            None => env::var_os(name)?,
        };
        Some(clean(&value.to_string_lossy()).to_owned())
    }

    fn all(self) -> Vec<(OsString, OsString)> {
        match self.pairs {
            Some(pairs) => pairs.iter().map(|(name, value)| (name.into(), value.into())).collect(),
            None => env::vars_os().collect(),
        }
    }
}

/// The parts of a text between its commas and white space.
pub(crate) fn items(text: &str) -> impl Iterator<Item = &str> {
    text.split(|sign: char| sign == ',' || sign.is_whitespace()).filter(|item| !item.is_empty())
}

/// A text without a byte order mark, and without white space around it.
pub(crate) fn clean(text: &str) -> &str {
    without_bom(text.trim_start()).trim()
}

/// The name of a linked container, if this variable has its address. Docker and Kubernetes set
/// `X_PORT=tcp://10.0.0.1:80` and further variables for a link or a Service with the name `x`.
fn link<'a>(name: &'a str, value: &str) -> Option<&'a str> {
    let has_scheme = ["tcp://", "udp://", "sctp://"].iter().any(|scheme| value.starts_with(scheme));
    name.strip_suffix("_PORT").filter(|_| has_scheme)
}

fn belongs_to_link(name: &str, link: &str) -> bool {
    name.strip_prefix(link).is_some_and(|rest| {
        rest == "_NAME" || ["_PORT", "_SERVICE_", "_ENV_"].iter().any(|part| rest.starts_with(part))
    })
}

fn unknown_name(name: &str) -> VariableError {
    // In a line such as `PAXOS_SECRET: 9f2c=`, the value has become a part of the name.
    let is_separator = |sign: char| !sign.is_ascii_alphanumeric() && !"_-".contains(sign);
    let word = clean(name).split(is_separator).next().unwrap_or_default();
    if word != name {
        let reason = "unknown variable, because its name has further characters, such as a space \
                      or a byte order mark: remove them";
        return VariableError::new(word, reason);
    }
    let upper_case = name.to_ascii_uppercase();
    let likeness = |known: &str| strsim::jaro(&upper_case[PREFIX.len()..], &known[PREFIX.len()..]);
    let known = VARIABLE_NAMES.iter().copied();
    let nearest = known.max_by(|one, other| likeness(one).total_cmp(&likeness(other)));
    let nearest = nearest.expect("the table has names");
    VariableError::new(name, format!("unknown variable: remove it, or did you mean {nearest}?"))
}

/// A pipe gives its content only once, so this process keeps it. It reads a regular file anew, so
/// that a program that runs for long gets a renewed credential.
fn content_of(path: &str, open: OpenFile) -> Result<String, String> {
    // The lock stays held, or two threads could each read a part of one pipe.
    let mut files = FILES.lock();
    if let Some(content) = files.get(path)
        && !Path::new(path).is_file()
    {
        return Ok(content.clone());
    }
    // A user may have written the secret itself in the place of its path.
    let file = if path.starts_with('/') { path } else { "its file" };
    let read = |file: File| Ok(io::read_to_string(file.take(FILE_BYTES_MAX + 1))?);
    let text = open(Path::new(path)).and_then(read).map_err(|error| match error {
        PrivateFileError::Io(error) => format!("{file} cannot be read: {error}"),
        exposed => format!("{path}: {exposed}"),
    })?;
    if text.len() as u64 > FILE_BYTES_MAX {
        return Err(format!("{file} has more than {FILE_BYTES_MAX} bytes"));
    }
    let content = clean(&text).to_owned();
    files.insert(path.to_owned(), content.clone());
    Ok(content)
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::fd::AsRawFd;

    use proptest::prelude::*;

    use super::*;

    fn refusal(pairs: &[(&str, &str)]) -> Option<String> {
        Variables::new(pairs).check().err().map(|error| error.to_string())
    }

    fn secret(pairs: &[(&str, &str)]) -> Result<Option<String>, VariableError> {
        Variables::new(pairs).secret("PAXOS_SECRET", String::from_str)
    }

    #[test]
    fn an_unknown_name_is_refused_with_the_nearest_one_and_without_its_value() {
        for (wrong, right) in [
            ("PAXOS_REVOKE", "PAXOS_REVOKED"),
            ("PAXOS_RESTORE_UNTILL", "PAXOS_RESTORE_UNTIL"),
            ("PAXOS_CLUSTERID", "PAXOS_CLUSTER_ID"),
            ("PAXOS_CREDENTIALS", "PAXOS_CREDENTIAL"),
            ("PAXOS_DATA-DIR", "PAXOS_DATA_DIR"),
            ("PAXOS_peers", "PAXOS_PEERS"),
        ] {
            let expected =
                format!("{wrong}: unknown variable: remove it, or did you mean {right}?");
            assert_eq!(refusal(&[(wrong, "private"), (right, "private")]), Some(expected));
        }
        let both = refusal(&[("PAXOS_PEER", "1"), ("PAXOS_DIRS", "1")]).unwrap();
        assert!(both.contains("PAXOS_PEER:") && both.contains("PAXOS_DIRS:"), "{both}");
    }

    #[test]
    fn a_known_name_with_further_characters_is_refused() {
        for name in ["\u{feff}PAXOS_SECRET", "PAXOS_SECRET ", "PAXOS_SECRET: private"] {
            let error = refusal(&[(name, "private")]).unwrap();
            assert!(error.starts_with("PAXOS_SECRET: ") && !error.contains("private"), "{error}");
        }
    }

    #[test]
    fn empty_variables_and_those_of_tests_and_other_programs_pass() {
        let pairs = [("PAXOS_OLD", "\r"), ("PAXOS_TEST_SEEDS", "3"), ("PAXOSD_PORT", "1")];
        assert_eq!(refusal(&pairs), None);
    }

    #[test]
    fn only_the_variables_of_a_container_link_may_have_its_forms() {
        for link in ["PAXOS", "PAXOS_COUNTER"] {
            let names = ["PORT", "PORT_7400_UDP_ADDR", "SERVICE_HOST", "NAME", "ENV_PAXOS_DIR"];
            let names = names.map(|rest| format!("{link}_{rest}"));
            let mut pairs: Vec<_> = names.iter().map(|name| (name.as_str(), "7400")).collect();
            assert_eq!(refusal(&pairs).unwrap().matches("unknown variable").count(), names.len());
            pairs[0].1 = "udp://10.0.0.1:7400";
            assert_eq!(refusal(&pairs), None);
            pairs.push(("PAXOS_NAMESPACE", "1"));
            assert!(refusal(&pairs).unwrap().starts_with("PAXOS_NAMESPACE: "));
        }
    }

    #[test]
    fn a_flag_is_true_or_false() {
        let flag = |value| Variables::new(&[("PAXOS_REJOIN", value)]).flag("PAXOS_REJOIN");
        assert_eq!(
            [flag("Yes\r"), flag("0"), flag("")],
            [Ok(Some(true)), Ok(Some(false)), Ok(None)]
        );
        assert_eq!(flag("2").unwrap_err().to_string(), "PAXOS_REJOIN: write true or false");
    }

    #[test]
    fn a_pipe_is_read_once() {
        let (reader, mut writer) = io::pipe().unwrap();
        writeln!(writer, "from a pipe").unwrap();
        drop(writer);
        let path = format!("/dev/fd/{}", reader.as_raw_fd());
        for _ in 0..2 {
            assert_eq!(secret(&[("PAXOS_SECRET_FILE", &path)]).unwrap().unwrap(), "from a pipe");
        }
        assert_eq!(Variables::read_files()[&path], "from a pipe");
    }

    #[test]
    fn a_preloaded_content_applies_until_a_regular_file_has_its_path() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("secret").display().to_string();
        let read = || secret(&[("PAXOS_SECRET_FILE", &path)]);
        assert!(read().unwrap_err().to_string().contains(&path));
        Variables::preload([(path.clone(), "old".to_owned())].into());
        assert_eq!(read().unwrap().unwrap(), "old");
        let mut renewed = tempfile::NamedTempFile::new_in(&folder).unwrap();
        write!(renewed, "renewed").unwrap();
        renewed.persist(&path).unwrap();
        assert_eq!(read().unwrap().unwrap(), "renewed");
    }

    #[test]
    fn a_conflict_is_reported_before_a_missing_file() {
        let error = secret(&[("PAXOS_SECRET", "1"), ("PAXOS_SECRET_FILE", "/nowhere")]);
        assert!(
            error.unwrap_err().to_string().starts_with("PAXOS_SECRET: PAXOS_SECRET_FILE is set")
        );
    }

    proptest! {
        #[test]
        fn white_space_and_a_byte_order_mark_are_no_part_of_a_value(
            before in "\u{feff}?[ \t]*",
            value in "[!-~]([ -~]*[!-~])?",
            after in "[ \r\n]*",
        ) {
            let written = format!("{before}{value}{after}");
            let pairs = [("PAXOS_DIR", written.as_str())];
            prop_assert_eq!(Variables::new(&pairs).text("PAXOS_DIR"), Some(value));
        }

        #[test]
        fn only_the_names_of_the_table_pass(name in "\u{feff}?PAXOS_(DIR|\\PC{0,4})") {
            let is_known = VARIABLE_NAMES.contains(&name.as_str());
            prop_assert_eq!(refusal(&[(&name, "1")]).is_none(), is_known);
        }
    }
}
