//! A demo that its user controls, with keys and on the page of a node.

use std::cell::RefCell;
use std::env;
use std::pin::pin;

use anyhow::anyhow;
use paxos_app::internal::{ActionKind, BrokenNodes, Dashboard, DemoAction, DemoReport, REQUEST};
use paxos_net::Client;
use ratatui::crossterm::event::KeyCode;
use tokio::sync::mpsc;

use crate::demo::DemoCluster;

/// Maximum number of actions that wait. Further ones are refused.
const ACTIONS_MAX: usize = 1;

/// The keys. The line fits into a terminal with 80 columns.
const HELP: &str =
    "q quit  k kill  p pause  c cut off  h heal  r restart killed  e election policy";

impl DemoCluster {
    /// Shows the cluster and lets the user break it until `q` is pressed. Then repairs it.
    /// `progress` describes the work of the clients.
    ///
    /// # Errors
    /// If the terminal cannot be used, or if a node does not start again.
    pub async fn play(&mut self, progress: impl Fn() -> String) -> anyhow::Result<()> {
        let printed = self.children.take_output();
        let mut printed = printed.ok_or_else(|| anyhow!("the demo is controlled already"))?;
        let mut dashboard = Dashboard::open(Client::new(self.children.client_config()?)?)?;
        self.run_actions(&mut dashboard, &mut printed, progress).await?;
        drop(dashboard);
        for action in [ActionKind::Heal, ActionKind::Restart] {
            DemoAction { action, node: None }
                .apply(&mut self.children, &mut BrokenNodes::new())
                .await?;
        }
        Ok(())
    }

    /// The page of a node that does not lead. It stays open when the leader is killed.
    fn page(&self) -> String {
        let mut pages = self.children.cluster().http.iter();
        let page = pages.find(|(node, _)| **node != self.leader);
        page.map_or(String::new(), |(_, address)| format!("http://{address}"))
    }

    /// Runs actions from keys and pages until `q` is pressed.
    async fn run_actions(
        &mut self,
        dashboard: &mut Dashboard,
        printed: &mut mpsc::Receiver<String>,
        progress: impl Fn() -> String,
    ) -> anyhow::Result<()> {
        let (actions, mut queue) = mpsc::channel::<DemoAction>(ACTIONS_MAX);
        let report = RefCell::new(DemoReport::default());
        let folder = self.children.cluster_path().with_file_name("");
        let page = self.page();
        open_browser(&page);
        let mut work = pin!(async {
            let mut faults = BrokenNodes::new();
            while let Some(action) = queue.recv().await {
                let done = action.apply(&mut self.children, &mut faults).await;
                let mut report = report.borrow_mut();
                report.faults = faults.clone();
                report.publish(done.unwrap_or_else(|error| format!("{error:#}")), &folder)?;
            }
            anyhow::Ok(())
        });
        let mut node = None;
        loop {
            let target = node.map_or("the leader".to_owned(), |node| format!("node {node}"));
            let notes = || {
                let chosen = format!("k, p and c act on {target} (1-9: a node, 0: the leader)");
                vec![progress(), format!("page: {page}"), chosen, report.borrow().result.clone()]
            };
            let action = tokio::select! {
                biased;
                failed = &mut work => return failed,
                Some(line) = printed.recv() => {
                    line.strip_prefix(REQUEST).and_then(|line| serde_json::from_str(line).ok())
                }
                key = dashboard.next_key(notes, HELP) => {
                    let act = |action, node| Some(DemoAction { action, node });
                    match key? {
                        KeyCode::Char('q') => break,
                        KeyCode::Char('0') => {
                            node = None;
                            None
                        }
                        KeyCode::Char(digit @ '1'..='9') => {
                            node = digit.to_digit(10).map(u64::from);
                            None
                        }
                        KeyCode::Char('k') => act(ActionKind::Kill, node),
                        KeyCode::Char('p') => act(ActionKind::Pause, node),
                        KeyCode::Char('c') => act(ActionKind::CutOff, node),
                        KeyCode::Char('h') => act(ActionKind::Heal, None),
                        KeyCode::Char('r') => act(ActionKind::Restart, None),
                        KeyCode::Char('e') => act(ActionKind::Policy, None),
                        _ => None,
                    }
                }
            };
            if let Some(action) = action
                && actions.try_send(action).is_err()
            {
                let refusal = "another action is running: try again".to_owned();
                report.borrow_mut().publish(refusal, &folder)?;
            }
        }
        drop(actions);
        work.await
    }
}

/// Opens the page in a browser, if there is a desktop.
fn open_browser(url: &str) {
    let has_desktop = ["DISPLAY", "WAYLAND_DISPLAY"].iter().any(|name| env::var_os(name).is_some());
    if has_desktop || cfg!(target_os = "macos") {
        // Without a browser, the user can still open the address.
        open::that_detached(url).ok();
    }
}
