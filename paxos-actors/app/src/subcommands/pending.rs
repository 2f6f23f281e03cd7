//! `pending`: shows and changes the scheduled messages and the effects in the outboxes.

use anyhow::Context;
use clap::{ArgGroup, Args, Subcommand};
use paxos_core::internal::{
    PendingDue, PendingEntry, PendingOrder, PendingPage, PendingQuery, PendingSelection,
    PendingState, decode_request, printable, to_json,
};
use paxos_core::{Encoding, ReadLevel, StateMachine};
use paxos_net::internal::{is_admin, order_pending, read_pending};
use paxos_net::protocol::Refused;
use paxos_net::{Client, ClientError};
use serde::Serialize;
use serde_json::{Value, json};

use crate::cli::exit::{Exit, Fault};
use crate::cli::options::Common;
use crate::cli::output::{Output, grouped};
use crate::cli::timestamp::rfc3339;

const LIST_EXAMPLES: &str = "\
Examples:
  {app} pending list
  {app} pending list --dead --cluster my-cluster/cluster.toml --identity my-cluster/admin
  {app} pending list --name receipts --limit 10000 -o json";

const RETRY_EXAMPLES: &str = "\
Examples:
  {app} pending retry 1800000000000017
  {app} pending retry --name receipts
  {app} pending retry --dead --cluster my-cluster/cluster.toml --identity my-cluster/admin";

const DISCARD_EXAMPLES: &str = "\
Examples:
  {app} pending discard 1800000000000017
  {app} pending discard --dead --name receipts
  {app} pending discard --dead --cluster my-cluster/cluster.toml --identity my-cluster/admin";

const RESUME_EXAMPLES: &str = "\
Examples:
  {app} pending resume outboxes
  {app} pending resume messages
  {app} pending resume messages expire";

const OUTBOXES_EXAMPLES: &str = "\
Examples:
  {app} pending resume outboxes
  {app} pending resume outboxes --cluster my-cluster/cluster.toml --identity my-cluster/admin
  {app} pending resume outboxes -o json";

const MESSAGES_EXAMPLES: &str = "\
Examples:
  {app} pending resume messages
  {app} pending resume messages expire
  {app} pending resume messages --cluster my-cluster/cluster.toml --identity my-cluster/admin";

/// The arguments of `pending`.
#[derive(Args, Debug)]
pub struct PendingCommand {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// List the scheduled messages and the undelivered effects, oldest first
    #[command(after_help = LIST_EXAMPLES)]
    List {
        #[command(flatten)]
        selection: SelectionOptions,

        /// The most entries to print
        #[arg(long, value_name = "N", default_value_t = 100)]
        limit: usize,

        #[command(flatten)]
        common: Common,
    },
    /// Let dead messages run again, and deliver dead effects again
    #[command(after_help = RETRY_EXAMPLES, group = SelectionOptions::required())]
    Retry {
        #[command(flatten)]
        selection: SelectionOptions,

        #[command(flatten)]
        common: Common,
    },
    /// Remove messages and effects for good; without --dead, also those that still wait
    #[command(after_help = DISCARD_EXAMPLES, group = SelectionOptions::required())]
    Discard {
        #[command(flatten)]
        selection: SelectionOptions,

        #[command(flatten)]
        common: Common,
    },
    /// Continue after a restore, or after the drop of a scheduled message
    #[command(subcommand, after_help = RESUME_EXAMPLES)]
    Resume(Resumed),
}

/// They are separate, so that the repair of a message in a trial restore sends no mail.
#[derive(Subcommand, Debug)]
enum Resumed {
    /// Let a restored cluster deliver its effects, also those that the old cluster has delivered
    /// since the backup
    #[command(after_help = OUTBOXES_EXAMPLES)]
    Outboxes {
        #[command(flatten)]
        common: Common,
    },
    /// Let suspended messages run; correct the service first, or the next one fails too
    #[command(after_help = MESSAGES_EXAMPLES)]
    Messages {
        /// Only the messages of this method [default: all]
        method: Option<String>,

        #[command(flatten)]
        common: Common,
    },
}

