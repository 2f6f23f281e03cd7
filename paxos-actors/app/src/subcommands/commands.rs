//! The subcommands of every program, with their help.

use std::io::{self, Write};

use clap::{Command, Subcommand};
use clap_complete::Shell;

use crate::cli::exit::Exit;
use crate::subcommands::backup::{BackupCommand, ExportCommand, RestoreCommand};
use crate::subcommands::call::{RunCommand, RunQuery};
use crate::subcommands::certs::CertsCommand;
use crate::subcommands::dash::DashCommand;
use crate::subcommands::dev::DevCommand;
use crate::subcommands::doctor::DoctorCommand;
use crate::subcommands::drops::DropsCommand;
use crate::subcommands::init::InitCommand;
use crate::subcommands::keys::KeysCommand;
use crate::subcommands::leader::LeaderCommand;
use crate::subcommands::lease::LeaseCommand;
use crate::subcommands::log::LogCommand;
use crate::subcommands::man_pages::ManPagesCommand;
use crate::subcommands::members::MembersCommand;
use crate::subcommands::migrate::MigrateCommand;
use crate::subcommands::pending::PendingCommand;
use crate::subcommands::replicas::{KEEP_EXAMPLES, ReplicasCommand};
use crate::subcommands::serve::ServeCommand;
use crate::subcommands::snapshot::SnapshotCommand;
use crate::subcommands::status::StatusCommand;

const INIT_EXAMPLES: &str = "\
Examples:
  {app} init    # with PAXOS_PEERS and PAXOS_SECRET, once all hosts run `serve`
  {app} init --nodes 127.0.0.1:7401,127.0.0.1:7402,127.0.0.1:7403 --dir my-cluster
  {app} init --nodes h1:7400,h2:7400,h3:7400,h4:7400,h5:7400 --priorities 1=2,2=1 --phase2 2";

const SERVE_EXAMPLES: &str = "\
Examples:
  {app} serve    # with PAXOS_PEERS=h1:7400,h2:7400,h3:7400, PAXOS_SECRET and PAXOS_DIR
  {app} serve --cluster my-cluster/cluster.toml --node 1 --http 127.0.0.1:8401
  {app} serve --node 3 --bind 0.0.0.0:7400 --data-dir /var/lib/{app}/data";

const STATUS_EXAMPLES: &str = "\
Examples:
  {app} status
  {app} status --check --cluster my-cluster/cluster.toml
  {app} status --check --without 2 -o json";

const DASH_EXAMPLES: &str = "\
Examples:
  {app} dash
  {app} dash --cluster my-cluster/cluster.toml
  {app} dash --timeout 30s";

const DOCTOR_EXAMPLES: &str = "\
Examples:
  {app} doctor
  {app} doctor --cluster my-cluster/cluster.toml
  {app} doctor --node 3 --data-dir /var/lib/{app}/data -o json";

const MEMBERS_EXAMPLES: &str = "\
Examples:
  {app} members list
  {app} members add h4:7400
  {app} members remove 3";

const CERTS_EXAMPLES: &str = "\
Examples:
  {app} certs new client alice
  {app} certs show
  {app} certs renew --all";

const LEADER_EXAMPLES: &str = "\
Examples:
  {app} leader show
  {app} leader transfer --identity my-cluster/admin --cluster my-cluster/cluster.toml
  {app} leader transfer 2";

const LEASE_EXAMPLES: &str = "\
Examples:
  {app} lease show
  {app} lease set 500ms --identity my-cluster/admin --cluster my-cluster/cluster.toml
  {app} lease set auto";

const KEYS_EXAMPLES: &str = "\
Examples:
  {app} keys show
  {app} keys set --lifetime 24h --identity my-cluster/admin --cluster my-cluster/cluster.toml
  {app} keys set --size 1GiB";

