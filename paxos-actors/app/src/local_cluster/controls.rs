//! Lets the page of a node control the demo. Only the nodes of a demo have these paths.

use std::path::Path;
use std::sync::OnceLock;
use std::{fs, io};

use actix_web::HttpResponse;
use actix_web::web::{ServiceConfig, get, post};
use paxos_actors::http::{JsonBody, Routes, answer};
use paxos_core::ElectionPolicy;
use serde::{Deserialize, Serialize};
use utoipa::OpenApi;

use crate::cli::output::announce;
use crate::local_cluster::action::{BrokenNodes, DemoAction};

/// The start of a line on stdout with which a node asks the demo for a [`DemoAction`].
pub const REQUEST: &str = "demo ";

/// The file with the [`DemoReport`], in the working directory of the nodes.
const REPORT_FILE: &str = "demo.json";

/// The election policy of the node in this process, if that is a node of a demo.
pub static POLICY: OnceLock<ElectionPolicy> = OnceLock::new();

/// The paths and their description.
pub const ROUTES: Routes =
    Routes { add, openapi: Paths::openapi, page: Some(include_str!("page.js")) };

/// What the demo has done. The nodes cannot know it: a killed peer looks like a paused one.
#[derive(Default, Serialize, Deserialize)]
pub struct DemoReport {
    /// The nodes that are broken now.
    pub faults: BrokenNodes,
    /// The result of the latest action, or why it was refused.
    pub result: String,
    /// The number of results so far. Two actions in a row can have the same one.
    pub results: u64,
}

impl DemoReport {
    /// Replaces the result, and saves the report for the nodes that run in this folder.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn publish(&mut self, result: String, folder: &Path) -> io::Result<()> {
        self.result = result;
        self.results += 1;
        // A node must not read half a file.
        let next = folder.join(REPORT_FILE).with_extension("tmp");
        fs::write(&next, serde_json::to_vec(self)?)?;
        fs::rename(next, folder.join(REPORT_FILE))
    }

    /// The report is empty until the first action.
    fn load() -> Self {
        let bytes = fs::read(REPORT_FILE).unwrap_or_default();
        serde_json::from_slice(&bytes).unwrap_or_default()
    }
}

/// Whether this process is a node of a demo that its user controls.
pub fn is_node_of_demo() -> bool {
    POLICY.get().is_some()
}

#[derive(OpenApi)]
#[openapi(paths(show, act))]
struct Paths;

fn add(config: &mut ServiceConfig) {
    config.route("/v1/demo", get().to(show)).route("/v1/demo", post().to(act));
}

#[derive(Serialize)]
struct DemoState {
    policy: &'static str,
    full_name: &'static str,
    report: DemoReport,
}

/// The election policy of the demo, and what the demo has done.
#[utoipa::path(get, path = "/v1/demo", responses((status = 200)))]
async fn show() -> HttpResponse {
    let policy = POLICY.get().copied().unwrap_or_default();
    let report = DemoReport::load();
    answer(DemoState { policy: policy.name(), full_name: policy.full_name(), report })
}

/// Asks the demo for a fault or a repair. It happens soon after the answer.
#[utoipa::path(post, path = "/v1/demo", request_body = DemoAction, responses((status = 200)))]
async fn act(action: JsonBody<DemoAction>) -> HttpResponse {
    let text = serde_json::to_string(&action.0).expect("an action is plain data");
    announce(format!("{REQUEST}{text}\n"));
    answer(action.0)
}
