//! Creates a client from a list of peers and a credential, without a cluster file.

use std::path::PathBuf;
use std::time::Duration;

use paxos_core::NodeId;
use paxos_core::internal::ClusterId;
use tokio::time::{Instant, sleep};

use super::calls::Boxed;
use super::cluster_search::{ClusterSearch, SeveralClusters};
use super::discovery::{Discovery, PeerAnswer, PeerAnswers, describe_answers};
use super::{Client, ClientConfig, ClientError};
use crate::pki::credentials::Credentials;
use crate::pki::variables::{VariableError, Variables};
use crate::transport::dial::DialError;
use crate::transport::network::Network;
use crate::wire::PeerList;

/// The pause before the peers are asked again.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// What a client needs to find a cluster by its peers.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PeerAccess {
    /// The addresses to ask. One running member among them suffices.
    pub peers: PeerList,
    /// The certificate of the client.
    pub credentials: Credentials,
    /// The only cluster to accept; `None`: the only one that answers, or else the one with a
    /// majority of the list.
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
    /// If a variable is missing, invalid or [unknown](Variables::check), or if the credential is
    /// empty.
    pub fn from_variables(variables: Variables<'_>) -> Result<Self, VariableError> {
        variables.check()?;
        PeerList::from_variables(variables)?;
        let credentials = match variables.secret("PAXOS_CREDENTIAL", Credentials::from_line)? {
            Some(credentials) => match variables.text("PAXOS_CREDENTIAL_FILE").map(PathBuf::from) {
                Some(file) if file.is_file() => credentials.stored_in(file),
                _ => credentials,
            },
            None => {
                refuse_empty_credential(variables)?;
                admin_of_secret(variables)?
            }
        };
        Self::with_credentials(variables, credentials)
    }

    /// Like [`PeerAccess::from_variables`], with these credentials.
    ///
    /// # Errors
    /// If a variable is missing, invalid or unknown.
    pub fn with_credentials(
        variables: Variables<'_>,
        credentials: Credentials,
    ) -> Result<Self, VariableError> {
        variables.check()?;
        let peers = PeerList::from_variables(variables)?;
        Ok(PeerAccess { peers, credentials, cluster: variables.parse("PAXOS_CLUSTER_ID")? })
    }

    /// Asks the peers until a member answers, and returns the configuration of a client of its
    /// cluster. That client never changes to another cluster, so create a new one after a restore.
    ///
    /// # Errors
    /// [`ClientError::Unreachable`] after `timeout`, with what each peer has said.
    /// [`ClientError::Certificate`] if all peers refuse the credentials.
    /// [`ClientError::Configuration`] if several clusters answer, and neither `cluster` nor a
    /// majority of the list decides.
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
                let ClusterSearch { answers, found, several } =
                    discovery.find_cluster(&self.peers, self.cluster, Some(deadline)).await;
                if let Some(member) = found? {
                    if let Some(several) = several
                        && self.cluster.is_none()
                    {
                        tracing::warn!(
                            "{several}. This client uses {}, which has most of the listed hosts",
                            member.cluster
                        );
                    }
                    return Ok(member.into_client_config(self.credentials.clone()));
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
                    return Err(ClientError::Certificate(self.describe(&last)));
                }
                if is_over {
                    let reasons = [(NodeId(0), self.describe(&last))].into();
                    return Err(ClientError::Unreachable { total: last.len(), reasons });
                }
                sleep(RETRY_DELAY).await;
            }
        })
    }

    /// What the peers have said, if none of them is a member of an acceptable cluster.
    fn describe(&self, answers: &PeerAnswers) -> String {
        let mut lines = describe_answers(answers);
        if let Some(pin) = self.cluster
            && answers.values().any(|answer| matches!(answer, Ok(PeerAnswer::Member(_))))
        {
            lines.push(format!("PAXOS_CLUSTER_ID allows only cluster {pin}"));
        }
        lines.join("; ")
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

impl From<SeveralClusters> for ClientError {
    fn from(clusters: SeveralClusters) -> Self {
        ClientError::Configuration(format!(
            "{clusters}. Correct PAXOS_PEERS, stop the hosts of the wrong cluster, or choose one \
             with PAXOS_CLUSTER_ID"
        ))
    }
}

/// An empty credential usually comes from a command that has failed, such as `$(cat FILE)`. With
/// the secret in its place, the client would run as an admin.
fn refuse_empty_credential(variables: Variables<'_>) -> Result<(), VariableError> {
    let mut names = ["PAXOS_CREDENTIAL", "PAXOS_CREDENTIAL_FILE"].into_iter();
    match names.find(|name| variables.is_empty(name)) {
        Some(name) => Err(VariableError::new(name, "it is empty: give it a value, or unset it")),
        None => Ok(()),
    }
}

#[cfg(feature = "secret")]
fn admin_of_secret(variables: Variables<'_>) -> Result<Credentials, VariableError> {
    let missing = || VariableError::new("PAXOS_SECRET", "it is not set, nor is PAXOS_CREDENTIAL");
    let secret = crate::pki::ClusterSecret::from_variables(variables)?.ok_or_else(missing)?;
    secret.admin().map_err(|error| VariableError::new("PAXOS_SECRET", error))
}

#[cfg(not(feature = "secret"))]
fn admin_of_secret(_: Variables<'_>) -> Result<Credentials, VariableError> {
    Err(VariableError::new("PAXOS_CREDENTIAL", "it is not set: create one with `certs new`"))
}
