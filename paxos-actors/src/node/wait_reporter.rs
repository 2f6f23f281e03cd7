//! Tells the program and callers over HTTP why a node cannot start yet.

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use paxos_net::Credentials;

use super::plan::NodePlan;
use crate::config::start_error::StartError;
#[cfg(feature = "http")]
use crate::http::WaitingServer;

/// Clones share one HTTP server, which has the port of the node until that starts.
#[derive(Clone)]
pub(super) struct WaitReporter {
    plan: Arc<NodePlan>,
    /// `None` if the node serves no HTTP.
    pub(super) http: Option<SocketAddr>,
    /// The open port of the last run, until the next server takes it.
    pub(super) socket: Arc<Mutex<Option<TcpListener>>>,
    #[cfg(feature = "http")]
    server: Arc<Mutex<Option<WaitingServer>>>,
}

impl WaitReporter {
    pub(super) fn new(plan: Arc<NodePlan>) -> Self {
        WaitReporter {
            http: plan.ports.http,
            socket: Arc::default(),
            plan,
            #[cfg(feature = "http")]
            server: Arc::default(),
        }
    }

    /// Tells the program why the node waits for its data or its peers.
    pub(super) fn announce_data_wait(&self, why: &str) {
        if let Some(report) = &self.plan.on_data_wait {
            report(why);
        }
    }

    /// Tells the program why the service keeps the node from starting.
    pub(super) fn announce_service_wait(&self, why: &str) {
        if let Some(process) = &self.plan.process {
            (process.on_service_wait)(why);
        }
    }

    /// Answers HTTP requests with this reason, and with the certificate in the folder of the node.
    pub(super) fn serve(&self, reason: String) -> Result<(), StartError> {
        if self.http.is_none() {
            return Ok(());
        }
        self.serve_as(&Credentials::load(&self.plan.folder)?, reason)
    }
}

#[cfg(feature = "http")]
impl WaitReporter {
    /// Answers HTTP requests with this certificate and this reason.
    pub(super) fn serve_as(
        &self,
        credentials: &Credentials,
        reason: String,
    ) -> Result<(), StartError> {
        let Some(address) = self.http else { return Ok(()) };
        match &mut *self.server.lock() {
            Some(server) => server.update(credentials, reason),
            none => {
                let settings = self.plan.merged_settings()?.node;
                let mut config = self.plan.server_config(address, &settings, credentials);
                config.socket = self.socket.lock().take();
                *none = Some(WaitingServer::start(&config, reason)?);
            }
        }
        Ok(())
    }

    /// `/livez` fails after this time, unless the node reports further progress.
    pub(super) fn expect_progress_within(&self, time: Duration) {
        if let Some(server) = &*self.server.lock() {
            server.expect_progress_within(time);
        }
    }

    /// Frees the HTTP port for the server of the node.
    pub(super) fn free_port(&self) {
        drop(self.server.lock().take());
    }
}

#[cfg(not(feature = "http"))]
impl WaitReporter {
    pub(super) fn serve_as(&self, _: &Credentials, _: String) -> Result<(), StartError> {
        Ok(())
    }

    pub(super) fn expect_progress_within(&self, _: Duration) {}
}
