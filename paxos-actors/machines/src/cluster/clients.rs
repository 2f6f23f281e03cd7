//! The clients of a cluster, and the requests of its administrator.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use paxos_core::NodeId;
use paxos_net::internal::Entropy;
use paxos_net::{Client, ClientConfig, Credentials, Network};

use super::VirtualCluster;
use crate::credentials::{self, CLIENTS_MAX};
use crate::operator;
use crate::switch::address_of_client;

/// The number of the administrator's client.
const ADMIN: u64 = CLIENTS_MAX;

impl VirtualCluster {
    /// Creates a client on its own host. With `via`, it connects only to this node.
    ///
    /// # Errors
    /// If the client cannot be created.
    pub fn client(&mut self, number: u64, via: Option<NodeId>) -> Result<Client, String> {
        self.client_with_timeout(number, via, ClientConfig::TIMEOUT)
    }

    /// Like [`Self::client`], with this time limit for each call.
    ///
    /// # Errors
    /// If the client cannot be created.
    pub fn client_with_timeout(
        &mut self,
        number: u64,
        via: Option<NodeId>,
        timeout: Duration,
    ) -> Result<Client, String> {
        let via = via.and_then(|node| self.spec.file.address(node)).map(str::to_owned);
        self.client_with(number, |config| ClientConfig { via, timeout, ..config })
    }

    /// Like [`Self::client`], with a changed configuration.
    ///
    /// # Errors
    /// If the client cannot be created.
    pub fn client_with(
        &mut self,
        number: u64,
        change: impl FnOnce(ClientConfig) -> ClientConfig,
    ) -> Result<Client, String> {
        self.client_of(number, credentials::of_client(number), change)
    }

    /// Creates a client on its own host, with a certificate for an identity such as `client/ada`.
    ///
    /// # Errors
    /// If no certificate can have this identity, or if the client cannot be created.
    pub fn client_as(&mut self, number: u64, identity: &str) -> Result<Client, String> {
        self.client_of(number, credentials::of_identity(identity)?, |config| config)
    }

    /// The client within the process of a node, if the node is running. It needs no network.
    pub fn local_client(&self, node: NodeId) -> Option<Client> {
        Some(self.nodes.get(&node)?.running.as_ref()?.node.client())
    }

    /// The client of the administrator.
    ///
    /// # Errors
    /// If it cannot be created.
    pub fn admin(&mut self) -> Result<Client, String> {
        let admin = match self.admin.take() {
            Some(admin) => admin,
            None => self.client_of(ADMIN, credentials::of_admin(), |config| config)?,
        };
        Ok(self.admin.insert(admin).clone())
    }

    /// Requests a leadership transfer, to this node or to any.
    ///
    /// # Errors
    /// If the administrator's client cannot be created.
    pub fn transfer(&mut self, to: Option<NodeId>) -> Result<(), String> {
        let Some(leader) = self.leader() else { return Ok(()) };
        let admin = self.admin()?;
        operator::transfer_leadership(admin, &self.trace, &self.transfers, (leader, to));
        Ok(())
    }

    /// The number of successful leadership transfers.
    pub fn transfers(&self) -> u64 {
        self.transfers.load(Ordering::Relaxed)
    }

    /// Requests a snapshot from a node, as a backup does.
    ///
    /// # Errors
    /// If the administrator's client cannot be created.
    pub fn back_up(&mut self, node: NodeId) -> Result<(), String> {
        operator::take_snapshot(self.admin()?, &self.trace, &self.backups, node);
        Ok(())
    }

    /// The number of snapshots that nodes began on request.
    pub fn backups(&self) -> u64 {
        self.backups.load(Ordering::Relaxed)
    }

    /// Requests that a voter becomes a learner, or vice versa.
    ///
    /// # Errors
    /// If the administrator's client cannot be created.
    pub fn change_role(&mut self, node: NodeId) -> Result<(), String> {
        operator::change_role(self.admin()?, &self.trace, node);
        Ok(())
    }

    fn client_of(
        &mut self,
        number: u64,
        credentials: Credentials,
        change: impl FnOnce(ClientConfig) -> ClientConfig,
    ) -> Result<Client, String> {
        let network = Network {
            sockets: Arc::new(self.switch.host(address_of_client(number))),
            entropy: Entropy::seeded(self.random.draw()),
        };
        let config =
            ClientConfig { patience: self.spec.patience, ..self.spec.file.client(credentials) };
        Client::new_on(change(config), &network).map_err(|error| error.to_string())
    }
}