const SNAPSHOT_EXAMPLES: &str = "\
Examples:
  {app} snapshot now
  {app} snapshot list    # on the host of a node, with its PAXOS_PEERS and PAXOS_DIR
  {app} snapshot verify --node 1 --cluster my-cluster/cluster.toml";

const BACKUP_EXAMPLES: &str = "\
Examples:
  {app} backup backup.tar.gz
  {app} backup --follow /var/backups/{app}
  {app} backup my-backup --cluster my-cluster/cluster.toml --identity my-cluster/admin";

const RESTORE_EXAMPLES: &str = "\
Examples:
  {app} restore my-backup    # with PAXOS_PEERS and PAXOS_SECRET, once all hosts run `serve`
  {app} restore /var/backups/{app} --until 2027-01-05T14:30:00Z
  {app} restore - --nodes h1:7400 --dir alone < backup.tar";

const LOG_EXAMPLES: &str = "\
Examples:
  {app} log verify    # on the host of a node, with its PAXOS_PEERS and PAXOS_DIR
  {app} log dump --from 1000 -o json
  {app} log verify --node 1 --cluster my-cluster/cluster.toml";

const MIGRATE_EXAMPLES: &str = "\
Examples:
  {app} migrate --cluster my-cluster/cluster.toml --node 1
  {app} migrate --node 2 --identity /var/lib/{app}/node-2
  {app} migrate --node 3 -o json";

const COMPLETIONS_EXAMPLES: &str = "\
Examples:
  {app} completions bash > /etc/bash_completion.d/{app}
  {app} completions zsh > _{app}
  {app} completions fish > ~/.config/fish/completions/{app}.fish";

const DEV_EXAMPLES: &str = "\
Examples:
  {app} dev
  {app} dev --dir my-cluster --port 9001
  {app} dev --port 0 -o json";

const COMMAND_EXAMPLES: &str = r#"Examples:
  {app} command '{"VARIANT":{"FIELD":"VALUE"}}' --cluster dev/cluster.toml
  {app} command '"VARIANT"' --idempotency-key order-17
  {app} command - < command.json"#;

const QUERY_EXAMPLES: &str = r#"Examples:
  {app} query '{"VARIANT":{"FIELD":"VALUE"}}' --cluster dev/cluster.toml
  {app} query '"VARIANT"' --read stale
  {app} query - -o json < query.json"#;

const PENDING_EXAMPLES: &str = "\
Examples:
  {app} pending list
  {app} pending retry --dead
  {app} pending resume outboxes --cluster my-cluster/cluster.toml --identity my-cluster/admin";

const DROPS_EXAMPLES: &str = "\
Examples:
  {app} drops list
  {app} drops show 1742 --cluster my-cluster/cluster.toml --identity my-cluster/admin
  {app} drops show 1742 -o json";

const EXPORT_EXAMPLES: &str = "\
Examples:
  {app} export out.sqlite
  {app} export out.sqlite --from my-backup
  {app} export out.sqlite --from /var/backups/{app} --until 2027-01-05T14:30:00Z";

const MAN_PAGES_EXAMPLES: &str = "\
Examples:
  {app} man-pages ~/.local/share/man/man1
  {app} man-pages /usr/local/share/man/man1
  {app} man-pages pages && man -l pages/{app}-serve.1";

const CHECK_VARIABLES_EXAMPLES: &str = "\
Examples:
  {app} check-variables
  {app} check-variables --log json
  {app} check-variables && systemctl restart paxos-{app}";

