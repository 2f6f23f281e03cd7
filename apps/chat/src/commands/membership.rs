//! `invite`, `remove` and `who`: the members of a private room.

use chat::client::members;
use chat::machine::members::{MEMBERS_MAX, check_invited, parse_member};
use chat::machine::{PRIVATE_ROOMS_MAX, ROOMS_PER_CREATOR_MAX};
use chat::{ChatCommand, ChatError, ChatService};
use clap::Args;
use paxos_actors::client::{Read, ReadLevel};
use paxos_app::exit::{Exit, Fault};
use paxos_app::options::{Common, ReadOption};
use paxos_app::output::Output;
use serde::Serialize;
use utoipa::ToSchema;

use crate::commands::shared::{escaped, parse_room};

pub const INVITE_EXAMPLES: &str = "\
Examples:
  chat invite plans bob --identity my-cluster/ada
  chat invite plans http    (all users of the page)
  chat invite plans client/bob -o json";

pub const REMOVE_EXAMPLES: &str = "\
Examples:
  chat remove plans bob --identity my-cluster/ada
  chat remove plans ada --identity my-cluster/admin
  chat remove plans http -o json";

const WHO_EXAMPLES: &str = "\
Examples:
  chat who plans --identity my-cluster/ada
  chat who plans -o json
  chat who plans --read stale --via 2";

#[derive(Args, Debug)]
pub struct ChangeRoomMember {
    /// Name of the room
    #[arg(value_parser = parse_room)]
    room: String,

    /// Name in the certificate of a client, or an identity such as `http`
    #[arg(value_parser = parse_member)]
    member: String,

    #[command(flatten)]
    common: Common,
}

/// Print the members of a private room
#[derive(Args, Debug)]
#[command(after_help = WHO_EXAMPLES)]
pub struct ListRoomMembers {
    /// Name of the room
    #[arg(value_parser = parse_room)]
    room: String,

    #[command(flatten)]
    read: ReadOption,

    #[command(flatten)]
    common: Common,
}

/// A change of the members of a room.
#[derive(Serialize, ToSchema)]
pub struct RoomMember<'a> {
    pub room: &'a str,
    /// An identity, such as `client/ada`.
    pub member: &'a str,
    /// Whether it is a member after the change.
    pub is_member: bool,
}

/// The members of a room.
#[derive(Serialize, ToSchema)]
pub struct RoomMembers<'a> {
    pub room: &'a str,
    /// Their identities. The list is empty if the room is not private.
    pub members: Vec<String>,
}

impl ChangeRoomMember {
    /// Adds or removes the member. The removal of a name that was no member exits with 1, because
    /// the member that was meant still has its access.
    ///
    /// # Errors
    /// Client errors, or an error if a limit is reached.
    pub fn run(&self, is_member: bool, output: &Output) -> anyhow::Result<Exit> {
        if is_member {
            check_invited(&self.member).map_err(Fault::usage)?;
        }
        let change = RoomMember { room: &self.room, member: &self.member, is_member };
        let command = change.command();
        let (is_unknown, reply) = self.common.with_client(async |client| {
            // The reply to a removal does not say whether it has found the member.
            let is_unknown = !is_member && {
                let before = members(client, &self.room, ReadLevel::Linearizable).await?;
                !before.answer.contains(&self.member)
            };
            Ok((is_unknown, client.typed::<ChatService>()?.execute(&command).await?))
        })?;
        reply.map_err(|error| Fault::new(Exit::CheckFailed, explain(&error)))?;
        let RoomMember { room, member, .. } = change;
        let text = match (is_member, is_unknown) {
            (true, _) => format!("{member} is a member of {room}"),
            (false, false) => format!("{member} is no longer a member of {room}"),
            (false, true) => {
                format!("{member} was not a member of {room}: `who` lists the members")
            }
        };
        output.result(escaped(&text), &change)?;
        Ok(if is_unknown { Exit::CheckFailed } else { Exit::Done })
    }
}

impl ListRoomMembers {
    /// Reads the members and prints them.
    ///
    /// # Errors
    /// Client errors.
    pub fn run(&self, output: &Output) -> anyhow::Result<Exit> {
        let room = &self.room;
        let Read { answer, source } = self.common.with_client(async |client| {
            Ok(members(client, room, self.read.apply_to(client)?).await?)
        })?;
        if answer.is_empty() {
            output.message(format_args!(
                "{} has no members: it is public, closed or unused",
                escaped(room)
            ));
        }
        let lines: Vec<_> = answer.iter().map(|member| escaped(member)).collect();
        output.answer(&lines.join("\n"), &RoomMembers { room, members: answer }, source)?;
        Ok(Exit::Done)
    }
}

impl RoomMember<'_> {
    /// The command that makes this change.
    pub fn command(&self) -> ChatCommand {
        let room = self.room.to_owned();
        let member = self.member.to_owned();
        if self.is_member {
            ChatCommand::Invite { room, member }
        } else {
            ChatCommand::Remove { room, member }
        }
    }
}

/// What an error means in the reply to [`ChatCommand::Invite`].
pub fn explain(error: &ChatError) -> String {
    match error {
        ChatError::Count { .. } => format!("the room has {MEMBERS_MAX} members: remove one first"),
        ChatError::TooMany => format!(
            "the limit of {PRIVATE_ROOMS_MAX} private rooms, or of {ROOMS_PER_CREATOR_MAX} for \
             each creator, is reached: ask an admin to remove all members of one"
        ),
        other => other.to_string(),
    }
}
