//! The methods of an actor on the command line, as in `command pay from=ada to=bob amount=30`.
//!
//! The arguments are words and no flags, which could collide with `--identity` or `--timeout`.

use clap::builder::{Resettable, StyledStr};
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};
use paxos_actors::http::HttpError;
use paxos_actors::internal::MethodCall;
use paxos_core::internal::{ActorMethod, ActorTable, MethodKind, printable};

use crate::cli::exit::Fault;

const WORDS: &str = "arguments";

const FORMS: &str = "A list or a struct is JSON, as in 'ids=[1,2]'. Instead of these words, you \
                     can write one JSON object with all arguments, or - to read it from stdin.";

/// The subcommand of a method, and the words after it. It adds no option.
#[derive(Debug)]
pub(super) struct SelectedMethod {
    /// `None` if the first word is no method.
    name: Option<String>,
    words: Vec<String>,
}

impl SelectedMethod {
    /// The method with its arguments. `read` gives the JSON that a single word stands for.
    pub(super) fn call(
        &self,
        actor: &ActorTable,
        kind: MethodKind,
        read: impl FnOnce(&str) -> Result<String, Fault>,
    ) -> Result<Option<(&'static ActorMethod, MethodCall)>, Fault> {
        let SelectedMethod { name: Some(name), words } = self else { return Ok(None) };
        let method = actor.method(kind, name).expect("each subcommand is a method");
        let usage = |error: HttpError| Fault::usage(error.to_string());
        if let [word] = &words[..]
            && (word == "-" || word.starts_with('{'))
        {
            let call = MethodCall::of_json(method, read(word)?.as_bytes()).map_err(usage)?;
            return Ok(Some((method, call)));
        }
        let mut call = MethodCall::of_json(method, b"{}").map_err(usage)?;
        for word in words {
            let Some((argument, text)) = word.split_once('=') else {
                return Err(Fault::usage(format!(
                    "`{}` names no argument: write {name} {}",
                    printable(word),
                    words_of(method)
                )));
            };
            call.add_text(argument, text).map_err(usage)?;
        }
        Ok(Some((method, call)))
    }

    /// A whole command or query as JSON is one word.
    pub(super) fn refuse_further_words(&self) -> Result<(), Fault> {
        let Some(word) = self.words.first() else { return Ok(()) };
        Err(Fault::usage(format!("unexpected argument `{}` after the JSON", printable(word))))
    }
}

impl FromArgMatches for SelectedMethod {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let last = matches.subcommand().map_or(matches, |(_, method)| method);
        // Only an actor has these words.
        let words = last.try_get_many(WORDS).ok().flatten().into_iter().flatten();
        let name = matches.subcommand_name().map(str::to_owned);
        Ok(SelectedMethod { name, words: words.cloned().collect() })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for SelectedMethod {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}

/// Gives the subcommand `command` or `query` one subcommand for each method.
pub(crate) fn with_methods(
    parent: Command,
    app: &str,
    actor: &ActorTable,
    kind: MethodKind,
) -> Command {
    let methods = public_methods(actor, kind).map(|method| subcommand_of(app, method));
    parent
        // So an option may stand before or after the name of the method.
        .mut_args(|arg| if arg.is_positional() { arg.hide(true) } else { arg.global(true) })
        // Otherwise clap would complain about the words after a misspelt name, not about the name.
        .arg(Arg::new(WORDS).num_args(1..).hide(true))
        .subcommands(methods)
        .subcommand_negates_reqs(true)
        .subcommand_help_heading("Methods")
        .subcommand_value_name("METHOD")
        .disable_help_subcommand(true)
        .arg_required_else_help(true)
        .after_help(examples(app, actor, kind))
        .override_usage(format!("{app} {} [OPTIONS] <METHOD> [NAME=VALUE]...", kind.name()))
}

/// Shows the first method in each form.
fn examples(app: &str, actor: &ActorTable, kind: MethodKind) -> String {
    let Some(method) = public_methods(actor, kind).next() else { return String::new() };
    let call = format!("{app} {} {}", kind.name(), method.name);
    let required = method.arguments.iter().filter(|argument| !argument.is_optional);
    let words: String = required
        .map(|argument| format!(" {}={}", argument.name, argument.name.to_uppercase()))
        .collect();
    format!(
        "Examples:\n  {call} --help\n  {call}{words} --cluster dev/cluster.toml\n  \
         {call} - < arguments.json"
    )
}

/// The error for a word that is neither a method of this kind nor JSON.
pub(super) fn unknown_method(actor: &ActorTable, kind: MethodKind, word: &str) -> Fault {
    if let Some(method) = actor.public_methods().find(|method| method.name == word) {
        let own = method.kind.name();
        return Fault::usage(format!("`{word}` is a {own}: write `{own} {word}`"));
    }
    let names: Vec<_> = public_methods(actor, kind).map(|method| method.name).collect();
    let known = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
    Fault::usage(format!(
        "there is no {} `{}`: the service has {known}",
        kind.name(),
        printable(word)
    ))
}

fn public_methods(
    actor: &ActorTable,
    kind: MethodKind,
) -> impl Iterator<Item = &'static ActorMethod> + use<> {
    actor.public_methods().filter(move |method| method.kind == kind)
}

fn subcommand_of(app: &str, method: &ActorMethod) -> Command {
    let summary = method.doc.split("\n\n").next().unwrap_or_default().replace('\n', " ");
    let words = Arg::new(WORDS).value_name("NAME=VALUE").num_args(1..).hide(true);
    let usage =
        format!("{app} {} {} [OPTIONS] {}", method.kind.name(), method.name, words_of(method));
    Command::new(method.name)
        .about(summary)
        .override_usage(usage.trim_end().to_owned())
        .help_template("{about-section}\n{usage-heading} {usage}\n\n{before-help}{all-args}")
        .long_about(method.doc)
        .before_help(
            arguments_of(method).map(StyledStr::from).map_or(Resettable::Reset, Resettable::Value),
        )
        .arg(words)
}

/// Such as `key=<String> [ttl=<Option<u32>>]`.
fn words_of(method: &ActorMethod) -> String {
    let words = method.arguments.iter().map(|argument| {
        let word = format!("{}=<{}>", argument.name, argument.type_name);
        if argument.is_optional { format!("[{word}]") } else { word }
    });
    words.collect::<Vec<_>>().join(" ")
}

fn arguments_of(method: &ActorMethod) -> Option<String> {
    let width = method.arguments.iter().map(|argument| argument.name.len()).max()?;
    let mut text = "Arguments:\n".to_owned();
    for argument in method.arguments {
        let line = format!("  {:width$}  {}", argument.name, argument.doc.replace('\n', " "));
        text.extend([line.trim_end(), "\n"]);
    }
    Some(format!("{text}\n{FORMS}"))
}