/// The subcommands of every program.
#[derive(Subcommand)]
pub(crate) enum BuiltIn {
    /// Run a cluster of three nodes on this machine, for development
    ///
    /// All nodes run in one process, and serve HTTP on loopback. Their data stays in a folder.
    /// If a command fails, they restart until the cluster has dropped it.
    #[command(after_help = DEV_EXAMPLES)]
    Dev(DevCommand),
    /// Run a command of the service, and print its result as JSON
    ///
    /// The exit code is 1 if the result is an error of the service.
    #[command(after_help = COMMAND_EXAMPLES)]
    Command(RunCommand),
    /// Run a query of the service, and print its result as JSON
    #[command(after_help = QUERY_EXAMPLES)]
    Query(RunQuery),
    /// Create a new, empty cluster
    ///
    /// Run it once, while all hosts of PAXOS_PEERS wait with empty folders. It returns when the
    /// cluster takes commands. If a cluster exists, it changes nothing, and exits with 78. So if
    /// the command is interrupted, or its outcome is unknown, repeat it.
    ///
    /// It needs the secret, or the credential of an admin. All hosts must have the same list,
    /// service and election policy, and clocks within 60 s of this machine. They become voters,
    /// numbered in the sorted order of their addresses. Their PAXOS_SETTINGS can choose `lease`,
    /// `phase1` and `phase2`.
    ///
    /// With --nodes, it asks no host, and writes a cluster file, certificates and data directories.
    #[command(after_help = INIT_EXAMPLES)]
    Init(InitCommand),
    /// Run a node
    ///
    /// The same command serves for the first start and for every restart. With the variables
    /// PAXOS_PEERS (the addresses of all hosts), PAXOS_SECRET (from `openssl rand -hex 32`) and
    /// PAXOS_DIR (an existing folder), a host waits until `init` or `restore` creates the cluster,
    /// or until `members add` adds it. One that has lost its data rejoins. PAXOS_ADDRESS names the
    /// entry of this host if its name and addresses do not.
    ///
    /// A node with a host name may listen on all interfaces, unless it has --bind. At SIGTERM,
    /// it transfers its leadership, and stops within 10 s. It ignores SIGHUP unless it has a
    /// terminal, and reads new certificates without a signal.
    ///
    /// With --node, the node uses the files of `init --nodes`. If it has lost its data, it does not
    /// start unless it may rejoin.
    #[command(after_help = SERVE_EXAMPLES)]
    Serve(ServeCommand),
    /// Show the leader, the progress of each node, and how many failures the cluster survives
    #[command(after_help = STATUS_EXAMPLES)]
    Status(StatusCommand),
    /// Watch the cluster live in the terminal
    ///
    /// Shows the health and the load, the last slots of every node, round trips, disk latency,
    /// suspected nodes and the latest failovers. `q` ends it.
    #[command(after_help = DASH_EXAMPLES)]
    Dash(DashCommand),
    /// Look for known problems, and say what to do about them
    ///
    /// Checks the connections between nodes, their clocks, disks, certificates, programs, addresses
    /// and settings, recent elections, the place of the leader, and the data directories beside the
    /// cluster file. Exits with 1 if there is a problem. Run it on the host of a node to check the
    /// data directory of that node: it reads the same variables as `serve`. With PAXOS_PEERS, it
    /// checks no files: use `log verify` and `snapshot verify`.
    #[command(after_help = DOCTOR_EXAMPLES)]
    Doctor(DoctorCommand),
    /// Show or change the members of the cluster
    #[command(after_help = MEMBERS_EXAMPLES)]
    Members(MembersCommand),
    /// Create, show and renew certificates
    #[command(after_help = CERTS_EXAMPLES)]
    Certs(CertsCommand),
    /// Show the leader, or transfer leadership to another node
    #[command(after_help = LEADER_EXAMPLES)]
    Leader(LeaderCommand),
    /// Create, list and verify snapshots, or print the state
    #[command(after_help = SNAPSHOT_EXAMPLES)]
    Snapshot(SnapshotCommand),
    /// Copy the state of a running cluster to a file, a folder or stdout
    ///
    /// A quorum confirms which commands were acknowledged, and the backup contains all of them.
    /// Without a quorum the command fails and writes nothing, unless --without-quorum is given. The
    /// backup contains no keys or other secrets, except those in the state itself.
    ///
    /// After an interruption, repeat the command. For a service in memory, the nodes need room for
    /// a second state.
    #[command(after_help = BACKUP_EXAMPLES)]
    Backup(BackupCommand),
    /// Create a new cluster from a backup
    ///
    /// Run it once, while all hosts of PAXOS_PEERS wait with empty folders. It sends them the
    /// state, and returns when the cluster takes commands. If a cluster exists, it changes nothing,
    /// and exits with 78.
    ///
    /// With --nodes, it writes the files of a cluster with new certificates instead. Its addresses
    /// must not be in use.
    ///
    /// The new cluster has a new id, and nodes numbered from 1. Running clients of the old cluster
    /// do not connect to it. Its slots, sessions and fencing numbers begin at the present time, so
    /// stop the old cluster first. Its outboxes deliver nothing until `pending resume outboxes`.
    ///
    /// To apply a log to a database, --dir needs room for two further copies of it. A SQLite file
    /// needs room for three.
    #[command(after_help = RESTORE_EXAMPLES)]
    Restore(RestoreCommand),
    /// Verify or print the log of a stopped node
    #[command(after_help = LOG_EXAMPLES)]
    Log(LogCommand),
    /// Print a completion script for your shell
    #[command(after_help = COMPLETIONS_EXAMPLES)]
    Completions {
        /// The shell to generate the script for
        shell: Shell,
    },
    /// Convert the data directory of a stopped node of the first release
    ///
    /// Stop all nodes, run this for each of them, and start them with this program. The old files
    /// are kept. If the command is interrupted or the disk is full, run it again. Data of later
    /// releases needs no migration.
    #[command(after_help = MIGRATE_EXAMPLES)]
    Migrate(MigrateCommand),
    /// Show or change the length of leader leases
    #[command(after_help = LEASE_EXAMPLES)]
    Lease(LeaseCommand),
    /// Show or change the limits on idempotency keys
    #[command(after_help = KEYS_EXAMPLES)]
    Keys(KeysCommand),
    /// Show the commands at which the replicas have failed; requires an administrator's certificate
    #[command(after_help = DROPS_EXAMPLES)]
    Drops(DropsCommand),
    /// Show or change scheduled messages and effects; requires an administrator's certificate
    #[command(after_help = PENDING_EXAMPLES)]
    Pending(PendingCommand),
    /// Resolve a difference between the replicas; requires an administrator's certificate
    #[command(after_help = KEEP_EXAMPLES)]
    Replicas(ReplicasCommand),
    /// Write the state as a plain database file, with every acknowledged command
    ///
    /// The file has no sessions, idempotency keys, scheduled messages or effects, so it does not
    /// replace a backup. Its disk needs space for three copies. Without --from, the command needs a
    /// quorum, and the certificate of an administrator.
    #[command(after_help = EXPORT_EXAMPLES)]
    Export(ExportCommand),
    /// Write a manual page for each command
    #[command(after_help = MAN_PAGES_EXAMPLES)]
    ManPages(ManPagesCommand),
    /// Fail if a variable that begins with PAXOS_ is unknown, as every other command does
    #[command(after_help = CHECK_VARIABLES_EXAMPLES)]
    CheckVariables,
}

impl BuiltIn {
    /// The default filter of the log.
    pub(crate) fn log_level(&self) -> &'static str {
        match self {
            BuiltIn::Serve(_) => "info",
            // `dev` reports each drop once. Its nodes would repeat all of them at each restart.
            BuiltIn::Dev(_) => "info,paxos=warn,paxos_actors::drops=error,actix=warn,quinn=warn",
            _ => "error",
        }
    }
}

/// Prints the completion script for this command line.
pub(crate) fn print_completions(shell: Shell, mut line: Command) -> anyhow::Result<Exit> {
    let name = line.get_name().to_owned();
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut line, name, &mut script);
    io::stdout().write_all(&script)?;
    Ok(Exit::Done)
}
