//! `doctor`: looks for known problems of a cluster, and says what to do about each of them.

mod elections;
mod files;
mod findings;
mod formation;
mod links;
mod network;
mod remedies;
mod settings;
mod survey;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use clap::Args;
use paxos_actors::config::ClusterFile;
use paxos_actors::internal::LOST_DATA_ADVICE;
use paxos_core::{Membership, NodeId, StateMachine};
use paxos_net::internal::PeerAnswers;
use paxos_net::{Client, ClientConfig, ClientError, ClusterHealth, HealthFinding, Symptom};
use tokio::task::JoinSet;

use crate::cli::exit::Exit;
use crate::cli::options::{Common, with_client};
use crate::cli::output::Output;
use crate::subcommands::versions::{outdated, version_lines};
use files::LocalFiles;
use findings::{Answer, FindingLine, is_about_configuration, problems_of_cluster};
use remedies::RemainingDisks;
use survey::ClusterSurvey;

/// A node has at least this long to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// On a slow network it has this many round trips.
const ANSWER_ROUND_TRIPS: u32 = 8;

/// The arguments of `doctor`.
#[derive(Args, Debug)]
pub struct DoctorCommand {
    #[command(flatten)]
    files: LocalFiles,

    #[command(flatten)]
    common: Common,
}

/// What the nodes have answered.
#[derive(Default)]
struct Answers {
    by_node: BTreeMap<NodeId, Answer>,
    /// The newest membership, if a node has sent it.
    membership: Option<Membership>,
    health: ClusterHealth,
    /// The longest round trip, if a node has answered.
    round_trip: Option<Duration>,
}

impl DoctorCommand {
    /// Asks all nodes, and checks the files of the nodes on this host. Prints a line for each
    /// problem.
    ///
    /// # Errors
    /// If the cluster file is missing or invalid.
    pub fn run<S: StateMachine>(&self, output: &Output) -> anyhow::Result<Exit> {
        let files = self.files.with_variables()?;
        let problems = DoctorCommand { files, common: self.common.clone() }.examine::<S>(output)?;
        for problem in &problems {
            let line = FindingLine::new(problem);
            output.result(&line, &line)?;
        }
        if self.common.uses_peers() && problems.iter().any(is_about_configuration) {
            output.message(
                "with PAXOS_PEERS, each node writes its cluster file from PAXOS_SETTINGS, and its \
                 certificates from PAXOS_SECRET and PAXOS_REVOKED: change those, and restart it",
            );
        }
        if problems.is_empty() {
            output.message("no problem found");
            return Ok(Exit::Done);
        }
        Ok(Exit::CheckFailed)
    }

    fn examine<S: StateMachine>(&self, output: &Output) -> anyhow::Result<Vec<HealthFinding>> {
        let search = self.common.search_all_peers()?;
        let mut problems: Vec<_> = search.iter().flat_map(formation::several_clusters).collect();
        let has_chosen = search.as_ref().is_some_and(|search| matches!(search.found, Ok(Some(_))));
        if !problems.is_empty() && !has_chosen {
            return Ok(problems);
        }
        let listed = search.map(|search| search.answers).unwrap_or_default();
        let cluster = self.common.cluster_file()?.with_default_service(S::NAME);
        if cluster.service == S::NAME {
            problems.extend(self.problems(&cluster, &listed, output));
        } else {
            let runs = cluster.service;
            let wanted = S::NAME.to_owned();
            let error = ClientError::OtherService { runs, wanted };
            problems.push(HealthFinding::new(Symptom::OtherService, None, error));
        }
        Ok(problems)
    }

    /// `listed` has the answers of the addresses in `PAXOS_PEERS`.
    fn problems(
        &self,
        cluster: &ClusterFile,
        listed: &PeerAnswers,
        output: &Output,
    ) -> Vec<HealthFinding> {
        let mut problems = Vec::new();
        let answers = self.ask_nodes(&mut problems).unwrap_or_else(|error| {
            let text = format!("the nodes cannot be asked: {error:#}");
            problems.push(HealthFinding::new(Symptom::CertificateUnusable, None, text));
            Answers::default()
        });
        let Answers { by_node, membership, health, round_trip } = &answers;
        for line in version_lines(&health.status) {
            output.message(line);
        }
        if round_trip.is_none() && self.common.timeout < ClientConfig::TIMEOUT {
            output.message("warning: no node has answered; distant nodes need a longer --timeout");
        }
        for (node, text) in outdated(&health.status) {
            problems.push(HealthFinding::new(Symptom::OldProgram, Some(node), text));
        }
        // `explain` says more about a node that is down.
        let is_silent = |node| by_node.get(&node).is_some_and(|answer| answer.report.is_err());
        let findings = health.findings.iter();
        let findings = findings.filter(|finding| {
            finding.symptom != Symptom::Down || !finding.node.is_some_and(is_silent)
        });
        problems.extend(findings.cloned());
        problems.extend(problems_of_cluster(by_node, membership.as_ref()));
        problems.extend(answers.survey().iter().flat_map(problems_of_survey));
        if let Some(membership) = membership {
            for line in formation::advice(membership, health.answered(), listed) {
                output.message(format_args!("advice: {line}"));
            }
        }
        // A node with a list of peers checks its own files, and replaces damaged ones.
        let of_files = if self.common.uses_peers() {
            Vec::new()
        } else {
            self.problems_of_files(cluster, &answers, output)
        };
        for (node, answer) in by_node {
            if let Err(error) = &answer.report
                && health.refusals(*node).is_empty()
            {
                let member =
                    membership.as_ref().and_then(|membership| membership.members.get(node));
                let known = [cluster.address(*node), member.map(|member| member.address.as_str())];
                let answers_at = by_node.values().find_map(|other| other.address_of(*node));
                let can_start = !of_files.iter().any(|problem| {
                    problem.node == Some(*node)
                        && matches!(problem.symptom, Symptom::DataLost | Symptom::FilesUnusable)
                });
                let why = network::explain(*node, known, answers_at, error, *round_trip, can_start);
                problems.push(why);
            }
        }
        problems.extend(of_files);
        problems
    }

