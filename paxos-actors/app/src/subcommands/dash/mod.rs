//! `dash`: a live picture of the cluster in the terminal.

mod view;

use std::collections::VecDeque;
use std::io::{self, IsTerminal};
use std::thread;
use std::time::Duration;

use clap::Args;
use paxos_net::Client;
use paxos_net::internal::{ClusterObserver, ClusterStatus};
use ratatui::DefaultTerminal;
use ratatui::crossterm::event::{self, Event, KeyCode, KeyEventKind, KeyModifiers};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Interval, interval, sleep};

use crate::cli::app::block_on;
use crate::cli::exit::{Exit, Fault};
use crate::cli::options::Common;
use crate::cli::signals::unless_stopped;

/// The interval between two observations, and between two columns in the time line of leaders.
const INTERVAL: Duration = Duration::from_millis(250);
/// How often the thread that reads the keys checks whether it should end.
const KEY_INTERVAL: Duration = Duration::from_millis(100);
/// The number of keys that wait until they are handled. Further ones are ignored.
const KEYS_MAX: usize = 16;
/// The number of columns in the time line of leaders.
const SAMPLES_MAX: usize = 240;

/// The arguments of `dash`.
#[derive(Args, Debug)]
pub struct DashCommand {
    #[command(flatten)]
    common: Common,
}

impl DashCommand {
    /// Shows the cluster until the user presses `q`.
    ///
    /// # Errors
    /// If stdout is no terminal, or if the configuration is invalid.
    pub fn run(&self) -> anyhow::Result<Exit> {
        if !is_interactive() {
            return Err(Fault::usage("dash needs a terminal: use status").into());
        }
        block_on(unless_stopped(async {
            let mut dashboard = Dashboard::open(self.common.client()?)?;
            while dashboard.next_key(Vec::new, "q quit").await? != KeyCode::Char('q') {}
            Ok(Exit::Done)
        }))
    }
}

/// Whether a user sees stdout and can press keys.
pub fn is_interactive() -> bool {
    io::stdin().is_terminal() && io::stdout().is_terminal()
}

/// A live picture of a cluster. It fills the terminal until it is dropped.
pub struct Dashboard {
    terminal: DefaultTerminal,
    keys: mpsc::Receiver<KeyCode>,
    observations: watch::Receiver<ClusterStatus>,
    /// When to add the current leader to `leaders`.
    samples: Interval,
    /// The latest leaders, oldest first.
    leaders: VecDeque<Option<u64>>,
    _observing: JoinSet<()>,
}

impl Dashboard {
    /// Takes over the terminal, and begins to observe the cluster of this client. Must be called
    /// within a tokio runtime.
    ///
    /// # Errors
    /// If the terminal cannot be used, or a thread cannot start.
    pub fn open(client: Client) -> io::Result<Self> {
        let (sender, observations) = watch::channel(ClusterStatus::default());
        let mut observing = JoinSet::new();
        observing.spawn(async move {
            let mut observer = ClusterObserver::new(client);
            loop {
                sender.send_replace(observer.observe().await);
                sleep(INTERVAL).await;
            }
        });
        let (key_sender, keys) = mpsc::channel(KEYS_MAX);
        let terminal = ratatui::try_init()?;
        if let Err(error) = thread::Builder::new().spawn(move || read_keys(&key_sender)) {
            ratatui::restore();
            return Err(io::Error::other(format!("cannot start a thread to read keys: {error}")));
        }
        let samples = interval(INTERVAL);
        let leaders = VecDeque::new();
        Ok(Dashboard { terminal, keys, observations, samples, leaders, _observing: observing })
    }

    /// Shows the cluster until the user presses a key. Ctrl-C and Escape count as `q`. `notes` and
    /// `help` stand below the picture.
    ///
    /// It can be cancelled without the loss of a key.
    ///
    /// # Errors
    /// If the terminal was closed.
    pub async fn next_key(
        &mut self,
        notes: impl Fn() -> Vec<String>,
        help: &str,
    ) -> io::Result<KeyCode> {
        loop {
            self.draw(&notes(), help)?;
            tokio::select! {
                biased;
                key = self.keys.recv() => {
                    return key.ok_or_else(|| io::Error::other("the terminal was closed"));
                }
                Ok(()) = self.observations.changed() => {}
                _ = self.samples.tick() => {
                    let leader = self.observations.borrow().leader;
                    if self.leaders.len() == SAMPLES_MAX {
                        self.leaders.pop_front();
                    }
                    self.leaders.push_back(leader);
                }
            }
        }
    }

    fn draw(&mut self, notes: &[String], help: &str) -> io::Result<()> {
        let status = self.observations.borrow();
        let leaders = self.leaders.make_contiguous();
        let picture = view::Picture { status: &status, leaders, notes, help };
        self.terminal.draw(|frame| picture.draw(frame)).map(drop)
    }
}

impl Drop for Dashboard {
    fn drop(&mut self) {
        ratatui::restore();
    }
}

/// Reads keys until the receiver is gone or the terminal is closed.
fn read_keys(keys: &mpsc::Sender<KeyCode>) {
    while !keys.is_closed() {
        let event = match event::poll(KEY_INTERVAL) {
            Ok(true) => event::read(),
            Ok(false) => continue,
            Err(error) => Err(error),
        };
        let Ok(event) = event else { return };
        if let Event::Key(key) = event
            && key.kind != KeyEventKind::Release
        {
            let is_quit = key.code == KeyCode::Esc
                || (key.code == KeyCode::Char('c') && key.modifiers == KeyModifiers::CONTROL);
            keys.try_send(if is_quit { KeyCode::Char('q') } else { key.code }).ok();
        }
    }
}
