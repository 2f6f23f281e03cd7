//! Turns the plan of a node into a member of a cluster. Only this step asks for its origin.

use std::path::PathBuf;
use std::sync::Arc;

use paxos_net::Credentials;

use super::config::NodeConfig;
use super::formation::{Formation, HostPlan, PeerHost};
use super::plan::{NodeOrigin, NodePlan, Ports};
use super::rejoin::Rejoin;
use super::surroundings::Surroundings;
use super::wait_reporter::WaitReporter;
use crate::config::folders::CLUSTER_FILE;
use crate::config::merged_settings::MergedSettings;
use crate::config::start_error::StartError;
use crate::log::is_in_memory;

/// A node that knows its cluster, its id and its address, for one run.
pub(super) struct MemberPlan {
    /// Its cluster file has the merged settings.
    pub(super) config: NodeConfig,
    pub(super) data: PathBuf,
    pub(super) settings: MergedSettings,
    /// The `host:port` that the node follows to a new address; `None` if its address is fixed.
    pub(super) followed_name: Option<String>,
    /// The file that a change of the members must update; `None` if the node generates its own.
    pub(super) cluster_file: Option<PathBuf>,
    /// The host of a node with a list of peers. The node helps to complete its formation.
    pub(super) host: Option<Arc<PeerHost>>,
    /// Whether the data of a former life counts as damage. That needs the dial of a member, which
    /// shows that the present life does not run in the place of this node.
    pub(super) replaces_former_life: bool,
    /// Whether this step has created the data directory.
    pub(super) has_new_data: bool,
}

/// Finds the member for each run of a node.
pub(super) struct MemberSource {
    plan: Arc<NodePlan>,
    /// After the first run, these are the ports that the system has chosen.
    pub(super) ports: Ports,
    pub(super) reporter: WaitReporter,
    /// `None` until a node with a list of peers has found its own entry.
    formation: Option<Formation>,
    /// The attempts of a node with a cluster file, which pause for longer each time.
    rejoin: Option<Rejoin>,
}

impl MemberSource {
    pub(super) fn new(plan: Arc<NodePlan>) -> Self {
        let reporter = WaitReporter::new(plan.clone());
        MemberSource { ports: plan.ports, plan, reporter, formation: None, rejoin: None }
    }

    /// Waits until the node can try to start. `loss` is the reason for which the last try has
    /// failed, if the node may replace its data.
    pub(super) async fn member(
        &mut self,
        loss: Option<StartError>,
        surroundings: &Surroundings,
    ) -> Result<MemberPlan, StartError> {
        let plan = self.plan.clone();
        // An invalid setting ends the node before it waits for anything.
        let settings = plan.merged_settings()?;
        let data = plan.data_directory();
        if surroundings.is_real && !settings.node.allow_volatile_data && is_in_memory(&data) {
            return Err(StartError::VolatileData(data));
        }
        match &plan.origin {
            NodeOrigin::Files { cluster, node, path } => {
                let file = settings.applied_to((**cluster).clone());
                let config = NodeConfig {
                    network: surroundings.network.clone(),
                    ..NodeConfig::new(file, *node, plan.folder.clone())
                };
                let mut member = self.of_config(config, settings)?;
                let beside_folder = || plan.folder.with_file_name(CLUSTER_FILE);
                member.cluster_file = Some(path.clone().unwrap_or_else(beside_folder));
                if let Some(loss) = loss {
                    member.has_new_data = self.rejoin(&member).attempt(&loss).await?;
                }
                Ok(member)
            }
            NodeOrigin::Peers { config, prepare, address_limit } => {
                let reporter = self.reporter.clone();
                let formation = match &mut self.formation {
                    Some(formation) => formation,
                    none => {
                        let host = HostPlan {
                            config: config.clone(),
                            service: plan.service,
                            prepare: *prepare,
                            opener: plan.opener.clone(),
                            settings: plan.settings.clone(),
                            folder: plan.folder.clone(),
                            data,
                        };
                        let on_wait = |why: &str| reporter.announce_data_wait(why);
                        let host = PeerHost::open(host, surroundings, &on_wait).await?;
                        let Ports { bind, http, .. } = self.ports;
                        let bind = host.await_address(bind, http, *address_limit, &on_wait).await?;
                        self.ports.bind = Some(bind);
                        none.insert(Formation::new(host))
                    }
                };
                let on_wait = move |credentials: &Credentials, why: &str| {
                    reporter.serve_as(credentials, format!("waiting for its peers: {why}"))?;
                    reporter.announce_data_wait(why);
                    Ok(())
                };
                let bind = self.ports.bind.expect("the host has waited for its address");
                let formed = formation.run(bind, loss, Arc::new(on_wait)).await?;
                let host = formation.host();
                Ok(MemberPlan {
                    host: Some(host),
                    replaces_former_life: true,
                    has_new_data: formed.has_new_data,
                    ..self.of_config(formed.config, formed.settings)?
                })
            }
        }
    }

    /// The node runs as this member. Its handle keeps the ids, so no later run may have others.
    pub(super) fn on_started(&mut self, member: &MemberPlan) {
        if let Some(formation) = &mut self.formation {
            formation.ids = Some((member.config.cluster.cluster, member.config.node));
        }
    }

    fn of_config(
        &self,
        config: NodeConfig,
        settings: MergedSettings,
    ) -> Result<MemberPlan, StartError> {
        let address = config.address()?.to_owned();
        let follows = !self.ports.is_fixed && address.parse::<std::net::SocketAddr>().is_err();
        Ok(MemberPlan {
            config: NodeConfig { bind: self.ports.bind, http: self.ports.http, ..config },
            data: self.plan.data_directory(),
            settings,
            followed_name: follows.then_some(address),
            cluster_file: None,
            host: None,
            replaces_former_life: false,
            has_new_data: false,
        })
    }

    fn rejoin(&mut self, member: &MemberPlan) -> &mut Rejoin {
        self.rejoin.get_or_insert_with(|| {
            let reporter = self.reporter.clone();
            let on_wait = Box::new(move |why: &str| {
                reporter.serve(format!("waiting to rejoin: {why}"))?;
                reporter.announce_data_wait(why);
                Ok(())
            });
            Rejoin::new(member.config.clone(), member.data.clone(), self.plan.service, on_wait)
        })
    }
}