    fn problems_of_files(
        &self,
        cluster: &ClusterFile,
        answers: &Answers,
        output: &Output,
    ) -> Vec<HealthFinding> {
        let mut problems = Vec::new();
        let mut nodes = self.files.nodes(cluster, output);
        if let Some(membership) = &answers.membership {
            nodes.retain(|node| !membership.has_removed(*node));
        }
        let running = answers.by_node.iter().filter(|(_, answer)| answer.report.is_ok());
        let running: BTreeSet<_> = running.map(|(node, _)| *node).collect();
        for node in nodes {
            // A node that answers has accepted its files.
            if !running.contains(&node) {
                problems.extend(self.files.problems(&self.common.cluster_path(), node, output));
            }
            problems.extend(self.files.damaged_snapshot(&self.common.cluster_path(), node));
        }
        let is_loss = |problem: &HealthFinding| problem.symptom == Symptom::DataLost;
        let losses = problems.iter().filter(|problem| is_loss(problem));
        let lost: BTreeSet<_> = losses.filter_map(|problem| problem.node).collect();
        if answers.membership.is_none() {
            for problem in problems.iter_mut().filter(|problem| is_loss(problem)) {
                problem.text += ". If the node was removed, only update the cluster file";
            }
        }
        let stored = || self.files.membership(&self.common.cluster_path(), cluster, &lost);
        if !lost.is_empty()
            && let Some(membership) = &answers.membership.clone().or_else(stored)
        {
            let has_leader = answers.health.status.leader.is_some();
            if let Some(advice) =
                (RemainingDisks { membership, lost, running, has_leader }).advice()
            {
                for problem in &mut problems {
                    problem.text = problem.text.replace(LOST_DATA_ADVICE, &advice);
                }
            }
        }
        problems
    }

    fn ask_nodes(&self, problems: &mut Vec<HealthFinding>) -> anyhow::Result<Answers> {
        let config = self.common.client_config()?;
        if let Some(warning) = config.credentials.expiry_warning(SystemTime::now()) {
            let text =
                format!("the certificate of this client {}", warning.with_advice("renew it"));
            problems.push(HealthFinding::new(Symptom::Certificate, None, text));
        }
        let round_trip =
            with_client(config.clone(), async |client| Ok(client.measure_round_trip().await))?;
        let limit = ANSWER_TIMEOUT.max(ANSWER_ROUND_TRIPS * round_trip.unwrap_or_default());
        let config = ClientConfig { timeout: config.timeout.min(limit), ..config };
        let mut nodes: Vec<_> = config.nodes.keys().copied().collect();
        with_client(config, async |client| {
            let membership = match round_trip {
                Some(_) => client.members().await.ok().map(|report| report.membership),
                None => None,
            };
            if let Some(membership) = &membership {
                nodes = membership.members.keys().copied().collect();
            }
            let (by_node, health) = tokio::join!(ask_all(client, nodes), client.health());
            Ok(Answers { by_node, membership, health, round_trip })
        })
    }
}

impl Answers {
    fn survey(&self) -> Option<ClusterSurvey> {
        let membership = self.membership.clone()?;
        // A removed node may still answer, and its settings no longer matter.
        let members =
            self.health.answered().filter(|status| membership.members.contains_key(&status.node));
        let nodes = members.map(|status| (status.node, status.clone())).collect();
        Some(ClusterSurvey { nodes, changes: self.health.changes.clone(), membership })
    }
}

/// The problems with elections, links and settings.
fn problems_of_survey(survey: &ClusterSurvey) -> Vec<HealthFinding> {
    let mut problems = Vec::from_iter(elections::frequent_elections(survey));
    problems.extend(links::lossy_links(survey));
    problems.extend(links::badly_placed_leader(survey));
    problems.extend(settings::tight_timers(survey));
    problems.extend(settings::short_lease(survey));
    problems.extend(settings::differences(survey));
    problems
}

/// Asks every node for its status, and notes the time before and after.
async fn ask_all(client: &Client, nodes: Vec<NodeId>) -> BTreeMap<NodeId, Answer> {
    let mut asked = JoinSet::new();
    for node in nodes {
        let client = client.clone();
        asked.spawn(async move {
            let clock = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            let begun = Instant::now();
            let report = client.status(node).await;
            let answered_ms = (clock + begun.elapsed()).as_millis() as u64;
            (node, Answer { asked_ms: clock.as_millis() as u64, answered_ms, report })
        });
    }
    asked.join_all().await.into_iter().collect()
}
