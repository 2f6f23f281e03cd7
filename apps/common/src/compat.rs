//! Deprecated names of release 24bdc03. `docs/reference/first-release.md` lists the needed edits.
//!
//! The root of the crate re-exports this module, and a module `x` re-exports `in_x`.

#![allow(deprecated, missing_docs, reason = "each old name refers to a documented one")]
#![allow(non_upper_case_globals, reason = "constants replace renamed variants")]

use std::fmt::Display;
use std::io;

use paxos_net::client::ClusterStatus;

use crate::cli::exit::{Exit, Fault};
use crate::cli::options::Common;
use crate::cli::output::Output;
use crate::cli::timeline::Timeline;
use crate::demo::{DemoCluster, DemoResult, KilledLeader};
use crate::local_cluster::children::Children;

#[deprecated]
pub mod moment {
    pub use crate::cli::timestamp::rfc3339;

    #[deprecated(note = "use `timestamp::time_of_day`, which appends `Z`")]
    pub fn time_of_day(millis: u64) -> String {
        crate::cli::timestamp::time_of_day(millis).trim_end_matches('Z').to_owned()
    }
}

#[deprecated]
pub mod operations {
    pub use crate::subcommands::commands::ClusterCommand as Operation;
}

#[deprecated]
pub mod overview {
    #[deprecated(note = "use `Result<NodeReport, ClientError>`")]
    pub type Report = Result<paxos_net::protocol::NodeReport, paxos_net::ClientError>;

    #[deprecated(note = "use `paxos_net::client::NodeStatus`")]
    pub type NodeLine = paxos_net::client::NodeStatus;

    #[deprecated(note = "use `paxos_net::client::ClusterStatus`")]
    pub type Overview = paxos_net::client::ClusterStatus;
}

#[deprecated]
pub mod stage {
    pub use crate::demo::PART_MAX;

    #[deprecated(note = "use `demo::CATCH_UP_TIMEOUT`")]
    pub const CATCH_UP: std::time::Duration = crate::demo::CATCH_UP_TIMEOUT;

    #[deprecated(note = "use `demo::KilledLeader`")]
    pub type Fallen = crate::demo::KilledLeader;

    #[deprecated(note = "use `demo::DemoResult`")]
    pub type Show<'a> = crate::demo::DemoResult<'a>;

    #[deprecated(note = "use `demo::DemoCluster`")]
    pub type Stage = crate::demo::DemoCluster;
}

pub(crate) mod in_backup {
    #[deprecated(note = "use `backup::BackupCommand`")]
    pub type Backup = crate::subcommands::backup::BackupCommand;

    #[deprecated(note = "use `backup::RestoreCommand`")]
    pub type Restore = crate::subcommands::backup::RestoreCommand;
}

pub(crate) mod in_init {
    #[deprecated(note = "use `init::InitCommand`")]
    pub type Init = crate::subcommands::init::InitCommand;

    #[deprecated(note = "use `init::CreatedFiles`")]
    pub type Made = crate::subcommands::init::CreatedFiles;
}

pub(crate) mod in_leader {
    #[deprecated(note = "use `leader::LeaderCommand`")]
    pub type Leader = crate::subcommands::leader::LeaderCommand;
}

pub(crate) mod in_log {
    #[deprecated(note = "use `log::LogCommand`")]
    pub type Log = crate::subcommands::log::LogCommand;
}

pub(crate) mod in_members {
    #[deprecated(note = "use `members::MembersCommand`")]
    pub type Members = crate::subcommands::members::MembersCommand;
}

pub(crate) mod in_options {
    #[deprecated(note = "use the text `PAXOS_CLUSTER`")]
    pub const CLUSTER_VARIABLE: &str = "PAXOS_CLUSTER";
}

pub(crate) mod in_output {
    pub use crate::cli::output::OutputFormat as Form;
}

pub(crate) mod in_serve {
    #[deprecated(note = "use `serve::ServeCommand`")]
    pub type Serve = crate::subcommands::serve::ServeCommand;
}

pub(crate) mod in_snapshot {
    #[deprecated(note = "use `snapshot::SnapshotCommand`")]
    pub type Snapshot = crate::subcommands::snapshot::SnapshotCommand;
}

pub(crate) mod in_status {
    #[deprecated(note = "use `status::StatusCommand`")]
    pub type Status = crate::subcommands::status::StatusCommand;
}

impl Exit {
    #[deprecated(note = "use `CheckFailed`")]
    pub const No: Self = Self::CheckFailed;

    #[deprecated(note = "use `LockLost`")]
    pub const LeaseLost: Self = Self::LockLost;

    #[deprecated(note = "name the exit codes that the program needs")]
    pub const ALL: [Exit; 13] = [
        Exit::Done,
        Exit::CheckFailed,
        Exit::Usage,
        Exit::NoQuorum,
        Exit::Internal,
        Exit::Disk,
        Exit::TryAgain,
        Exit::LockLost,
        Exit::Certificate,
        Exit::Configuration,
        Exit::Interrupted,
        Exit::ClosedPipe,
        Exit::Terminated,
    ];
}

impl Common {
    #[deprecated(note = "use `require_cluster_option`")]
    pub fn refuse_strays(&self) -> Result<(), Fault> {
        self.require_cluster_option()
    }
}

impl Output {
    #[deprecated(note = "use `message`")]
    pub fn remark(&self, text: impl Display) {
        self.message(text);
    }
}

impl Timeline {
    #[deprecated(note = "use `print`")]
    pub fn tell(&self, event: impl Display) -> io::Result<()> {
        self.print(event)
    }
}

impl Children {
    #[deprecated(note = "use `status`")]
    pub async fn overview(&self) -> ClusterStatus {
        self.status().await
    }
}

impl DemoCluster {
    #[deprecated(note = "use `run_load`")]
    pub async fn work(
        &self,
        count: impl Fn() -> u64,
        enough: u64,
        done: &str,
    ) -> anyhow::Result<()> {
        self.run_load(count, enough, done).await
    }

    #[deprecated(note = "use `kill_leader`")]
    pub async fn fell_leader(&mut self) -> anyhow::Result<KilledLeader> {
        self.kill_leader().await
    }

    #[deprecated(note = "use `restart`")]
    pub async fn bring_back(&mut self, killed: KilledLeader) -> anyhow::Result<()> {
        self.restart(killed).await
    }
}

impl DemoResult<'_> {
    #[deprecated(note = "use `exit`")]
    pub fn end(&self) -> Result<Exit, Fault> {
        self.exit()
    }
}
