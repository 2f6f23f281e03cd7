//! A whole program for a service: the operator commands, `command`, `query`, `dev`, and the
//! subcommands of its author.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;
use std::rc::Rc;
use std::sync::Arc;
use std::{env, io};

use clap::{ArgMatches, Args, Command, FromArgMatches, Subcommand};
use paxos_actors::http::{
    HttpCallerOf, HttpError, HttpLogin, LoginResult, Method, RouteInput, RouteOutput, Routes,
};
use paxos_actors::internal::with_program_version;
use paxos_actors::node::bootstrap::Preset;
use paxos_actors::{
    ClientOf, DeliveryResult, DiskStateMachine, NodeBuilder, NodeHandle, NodeOf, OnDisk,
};
use paxos_core::internal::MethodKind;
use paxos_core::{Outbox, StateMachine};
use serde::de::DeserializeOwned;

use crate::cli::exit::Exit;
use crate::cli::options::declare_service;
use crate::cli::output::Output;
use crate::cli::{app, logging};
use crate::subcommands::backup::StateConversion;
use crate::subcommands::commands::{BuiltIn, print_completions};
use crate::subcommands::methods::with_methods;
use crate::subcommands::node_setup::NodeSetup;
use crate::subcommands::serve::ServeCommand;
use crate::subcommands::versions::long_version;

const EXAMPLES: &str = "\
Examples:
  {app} dev
  {app} status --cluster dev/cluster.toml
  {app} init    # with PAXOS_PEERS and PAXOS_SECRET, once all hosts run `serve`";

/// Runs a whole program for the service `S`. [`program()`] adds options and subcommands.
///
/// ```no_run
/// # fn example<Store: paxos_actors::StateMachine>() -> std::process::ExitCode {
/// paxos_app::main::<Store>()
/// # }
/// ```
pub fn main<S: StateMachine>() -> ExitCode {
    Program::<S>::new().run()
}

/// [`Program::new`]. If `S` is no service, the compiler names the remedy only for this form.
pub fn program<S: StateMachine>() -> Program<S> {
    Program::new()
}

/// The program of the service `S`. Without any option, it is [`main`].
#[must_use]
pub struct Program<S: StateMachine> {
    name: &'static str,
    version: &'static str,
    preset: Preset,
    nodes: NodeSetup<S>,
    serve: Option<Serve>,
    conversion: Option<StateConversion>,
    is_failure: fn(&S::Reply) -> bool,
    /// Whether the command line is that of the process, so that a child would run the same command.
    has_process_words: bool,
}

type Serve = fn(&ServeCommand) -> anyhow::Result<Exit>;

#[derive(Subcommand)]
enum NoSubcommands {}

enum Selected<C> {
    Own(C),
    BuiltIn(Box<BuiltIn>),
}

impl<S: StateMachine> Default for Program<S> {
    fn default() -> Self {
        Self::new()
    }
}

impl<S: StateMachine> Program<S> {
    /// A program with the name of its file. Its version is that of the package of its actor, or
    /// else that of its service.
    pub fn new() -> Self {
        let file = PathBuf::from(env::args_os().next().unwrap_or_default());
        let name = file.file_name().and_then(|name| name.to_str()).unwrap_or(S::NAME);
        let of_package = S::ACTOR.and_then(|actor| actor.program_version);
        Program {
            // clap needs static texts.
            name: name.to_owned().leak(),
            version: of_package.unwrap_or_else(|| S::VERSION.to_string().leak()),
            preset: Preset::default(),
            nodes: NodeSetup::new(),
            serve: None,
            conversion: None,
            is_failure: |_| false,
            has_process_words: false,
        }
    }

    /// Sets the name and the version in help texts and errors. `status` shows that version too.
    pub fn named(self, name: &'static str, version: &'static str) -> Self {
        Program { name, version, ..self }.node(move |node| with_program_version(node, version))
    }

