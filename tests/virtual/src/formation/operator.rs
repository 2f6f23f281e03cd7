//! The operator of a formation, with the product's `init` and `restore`.

use std::rc::Rc;
use std::time::Duration;

use paxos_actors::internal::{FoundingCommand, SnapshotContent};
use paxos_core::internal::{ClusterId, Replica};
use paxos_core::{MemberRole, StateMachine};
use paxos_machines::{Host, address_of_client};
use paxos_net::internal::MembersReport;
use paxos_net::{Client, ClientConfig, ClientError, Network};
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::Instant;

use super::history::Numbers;
use super::site::{RIGHT_CLOCK, SharedDisk, Site};

/// The limit of each wait of a command. It is short, so that some commands give up.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The founder notices within this time that a command was killed.
const ORDER_LIFE: Duration = Duration::from_secs(15);

pub(super) struct Operator {
    site: Rc<Site>,
    network: Network,
    /// Two commands can run at once, each on a machine of its own.
    commands: [Option<(JoinHandle<()>, Host)>; 2],
    /// Until then, an order of a killed command may stand.
    last_order_ends: Instant,
    backup: Option<Rc<Backup>>,
}

struct Backup {
    cluster: ClusterId,
    file: Vec<u8>,
    commands: Vec<u64>,
}

impl Operator {
    pub(super) fn new(site: Rc<Site>, seed: u64) -> Self {
        let (network, _) = site.network(address_of_client(0), seed);
        let last_order_ends = Instant::now();
        Operator { site, network, commands: [None, None], last_order_ends, backup: None }
    }

    /// Begins `restore` if there is a backup, and otherwise `init`. Returns the name of that
    /// command; `None` if two run already.
    pub(super) fn order(&mut self, seed: u64) -> Option<&'static str> {
        let is_free = |command: &Option<(JoinHandle<()>, Host)>| {
            command.as_ref().is_none_or(|(task, _)| task.is_finished())
        };
        let machine = self.commands.iter().position(is_free)?;
        let name = if self.backup.is_some() { "restore" } else { "init" };
        self.site.trace.action("operator", &name, || format!("-- runs {name}"));
        self.site.history.borrow_mut().on_order();
        let (network, sockets) = self.site.network(address_of_client(machine as u64 + 1), seed);
        let task = spawn_local(run_command(self.site.clone(), network, self.backup.clone()));
        self.commands[machine] = Some((task, sockets));
        Some(name)
    }

    /// Kills the first command that runs. Returns whether there was one.
    pub(super) fn kill_command(&mut self) -> bool {
        let mut running = self.commands.iter_mut();
        let Some((task, sockets)) =
            running.find_map(|command| command.take_if(|(task, _)| !task.is_finished()))
        else {
            return false;
        };
        self.site.trace.action("operator", &"kill", || "-- its command is killed".to_owned());
        sockets.disconnect();
        task.abort();
        self.last_order_ends = Instant::now() + ORDER_LIFE;
        true
    }

    pub(super) fn runs_command(&self) -> bool {
        self.commands.iter().flatten().any(|(task, _)| !task.is_finished())
    }

    pub(super) fn may_have_order(&self) -> bool {
        self.runs_command() || Instant::now() < self.last_order_ends
    }

    /// Keeps the newest snapshot on the disk of a node as the backup.
    pub(super) fn back_up(&mut self, disk: &SharedDisk, cluster: ClusterId) -> Option<()> {
        let disk = disk.lock();
        let newest = disk.names().into_iter().filter(|name| name.ends_with(".snap")).max()?;
        let file = disk.contents(&newest)?.to_vec();
        let content = SnapshotContent::read(cluster, &mut &*file).ok()?.ok()?;
        let commands = Replica::<Numbers>::restore(&content.state).ok()?.machine().0.clone();
        self.backup = Some(Rc::new(Backup { cluster, file, commands }));
        Some(())
    }

    /// A new client of the cluster that the list leads to.
    pub(super) async fn client(&self) -> Result<(Client, ClusterId), ClientError> {
        let access = self.site.admin_access();
        let config = access.discover(ClientConfig::TIMEOUT, &self.network).await?;
        let cluster = config.cluster;
        let client = Client::new_on(config, &self.network)?;
        Ok((client.with_adaptive_timeout(ClientConfig::TIMEOUT_ROUND_TRIPS), cluster))
    }
}

/// Does the next step towards a voter at this address: it adds a learner, or promotes that. Returns
/// whether the member votes already.
pub(super) async fn make_voter(client: &Client, address: &str) -> Result<bool, ClientError> {
    let MembersReport { from, membership, .. } =
        client.members_at(client.read_index().await?).await?;
    let found = membership.members.iter().find(|(_, member)| member.address == address);
    let changed = match found {
        Some((_, member)) if member.role == MemberRole::Voter => return Ok(true),
        Some((node, _)) => membership.with_role(*node, MemberRole::Voter),
        None => membership.added(MemberRole::Learner, address.to_owned()),
    };
    client.reconfigure(from, changed.expect("a cluster of voters can grow")).await?;
    Ok(false)
}

async fn run_command(site: Rc<Site>, network: Network, backup: Option<Rc<Backup>>) {
    let command = FoundingCommand {
        access: site.admin_access(),
        service: Numbers::NAME,
        timeout: TIMEOUT,
        network,
        clock: site.clock(RIGHT_CLOCK),
        on_message: &|_| (),
    };
    let result = match &backup {
        Some(backup) => command.restore(backup.cluster, &mut &*backup.file).await,
        None => command.init().await,
    };
    if let (Ok(founded), Some(backup)) = (&result, &backup) {
        site.history.borrow_mut().on_restored(founded.cluster, &backup.commands);
    }
    let code = result.as_ref().map_or_else(|error| error.exit_code(), |_| 0);
    site.trace.action("operator", &code, || format!("-- its command ends: {result:?}"));
}
