//! The entry point of every app: parses the command line, runs the command, sets the exit code.

use std::backtrace::Backtrace;
use std::ffi::{OsStr, OsString};
use std::future::Future;
use std::panic;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Arg, ArgMatches, Command, CommandFactory, Parser};
use paxos_net::Variables;
use tokio::time::{sleep, timeout};

use crate::cli::escape::escape_error;
use crate::cli::exit::Exit;
use crate::cli::output::OutputFormat;
use crate::cli::stderr;

/// The placeholder for the app's name in help examples.
const APP: &str = "{app}";

/// Like `--help`, these commands work with any variables.
const HELP_COMMANDS: [&str; 2] = ["completions", "man-pages"];

/// The interval between two checks of [`poll`].
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// Parses these words as the command line, and runs the command. An error is printed to stderr,
/// prefixed with the name of the app, and [`Exit::of`] maps it to the exit code.
pub fn run_with<C: Parser + CommandFactory, E: Into<ExitCode>>(
    words: Vec<OsString>,
    run: impl FnOnce(C) -> anyhow::Result<E>,
) -> ExitCode {
    run_parsed(command::<C>(), words, C::from_arg_matches, run)
}

/// Like [`run_with`], for a command line that is put together at run time.
pub(crate) fn run_parsed<L, E: Into<ExitCode>>(
    command: Command,
    words: Vec<OsString>,
    read: impl FnOnce(&ArgMatches) -> Result<L, clap::Error>,
    run: impl FnOnce(L) -> anyhow::Result<E>,
) -> ExitCode {
    set_panic_hook();
    stderr::use_json(asks_for_json_log(&words));
    let name = command.get_name().to_owned();
    let parsed = parse(command, words).and_then(|matches| {
        // A mistyped variable comes first, because it may be the reason for a missing option.
        let is_exempt = matches.subcommand_name().is_some_and(|name| HELP_COMMANDS.contains(&name));
        match Variables::ENVIRONMENT.check().and(OutputFormat::of_log_variable()) {
            Err(error) if !is_exempt => Ok(Err(error)),
            _ => read(&matches).map(Ok),
        }
    });
    let line = match parsed {
        Ok(line) => line,
        Err(error) if error.use_stderr() => {
            // With its colors, clap would also print the control characters of a wrong value.
            stderr::write_error(&escape_error(&error.render().to_string()));
            return Exit::Usage.into();
        }
        Err(help) => {
            help.print().ok();
            return Exit::Done.into();
        }
    };
    let result = line.map_err(anyhow::Error::from).and_then(run);
    let code = result.map(Into::into).unwrap_or_else(|error| {
        let exit = Exit::of(&error);
        // The reader closed the pipe on purpose, as `head` does. That is not worth a message.
        if exit != Exit::ClosedPipe {
            stderr::write_error(&escape_error(&format!("{name}: {}\n", describe(&error))));
        }
        exit.into()
    });
    stderr::flush();
    code
}

/// Reads `--log` before clap does, because an error in the command line needs its format too.
fn asks_for_json_log(words: &[OsString]) -> bool {
    let mut format = None;
    let mut words = words.iter().take_while(|word| *word != "--");
    while let Some(word) = words.next() {
        if word == "--log" {
            format = words.next().cloned();
        } else if let Some(value) = word.to_string_lossy().strip_prefix("--log=") {
            format = Some(value.into());
        }
    }
    match format {
        Some(format) => format == "json",
        None => OutputFormat::of_log_variable() == Ok(OutputFormat::Json),
    }
}

/// The default hook would block if stderr is a full pipe, and would log the data in a message.
fn set_panic_hook() {
    panic::set_hook(Box::new(|panic| {
        let text = paxos_actors::internal::hidden_panic(panic).unwrap_or_else(|| panic.to_string());
        stderr::write_error(&escape_error(&format!("{text}\n{}\n", Backtrace::capture())));
    }));
    paxos_actors::internal::set_abort_writer(stderr::write_error);
}