    /// Sets the defaults of the clusters that `init`, `restore` and `dev` create.
    pub fn preset(self, preset: Preset) -> Self {
        Program { preset, ..self }
    }

    /// Lets `command` exit with 1 for these replies, as it does for an `Err`.
    pub fn failures(self, is_failure: fn(&S::Reply) -> bool) -> Self {
        Program { is_failure, ..self }
    }

    /// Adds a path to the HTTP server of each node: see [`NodeBuilder::route`].
    pub fn route<A: RouteInput, R: RouteOutput>(
        self,
        method: Method,
        path: &str,
        handler: impl AsyncFn(HttpCallerOf<S>, A) -> Result<R, HttpError> + Send + Sync + 'static,
    ) -> Self {
        let handler = Arc::new(handler);
        let path = path.to_owned();
        self.node(move |node| {
            let handler = handler.clone();
            node.route(method.clone(), &path, async move |caller, input: A| {
                handler(caller, input).await
            })
        })
    }

    /// Adds paths to the HTTP server of each node, and to its page.
    pub fn routes(mut self, routes: Routes) -> Self {
        self.nodes.routes.push(routes);
        self
    }

    /// Names the user of each HTTP request: see [`NodeBuilder::authenticate_with`].
    pub fn authenticate_with(
        self,
        user_of: impl AsyncFn(&HttpLogin<'_>, ClientOf<S>) -> LoginResult + Send + Sync + 'static,
    ) -> Self {
        let user_of = Arc::new(user_of);
        self.node(move |node| {
            let user_of = user_of.clone();
            node.authenticate_with(async move |login, client| user_of(login, client).await)
        })
    }

    /// Changes each node before it starts, for example to give it a failure detector.
    pub fn node(mut self, change: impl Fn(NodeBuilder<S>) -> NodeBuilder<S> + 'static) -> Self {
        self.nodes.options.push(Box::new(change));
        self
    }

    /// Runs a task beside each node, on an actix `System`. It is cancelled when the node stops. If
    /// it fails or panics, the node stops and the program exits with an error.
    pub fn task(self, task: impl AsyncFn(NodeOf<S>) -> anyhow::Result<()> + 'static) -> Self {
        let task = Rc::new(task);
        self.on_node(move |node| {
            let task = task.clone();
            async move { task(node.typed()?).await }
        })
    }

    /// Runs a task during each leadership of each node: see [`NodeOf::lead`]. If it panics, the
    /// node stops and the program exits with an error.
    pub fn lead(self, task: impl AsyncFn(ClientOf<S>, u64) + 'static) -> Self {
        self.task(async move |node| {
            node.lead(|client, fence| task(client, fence)).await;
            Ok(())
        })
    }

    /// Passes the effects of an outbox to `handler`, on the leader: see [`NodeOf::deliver`].
    pub fn deliver<E: DeserializeOwned + 'static>(
        self,
        outbox: Outbox<E>,
        handler: impl AsyncFn(E, u64) -> DeliveryResult + 'static,
    ) -> Self {
        self.task(async move |node| {
            node.deliver(outbox, |effect, id| handler(effect, id)).await;
            Ok(())
        })
    }

