//! The command line of the chat.

mod commands;
mod routes;

use std::process::ExitCode;

use clap::Subcommand;
use paxos_actors::driver::gateway::GatewayOptions;
use paxos_actors::node::bootstrap::Preset;
use paxos_actors::service::COMMAND_MAX;
use paxos_app::Program;

use chat::ChatService;

use crate::commands::delete::DeleteRoom;
use crate::commands::demo;
use crate::commands::history::ShowHistory;
use crate::commands::membership::{self, ChangeRoomMember, ListRoomMembers};
use crate::commands::rooms::ListRooms;
use crate::commands::say::SayInRoom;
use crate::commands::tail::TailRoom;
use crate::commands::verify::VerifyRoom;

#[global_allocator]
static ALLOCATOR: paxos_allocator::MiMalloc = paxos_allocator::MiMalloc;

const EXAMPLES: &str = "\
Examples:
  chat demo
  chat say tea \"who wants some?\"    (with PAXOS_PEERS, and a credential or the secret)
  chat tail tea -f";

/// A replicated chat log: every reader receives each message once and in the same order
#[derive(Subcommand)]
#[command(after_help = EXAMPLES)]
enum Command {
    Say(SayInRoom),
    Tail(TailRoom),
    History(ShowHistory),
    Rooms(ListRooms),
    Delete(DeleteRoom),
    /// Add a member to a private room, or create such a room
    ///
    /// If the name is free, this creates a private room with you and the member. Only members and
    /// admins can use it. Exit 77 if you are neither, or if a public room has this name. Only an
    /// admin can use the name of a deleted room.
    #[command(after_help = membership::INVITE_EXAMPLES)]
    Invite(ChangeRoomMember),
    /// Remove a member from a private room
    ///
    /// Only an admin can remove the last member. That deletes the room and its messages. The name
    /// then stays closed until an admin invites again. Exit 1 if it was no member.
    #[command(after_help = membership::REMOVE_EXAMPLES)]
    Remove(ChangeRoomMember),
    Who(ListRoomMembers),
    Verify(VerifyRoom),
    /// Show that readers receive every message once although the leader is killed
    ///
    /// Starts three nodes and a read replica in a temporary folder. Four clients write to one room,
    /// and three followers read it: at the leader, at another node and at the read replica. Kills
    /// the leader with SIGKILL, restarts it, and compares the acknowledged messages with those that
    /// each follower received. Exit 1 if they differ.
    #[command(after_help = demo::EXAMPLES)]
    Demo,
}

fn program() -> Program<ChatService> {
    Program::new().named("chat", env!("CARGO_PKG_VERSION")).preset(preset()).routes(routes::ROUTES)
}

fn main() -> ExitCode {
    paxos_allocator::keep_freed_memory();
    program().run_with(|command, output| {
        let exit = match command {
            Command::Say(say) => return say.run(output),
            Command::Tail(tail) => tail.run(output),
            Command::History(history) => history.run(output),
            Command::Rooms(rooms) => rooms.run(output),
            Command::Delete(delete) => delete.run(output),
            Command::Invite(change) => change.run(true, output),
            Command::Remove(change) => change.run(false, output),
            Command::Who(who) => who.run(output),
            Command::Verify(verify) => verify.run(output),
            Command::Demo => demo::run(output),
        };
        exit.map(ExitCode::from)
    })
}

/// Favours throughput: few batches in flight, with many messages in each.
fn preset() -> Preset {
    let gateway = GatewayOptions {
        batches_in_flight: 4,
        batch_bytes: COMMAND_MAX,
        ..GatewayOptions::default()
    };
    Preset { gateway, ..Preset::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<clap::ArgMatches, clap::Error> {
        program().command::<Command>().try_get_matches_from(line.split(' '))
    }

    #[test]
    fn the_command_line_is_valid() {
        program().command::<Command>().debug_assert();
    }

    #[test]
    fn documented_command_lines_parse() {
        for line in [
            "chat init --nodes 127.0.0.1:7401,127.0.0.1:7402,127.0.0.1:7403 --dir my-cluster",
            "chat serve --cluster my-cluster/cluster.toml --node 1",
            "chat say tea hello --cluster my-cluster/cluster.toml --via 127.0.0.1:7403",
            "chat say tea -",
            "chat say tea -- --help",
            "chat tail tea -f -n 5 --via 127.0.0.1:7403 --cluster my-cluster/cluster.toml",
            "chat tail tea --from start -o json",
            "chat tail tea -f --from 88211 --via 3",
            "chat history tea --before 88210 --limit 50 --read linearizable",
            "chat history tea --at-least 7",
            "chat rooms --read lease -o json",
            "chat verify --all-nodes tea",
            "chat verify tea --via 127.0.0.1:7402",
            "chat members add h4:7400 --role learner --identity my-cluster/admin",
            "chat demo",
        ] {
            let parsed = parse(line);
            assert!(parsed.is_ok(), "{line}: {}", parsed.err().unwrap());
        }
    }

    #[test]
    fn invalid_command_lines_are_rejected() {
        for line in [
            "chat say",
            "chat say tea",
            "chat say two words text here",
            "chat tail tea --from nowhere",
            "chat tail tea -n 5 --from 7",
            "chat history tea --limit 0",
            "chat history tea --before 0",
            "chat history tea --read newest",
            "chat verify --all-nodes tea --via 127.0.0.1:7402",
            "chat verify",
        ] {
            assert!(parse(line).is_err(), "{line}");
        }
    }
}