#[derive(Args, Debug)]
struct SelectionOptions {
    /// Only the entries with these ids
    #[arg(value_name = "ID")]
    ids: Vec<u64>,

    /// Only the entries of this method or outbox
    #[arg(long, value_name = "NAME")]
    name: Option<String>,

    /// Only the entries that have failed for good
    #[arg(long)]
    dead: bool,
}

#[derive(Serialize)]
struct ShownEntry<'a> {
    id: u64,
    /// `message` or `effect`.
    kind: &'static str,
    name: &'a str,
    /// `waiting`, `paused`, `suspended` or `dead`.
    state: &'static str,
    /// When a message is due, or since when an effect has waited.
    at_ms: u64,
    identity: Option<&'a str>,
    reason: Option<&'a str>,
    /// `null` can be a content, so the field is absent if there is no JSON form.
    #[serde(skip_serializing_if = "Option::is_none")]
    content: Option<Value>,
}

/// The JSON of an encoded command of the service.
type CommandJson = fn(&[u8]) -> Option<Value>;

impl PendingCommand {
    /// Runs the subcommand.
    ///
    /// # Errors
    /// If the caller is no admin, if the cluster does not answer, or if a change finds no entry.
    pub(crate) fn run<S: StateMachine>(&self, output: &Output) -> anyhow::Result<Exit> {
        let command_json = |bytes: &[u8]| {
            to_json(&decode_request::<S, S::Command>(bytes).ok()?).ok()?.parse().ok()
        };
        self.run_with(command_json, output)
    }

    fn run_with(&self, command_json: CommandJson, output: &Output) -> anyhow::Result<Exit> {
        let (Action::List { common, .. }
        | Action::Retry { common, .. }
        | Action::Discard { common, .. }
        | Action::Resume(Resumed::Outboxes { common } | Resumed::Messages { common, .. })) =
            &self.action;
        let identity = common.client_config()?.credentials.identity().name();
        common.with_client(async |client| {
            if !is_admin(&identity) {
                return Err(ClientError::from(Refused::NotAllowed { identity }).into());
            }
            match &self.action {
                Action::List { selection, limit, .. } => {
                    list(client, &selection.selection(), *limit, command_json, output).await
                }
                Action::Retry { selection, .. } => {
                    let order = PendingOrder::Retry(selection.selection());
                    change(client, &order, "retried", output).await
                }
                Action::Discard { selection, .. } => {
                    let order = PendingOrder::Discard(selection.selection());
                    change(client, &order, "discarded", output).await
                }
                Action::Resume(resumed) => resume(client, resumed, output).await,
            }
        })?;
        Ok(Exit::Done)
    }
}

impl SelectionOptions {
    /// A command without a selection would change every entry.
    fn required() -> ArgGroup {
        ArgGroup::new("selection").args(["ids", "name", "dead"]).required(true).multiple(true)
    }

    fn selection(&self) -> PendingSelection {
        PendingSelection { ids: self.ids.clone(), name: self.name.clone(), is_dead: self.dead }
    }
}

impl<'a> ShownEntry<'a> {
    fn new(id: u64, entry: &'a PendingEntry, page: &PendingPage, json: CommandJson) -> Self {
        let at = match entry.due {
            PendingDue::Time(time) if time >= page.time => {
                page.date.saturating_add(time.0 - page.time.0)
            }
            PendingDue::Time(time) => page.date.saturating_sub(page.time.0 - time.0),
            PendingDue::Date(date) | PendingDue::Delivery { since: date, .. } => date,
        };
        let is_effect = entry.is_effect();
        let is_suspended = || page.suspended.iter().any(|method| *method == entry.name);
        let (state, reason) = match &entry.state {
            PendingState::Dead(reason) => ("dead", Some(&**reason)),
            _ if is_effect && page.is_paused => ("paused", None),
            _ if !is_effect && is_suspended() => ("suspended", None),
            _ => ("waiting", None),
        };
        let content = &entry.content;
        ShownEntry {
            id,
            kind: if is_effect { "effect" } else { "message" },
            name: &entry.name,
            state,
            at_ms: at / 1000,
            identity: (!is_effect).then_some(&*entry.identity),
            reason,
            content: if is_effect { Encoding::decode_known(content).ok() } else { json(content) },
        }
    }