    /// Like [`Program::task`], with a handle that lacks the types of the service.
    pub fn on_node<F>(mut self, task: impl Fn(NodeHandle) -> F + 'static) -> Self
    where
        F: Future<Output = anyhow::Result<()>> + 'static,
    {
        self.nodes.tasks.0.push(Box::new(move |node| Box::pin(task(node))));
        self
    }

    /// Replaces what `serve` does.
    pub fn serve_with(self, serve: fn(&ServeCommand) -> anyhow::Result<Exit>) -> Self {
        Program { serve: Some(serve), ..self }
    }

    /// Runs the command in the arguments of the process.
    pub fn run(self) -> ExitCode {
        self.run_with(|none: NoSubcommands, _| -> anyhow::Result<Exit> { match none {} })
    }

    /// Like [`Program::run`], with the subcommands `C`, which `run` executes. The doc comment and
    /// the `after_help` of `C` describe the program.
    ///
    /// A subcommand of `C` replaces a built-in one with the same name. So further built-in commands
    /// in a later release break no program.
    ///
    /// The errors of this framework select their exit codes. The subcommands of the example apps in
    /// the repository use these items:
    ///
    /// | to | use |
    /// |---|---|
    /// | print a result as text or JSON | `Output::result`, or `Output::answer` with `ReadOption` |
    /// | write to stderr | `Output::message`, or `Output::warning` if it must not get lost |
    /// | run asynchronous code with a client | `paxos_app::block_on` and `Common::client` |
    /// | watch until a signal arrives or the pipe closes | `Output::while_read` |
    /// | tell the user of a watch about an outage | `Output::with_outage_reports` |
    /// | finish some work after a signal | `exit::Signals` |
    /// | accept a duration such as `10` or `250ms` | `options::parse_seconds` |
    /// | read a variable of the environment, as the commands do | `Variables::ENVIRONMENT` |
    /// | decode the events of a watcher | `Watcher::next_as` |
    /// | refuse a cluster of another service before the first call | `Client::check_service` |
    /// | learn the members | `Client::member_addresses`, or `read_index` and `members_at` |
    /// | learn which of them have the state | `MemberRole::learns` |
    /// | give a child process a credential | `ClusterSecret::brief_client` |
    /// | keep the secret from it | `ClusterSecret::VARIABLES` |
    pub fn run_with<C: Subcommand, E: Into<ExitCode>>(
        self,
        run: impl FnOnce(C, &Output) -> anyhow::Result<E>,
    ) -> ExitCode {
        self.run_words(env::args_os().collect(), run)
    }

    /// Like [`Program::run_with`], with these words as the command line. The first one is the name
    /// of the program. With other words than those of the process, `dev` restarts no node.
    pub fn run_words<C: Subcommand, E: Into<ExitCode>>(
        mut self,
        words: Vec<OsString>,
        run: impl FnOnce(C, &Output) -> anyhow::Result<E>,
    ) -> ExitCode {
        declare_service::<S>();
        self.has_process_words = env::args_os().eq(words.iter().cloned());
        app::run_parsed(self.command::<C>(), words, select::<S, C>, |(output, selected)| {
            match selected {
                Selected::Own(command) => {
                    logging::start(&output, "error");
                    run(command, &output).map(Into::into)
                }
                Selected::BuiltIn(command) => {
                    self.run_built_in(&command, &output, &|| self.command::<C>()).map(Into::into)
                }
            }
        })
    }

    /// The whole command line with the subcommands `C`.
    pub fn command<C: Subcommand>(&self) -> Command {
        let about = format!("The replicated service {}", S::NAME);
        let line = Output::augment_args(Command::new(self.name))
            .version(self.version)
            .long_version(long_version::<S>(self.version))
            .about(about)
            .long_about(None)
            .after_help(EXAMPLES);
        with_built_in::<S>(C::augment_subcommands(line))
    }

    fn run_built_in(
        &self,
        command: &BuiltIn,
        output: &Output,
        line: &dyn Fn() -> Command,
    ) -> anyhow::Result<Exit> {
        logging::start(output, command.log_level());
        let preset = self.preset.clone();
        match command {
            BuiltIn::Dev(dev) if self.has_process_words && dev.wants_restarts()? => {
                dev.run_with_restarts(output)
            }
            BuiltIn::Dev(dev) => dev.run(preset, &self.nodes, output),
            BuiltIn::Command(command) => command.run::<S>(self.is_failure, output),
            BuiltIn::Query(query) => query.run::<S>(output),
            BuiltIn::Init(init) => init.run::<S>(preset, output),
            BuiltIn::Serve(command) if let Some(serve) = self.serve => serve(command),
            BuiltIn::Serve(serve) => serve.run(preset, &self.nodes),
            BuiltIn::Status(status) => status.run(output),
            BuiltIn::Dash(dash) => dash.run(),
            BuiltIn::Doctor(doctor) => doctor.run::<S>(output),
            BuiltIn::Members(members) => members.run(output),
            BuiltIn::Certs(certs) => certs.run(output),
            BuiltIn::Leader(leader) => leader.run(output),
            BuiltIn::Snapshot(snapshot) => snapshot.run::<S>(output),
            BuiltIn::Backup(backup) => backup.run::<S>(output),
            BuiltIn::Restore(restore) => restore.run::<S>(preset, self.conversion.as_ref(), output),
            BuiltIn::Log(log) => log.run::<S>(output),
            BuiltIn::Completions { shell } => print_completions(*shell, line()),
            BuiltIn::Migrate(migrate) => migrate.run::<S>(output),
            BuiltIn::Lease(lease) => lease.run(output),
            BuiltIn::Keys(keys) => keys.run(output),
            BuiltIn::Drops(command) => command.run(output),
            BuiltIn::Pending(command) => command.run::<S>(output),
            BuiltIn::Replicas(command) => command.run(output),
            BuiltIn::Export(command) => command.run::<S>(output),
            BuiltIn::ManPages(command) => command.run(line()),
            // The check has run before any command does.
            BuiltIn::CheckVariables => Ok(Exit::Done),
        }
    }
}

impl<D: DiskStateMachine> Program<OnDisk<D>> {
    /// Lets `restore` also take the backups of the service `Old`, whose state is in memory.
    /// `convert` writes that state into a new store, with the method `fill` of a ready store.
    ///
    /// Sessions and idempotency keys stay, with their replies. So `restore` fails unless the new
    /// actor has all names of the old one, or both services have the same type of replies.
    pub fn convert_from<Old: StateMachine>(
        self,
        convert: impl Fn(Old, &mut D) -> io::Result<()> + 'static,
    ) -> Self {
        Program { conversion: Some(StateConversion::new(convert)), ..self }
    }
}

fn is_built_in<S: StateMachine>(name: &str) -> bool {
    BuiltIn::has_subcommand(name) && (name != "export" || S::HAS_PLAIN_FILES)
}

/// Adds the built-in subcommands that have no replacement, and the table of exit codes.
fn with_built_in<S: StateMachine>(mut line: Command) -> Command {
    let built_in = BuiltIn::augment_subcommands(Command::new(""));
    for command in built_in.get_subcommands() {
        let name = command.get_name();
        if is_built_in::<S>(name) && line.find_subcommand(name).is_none() {
            let last = line.get_subcommands().map(Command::get_display_order).max();
            let place = last.map_or(0, |last| last + 1);
            let command = command.clone().display_order(place);
            let command = match (S::ACTOR, name) {
                (Some(actor), "command") => {
                    with_methods(command, line.get_name(), actor, MethodKind::Command)
                }
                (Some(actor), "query") => {
                    with_methods(command, line.get_name(), actor, MethodKind::Query)
                }
                _ => command,
            };
            line = line.subcommand(command);
        }
    }
    let examples = line.get_after_help().map(ToString::to_string).unwrap_or_default();
    let line = line.after_help(format!("{examples}\n\n{}", Exit::table()));
    app::with_own_name(line.subcommand_required(true).arg_required_else_help(true))
}

fn select<S: StateMachine, C: Subcommand>(
    matches: &ArgMatches,
) -> Result<(Output, Selected<C>), clap::Error> {
    let name = matches.subcommand_name().unwrap_or_default();
    let is_own = C::augment_subcommands(Command::new("")).find_subcommand(name).is_some();
    let selected = if is_own || !is_built_in::<S>(name) {
        Selected::Own(C::from_arg_matches(matches)?)
    } else {
        Selected::BuiltIn(BuiltIn::from_arg_matches(matches)?.into())
    };
    Ok((Output::from_arg_matches(matches)?, selected))
}

#[cfg(test)]
mod tests;
