//! The two meanings of `-o` in `lock run`: `--close` as in flock(1), and `--output` as in all other
//! commands. Without the second, `lock run -o json NAME -- CMD` would take the lock `json`.

use std::ffi::{OsStr, OsString};

use clap::Command;
use clap::error::ErrorKind;

/// Replaces `-o` by `--output` if a format follows it, and the name of the lock is the only other
/// argument before `--`.
pub fn disambiguate(command: Command, words: Vec<OsString>) -> Vec<OsString> {
    with_long_flag(&words).filter(|words| has_output_form(command, words)).unwrap_or(words)
}

fn with_long_flag(words: &[OsString]) -> Option<Vec<OsString>> {
    let run = words.iter().position(|word| word == "run")?;
    let end = words.iter().position(|word| word == "--")?;
    (run..end).find_map(|at| {
        let expanded = expand(words[at].to_str()?, &words[at + 1])?;
        Some([&words[..at], &expanded, &words[at + 1..]].concat())
    })
}

/// The long form of a word such as `-o`, `-no`, `-ojson` or `-o=json`, if it sets a format.
fn expand(word: &str, next: &OsStr) -> Option<Vec<OsString>> {
    let (switches, attached) = word.strip_prefix('-')?.split_once('o')?;
    let attached = attached.strip_prefix('=').unwrap_or(attached);
    let format = if attached.is_empty() { next.to_str()? } else { attached };
    if !matches!(format, "text" | "json") || !switches.chars().all(|switch| "nqv".contains(switch))
    {
        return None;
    }
    let mut words: Vec<OsString> =
        switches.chars().map(|switch| format!("-{switch}").into()).collect();
    words.push("--output".into());
    words.extend((!attached.is_empty()).then(|| attached.into()));
    Some(words)
}

fn has_output_form(command: Command, words: &[OsString]) -> bool {
    let strict = command.mut_subcommand("run", |run| {
        run.mut_arg("command", |program| program.trailing_var_arg(false).last(true))
    });
    match strict.try_get_matches_from(words) {
        Ok(matches) => matches.subcommand_name() == Some("run"),
        // An old line with a wrong value must be refused, and not run the name of its lock.
        Err(error) => {
            !matches!(error.kind(), ErrorKind::UnknownArgument | ErrorKind::MissingRequiredArgument)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str) -> OsString {
        let words = line.split(' ').map(OsString::from).collect();
        disambiguate(crate::program().command::<crate::Command>(), words).join(OsStr::new(" "))
    }

    #[test]
    fn the_old_form_selects_the_output_format() {
        for (old, new) in [
            ("lock run -o json x -- ls -o json", "lock run --output json x -- ls -o json"),
            ("lock -q run x -w 1 -o text -- ls", "lock -q run x -w 1 --output text -- ls"),
            ("lock run -no json x -- ls", "lock run -n --output json x -- ls"),
            ("lock run -ojson x -- ls", "lock run --output json x -- ls"),
            ("lock run -o=json x -- ls", "lock run --output json x -- ls"),
            ("lock run -o json x -w soon -- ls", "lock run --output json x -w soon -- ls"),
        ] {
            assert_eq!(read(old), new);
        }
    }

    #[test]
    fn all_other_lines_stay_as_they_are() {
        for line in [
            "lock run -o json -- ls",
            "lock run -o json ls",
            "lock run -o json git log -- file",
            "lock run -o x -- ls -o json",
            "lock run x kubectl -o json -- y",
            "lock -o json run x -- ls",
            "lock once run --every 1h -o json -- x",
        ] {
            assert_eq!(read(line), line);
        }
    }
}