/// An error and its causes. Many errors quote their cause, which is then not repeated.
fn describe(error: &anyhow::Error) -> String {
    let mut text = error.to_string();
    for cause in error.chain().skip(1).map(ToString::to_string) {
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}

/// Parses the command line. Options of a subcommand may also stand before it.
fn parse(command: Command, words: Vec<OsString>) -> Result<ArgMatches, clap::Error> {
    let words = with_options_after_subcommand(&command, words);
    without_empty_variables(command).try_get_matches_from(words)
}

/// The options of a user's program may have variables that clap reads. Like ours, they count as not
/// set if they are empty, as in a file of variables that is not filled in.
fn without_empty_variables(command: Command) -> Command {
    let is_empty =
        |arg: &Arg| arg.get_env().and_then(std::env::var_os).is_some_and(|value| value.is_empty());
    command
        .mut_args(|arg| if is_empty(&arg) { arg.env(None) } else { arg })
        .mut_subcommands(without_empty_variables)
}

/// Moves unknown options from the front to the place after the subcommand. Each may have a value.
fn with_options_after_subcommand(command: &Command, words: Vec<OsString>) -> Vec<OsString> {
    let mut kept = Vec::new();
    let mut moved = Vec::new();
    let mut rest = words.into_iter().peekable();
    kept.extend(rest.next());
    while let Some(option) = rest.next_if(|word| word.as_encoded_bytes().starts_with(b"-")) {
        let known = command.get_arguments().find(|known| is_option(known, &option));
        let has_value = match known {
            Some(known) => known.get_action().takes_values(),
            None => rest.peek().is_some_and(|next| command.find_subcommand(next).is_none()),
        };
        let has_value = has_value && !option.as_encoded_bytes().contains(&b'=');
        let target = if known.is_some() || option == "--help" { &mut kept } else { &mut moved };
        target.push(option);
        target.extend(rest.next_if(|_| has_value));
    }
    let mut last = command;
    while let Some(next) = rest.peek().and_then(|word| last.find_subcommand(word)) {
        last = next;
        kept.extend(rest.next());
    }
    kept.into_iter().chain(moved).chain(rest).collect()
}

/// Whether a word is this option, also with its value after `=`.
fn is_option(known: &Arg, word: &OsStr) -> bool {
    let word = word.to_string_lossy();
    let name = word.split('=').next().unwrap_or_default();
    known.get_long().is_some_and(|long| name.strip_prefix("--") == Some(long))
        || known.get_short().is_some_and(|short| name.strip_prefix('-') == Some(&short.to_string()))
}

/// The command line `C`, with the app's name filled in where help examples have a placeholder.
pub fn command<C: CommandFactory>() -> Command {
    with_own_name(C::command())
}

/// Fills the name of a command into its help examples.
pub(crate) fn with_own_name(command: Command) -> Command {
    let name = command.get_name().to_owned();
    with_name(command, &name)
}

fn with_name(command: Command, app: &str) -> Command {
    let after = command.get_after_help().map(ToString::to_string);
    let command = command.mut_subcommands(|sub| with_name(sub, app));
    match after {
        Some(text) => command.after_help(text.replace(APP, app)),
        None => command,
    }
}

/// Runs the asynchronous part of a subcommand on the current thread, in a new runtime of tokio.
///
/// # Errors
/// The errors of the command, or a failure to start the runtime.
pub fn block_on<T>(command: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(command)
}

/// Repeats a check until it returns a value. Returns `None` if that takes longer than `limit`.
pub async fn poll<T>(limit: Duration, mut check: impl AsyncFnMut() -> Option<T>) -> Option<T> {
    let found = async {
        loop {
            if let Some(found) = check().await {
                return found;
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(limit, found).await.ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::subcommands::commands::BuiltIn;

    #[derive(Parser)]
    #[command(name = "tally")]
    struct Line {
        #[command(flatten)]
        _output: crate::cli::output::Output,
        #[command(subcommand)]
        _command: BuiltIn,
    }

    /// All commands without subcommands, at any depth.
    fn leaves(command: &Command) -> Vec<&Command> {
        if command.has_subcommands() {
            command.get_subcommands().flat_map(leaves).collect()
        } else {
            vec![command]
        }
    }

    #[test]
    fn options_may_stand_before_the_subcommand() {
        for line in [
            "tally --cluster c.toml status",
            "tally --timeout 5 --cluster c.toml members list -o json",
            "tally -o json members list --timeout 5",
            "tally -v --cluster=c.toml -o json status --check",
        ] {
            let parsed = parse(command::<Line>(), line.split(' ').map(OsString::from).collect());
            assert!(parsed.is_ok(), "{line}: {}", parsed.err().unwrap());
        }
        // The value of an option of the app stays with it, whatever the subcommand has.
        let words = ["tally", "-o", "json", "--via", "1", "log", "dump", "x"].map(OsString::from);
        let moved = with_options_after_subcommand(&command::<Line>(), words.to_vec());
        assert_eq!(moved, ["tally", "-o", "json", "log", "dump", "--via", "1", "x"]);
        let unknown = ["tally", "--color", "red", "status"].map(OsString::from).to_vec();
        assert!(parse(command::<Line>(), unknown).err().unwrap().to_string().contains("--color"));
    }

    #[test]
    fn shared_commands_show_three_examples_with_the_name_of_the_app() {
        let command = command::<Line>();
        let leaves = leaves(&command);
        assert!(leaves.len() > 10, "{leaves:?}");
        for command in leaves.into_iter().chain(command.get_subcommands()) {
            let after = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            let examples = after.lines().filter(|line| line.starts_with("  tally ")).count();
            assert_eq!(examples, 3, "{}: {after}", command.get_name());
            assert!(!after.contains(APP), "{after}");
        }
    }
}
