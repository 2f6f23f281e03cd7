//! The program of the store. It has every command of a service, such as `dev`, `serve`, `command`
//! and `query`.

use std::process::ExitCode;

use disk_kv::{EitherStore, StoreReply};
use paxos_actors::OnDisk;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    paxos_app::program::<OnDisk<EitherStore>>().failures(|reply| *reply != StoreReply::Done).run()
}
