//! Creates a client from a list of peers and a credential, without a cluster file.

use std::time::Duration;

use paxos_core::encoding::marks::printable;
use paxos_core::{ClusterId, NodeId};
use tokio::time::{Instant, sleep};

use super::calls::Boxed;
use super::discovery::{Discovery, FoundMember, PeerAnswer, PeerAnswers, describe_silence};
use super::{Client, ClientConfig, ClientError};
use crate::pki::credentials::Credentials;
use crate::pki::variables::{VariableError, Variables};
use crate::transport::dial::DialError;
use crate::transport::network::Network;
use crate::wire::PeerList;

/// The pause before the peers are asked again.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Once a peer has answered, silent ones delay the client for at most this long.
const FURTHER_ANSWERS: Duration = Duration::from_millis(500);

/// What a client needs to find a cluster by its peers.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PeerAccess {
    /// The addresses to ask. One running member among them suffices.
    pub peers: PeerList,
    /// The certificate of the client.
    pub credentials: Credentials,
    /// The only cluster to accept; `None`: the first one that answers.
    pub cluster: Option<ClusterId>,
}

impl PeerAccess {
    /// Access to any cluster at these addresses.
    pub fn new(peers: PeerList, credentials: Credentials) -> Self {
        PeerAccess { peers, credentials, cluster: None }
    }

    /// Reads `PAXOS_PEERS`, `PAXOS_CLUSTER_ID`, and `PAXOS_CREDENTIAL` or its `_FILE`. Without a
    /// credential, `PAXOS_SECRET` gives that of an admin. That needs the feature `secret`, which
    /// `paxos-actors` enables.
    ///
    /// # Errors
    /// If a variable is missing or invalid.
    pub fn from_variables(variables: Variables<'_>) -> Result<Self, VariableError> {
        PeerList::from_variables(variables)?;
        let credentials = match variables.secret("PAXOS_CREDENTIAL", Credentials::from_line)? {
            Some(credentials) => credentials,
            None => admin_of_secret(variables)?,
        };
        Self::with_credentials(variables, credentials)
    }

    /// Like [`PeerAccess::from_variables`], with these credentials.
    ///
    /// # Errors
    /// If a variable is missing or invalid.
    pub fn with_credentials(
        variables: Variables<'_>,
        credentials: Credentials,
    ) -> Result<Self, VariableError> {
        let peers = PeerList::from_variables(variables)?;
        Ok(PeerAccess { peers, credentials, cluster: variables.parse("PAXOS_CLUSTER_ID")? })
    }

    /// Asks the peers until a member answers, and returns the configuration of a client of its
    /// cluster. That client never changes to another cluster, so create a new one after a restore.
    ///
    /// # Errors
    /// [`ClientError::Unreachable`] after `timeout`, with what each peer has said.
    /// [`ClientError::Certificate`] if all peers refuse the credentials.
    pub fn discover<'a>(
        &'a self,
        timeout: Duration,
        network: &'a Network,
    ) -> Boxed<'a, Result<ClientConfig, ClientError>> {
        Box::pin(async move {
            let deadline = Instant::now() + timeout;
            let discovery = Discovery::new(&self.credentials, network)?;
            let mut last = PeerAnswers::new();
            loop {
                let patience = |answer: &PeerAnswer| match answer {
                    PeerAnswer::Member(member)
                        if self.accepts(member.cluster) && self.is_known_to(member) =>
                    {
                        Some(Duration::ZERO)
                    }
                    _ => Some(FURTHER_ANSWERS),
                };
                let addresses = self.peers.addresses().to_vec();
                let answers = discovery.ask_all(addresses, Some(deadline), patience).await;
                if let Some(config) = self.config_of(&answers) {
                    return Ok(config);
                }
                let is_over = Instant::now() + RETRY_DELAY >= deadline;
                for (address, answer) in answers {
                    // The deadline may have cut this question short.
                    if !(is_over && answer.is_err() && last.contains_key(&address)) {
                        last.insert(address, answer);
                    }
                }
                let is_refusal = |answer| matches!(answer, &Err(DialError::Certificate(_)));
                if last.values().all(is_refusal) {
                    return Err(ClientError::Certificate(describe(&last).join("; ")));
                }
                if is_over {
                    let reasons = (1..).map(NodeId).zip(describe(&last)).collect();
                    return Err(ClientError::Unreachable { total: last.len(), reasons });
                }
                sleep(RETRY_DELAY).await;
            }
        })
    }

    fn accepts(&self, cluster: ClusterId) -> bool {
        self.cluster.is_none_or(|pinned| pinned == cluster)
    }

    /// Otherwise a listed peer may be a member that has moved, which only its own answer shows.
    fn is_known_to(&self, member: &FoundMember) -> bool {
        let listed = member.nodes.values().filter(|address| self.peers.contains(address));
        listed.count() >= self.peers.addresses().len()
    }

    fn config_of(&self, answers: &PeerAnswers) -> Option<ClientConfig> {
        answers.values().find_map(|answer| match answer {
            Ok(PeerAnswer::Member(member)) if self.accepts(member.cluster) => {
                let config = ClientConfig::new(
                    member.cluster,
                    member.addresses_in(answers),
                    self.credentials.clone(),
                );
                Some(ClientConfig { service: member.service.clone(), ..config })
            }
            _ => None,
        })
    }
}

impl Client {
    /// A client of the cluster that the [variables](PeerAccess::from_variables) of this process
    /// name. It waits up to 5 s for a member. The timeout of its calls follows the network.
    ///
    /// # Errors
    /// [`ClientError::Configuration`], and those of [`PeerAccess::discover`].
    pub async fn from_env() -> Result<Self, ClientError> {
        let access = PeerAccess::from_variables(Variables::ENVIRONMENT)?;
        let config = access.discover(ClientConfig::TIMEOUT, &Network::default()).await?;
        Ok(Client::new(config)?.with_adaptive_timeout(ClientConfig::TIMEOUT_ROUND_TRIPS))
    }
}

impl From<VariableError> for ClientError {
    fn from(error: VariableError) -> Self {
        ClientError::Configuration(error.to_string())
    }
}

fn describe(answers: &PeerAnswers) -> Vec<String> {
    let describe = |(address, answer): (&String, &Result<_, _>)| match answer {
        Ok(PeerAnswer::Member(member)) => {
            format!(
                "{address} belongs to cluster {}, not to that of PAXOS_CLUSTER_ID",
                member.cluster
            )
        }
        Ok(PeerAnswer::Waiting(peer)) => format!("{address} waits ({})", printable(&peer.reason)),
        Err(error) => describe_silence(address, error),
    };
    answers.iter().map(describe).collect()
}

#[cfg(feature = "secret")]
fn admin_of_secret(variables: Variables<'_>) -> Result<Credentials, VariableError> {
    let missing = || VariableError::new("PAXOS_CREDENTIAL", "it is not set, nor is PAXOS_SECRET");
    let secret = crate::pki::ClusterSecret::from_variables(variables)?.ok_or_else(missing)?;
    secret.admin().map_err(|error| VariableError::new("PAXOS_SECRET", error))
}

#[cfg(not(feature = "secret"))]
fn admin_of_secret(_: Variables<'_>) -> Result<Credentials, VariableError> {
    Err(VariableError::new("PAXOS_CREDENTIAL", "it is not set: create one with `certs new`"))
}