    fn line(&self) -> String {
        let ShownEntry { id, kind, name, state, .. } = self;
        let date = rfc3339(self.at_ms);
        let when = match self.identity {
            Some(identity) => format!("due {date}  as {identity}"),
            None => format!("since {date}"),
        };
        let content = self.content.as_ref().map_or("no JSON form".to_owned(), printable);
        let reason = self.reason.map(|reason| format!("\n  {reason}")).unwrap_or_default();
        format!("{id}  {kind} {name}  {state}  {when}  {content}{reason}")
    }
}

async fn list(
    client: &Client,
    selection: &PendingSelection,
    limit: usize,
    command_json: CommandJson,
    output: &Output,
) -> anyhow::Result<()> {
    let mut from = Some(0);
    let mut printed = 0;
    while let Some(first) = from {
        let query = PendingQuery::List { selection: selection.clone(), from: first };
        let page = read_page(client, &query).await?;
        for (id, entry) in &page.entries {
            if printed == limit {
                output.message("there are further entries: raise --limit, or select some");
                return Ok(());
            }
            let shown = ShownEntry::new(*id, entry, &page, command_json);
            output.result(shown.line(), &shown)?;
            printed += 1;
        }
        from = page.rest;
    }
    if printed == 0 {
        output.message("there is no such message or effect");
    }
    Ok(())
}

async fn change(
    client: &Client,
    order: &PendingOrder,
    verb: &str,
    output: &Output,
) -> anyhow::Result<()> {
    let count = order_pending(client, order).await?;
    if count == 0 {
        let which = if matches!(order, PendingOrder::Retry(_)) { "dead entry" } else { "entry" };
        let text = format!("no {which} was {verb}: see `pending list`");
        return Err(Fault::new(Exit::CheckFailed, text).into());
    }
    Ok(output.result(format!("{verb} entries: {}", grouped(count)), &json!({ verb: count }))?)
}

async fn resume(client: &Client, resumed: &Resumed, output: &Output) -> anyhow::Result<()> {
    let (order, text) = match resumed {
        Resumed::Outboxes { .. } => {
            (PendingOrder::ResumeOutboxes, "the outboxes deliver; resumed effects")
        }
        Resumed::Messages { method, .. } => {
            if let Some(method) = method {
                require_suspended(client, method).await?;
            }
            (PendingOrder::ResumeMessages(method.clone()), "the messages run; resumed messages")
        }
    };
    let count = order_pending(client, &order).await?;
    Ok(output.result(format!("{text}: {}", grouped(count)), &json!({ "resumed": count }))?)
}

/// A misspelt name must not look like a success.
async fn require_suspended(client: &Client, method: &str) -> anyhow::Result<()> {
    let query = PendingQuery::List { selection: PendingSelection::default(), from: u64::MAX };
    let PendingPage { suspended, .. } = read_page(client, &query).await?;
    if suspended.iter().any(|name| name == method) {
        return Ok(());
    }
    let others = if suspended.is_empty() { "none".to_owned() } else { suspended.join(", ") };
    let text = format!("`{}` is not suspended. Suspended methods: {others}", printable(method));
    Err(Fault::new(Exit::CheckFailed, text).into())
}

async fn read_page(client: &Client, query: &PendingQuery) -> anyhow::Result<PendingPage> {
    let page = read_pending(client, query, ReadLevel::Linearizable).await;
    page.context("cannot read the pending entries")
}
