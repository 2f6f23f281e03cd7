//! The fault scenarios in which the policies are compared.

use std::fmt;
use std::time::Duration;

use clap::ValueEnum;
use paxos_core::NodeId;
use paxos_virtual::Conditions;
use tokio::time::Instant;

use super::world::World;

/// A fault scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, ValueEnum)]
pub enum Scenario {
    /// No fault (also: l0)
    #[value(alias = "l0")]
    Quiet,
    /// The host of the leader fails, and stays down (also: l1)
    #[value(alias = "l1")]
    LeaderCrash,
    /// The leader is suspended for 0.2 to 5 s (also: l2)
    #[value(alias = "l2")]
    LeaderPause,
    /// A further 10 % of the datagrams are lost (also: l3)
    #[value(alias = "l3")]
    Loss,
    /// The delay varies by up to 110 ms for 10 s; then the host of the leader fails (also: l4)
    #[value(alias = "l4")]
    VaryingDelay,
    /// For 3 s, datagrams from the leader to the other nodes are lost (also: l5)
    #[value(alias = "l5")]
    OneWayCut,
    /// A follower runs for up to 50 ms, and is then suspended for up to 600 ms (also: l7)
    #[value(alias = "l7")]
    SlowFollower,
    /// Every 1 to 2 s, the leader is suspended for 50 to 400 ms
    ShortPauses,
    /// Three writes in a row to the disk of the leader take 1.5 s each
    SlowDisk,
    /// The link between the leader and a follower fails and returns every 100 to 600 ms
    FlappingLink,
    /// The link between the leader and one follower fails; all other links work
    PartialPartition,
    /// For 3 s, the leader reaches its clients, but one node too few for a quorum
    MinorityLeader,
}

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

/// The longest delays of datagrams in [`Scenario::VaryingDelay`], one after the other.
const DELAYS_MS: [u32; 10] = [5, 100, 50, 110, 5, 80, 110, 20, 100, 60];

/// A scenario with a cut ends this long after it.
const AFTER_CUT: Duration = Duration::from_secs(3);

impl Scenario {
    /// The name on the command line.
    pub fn name(self) -> String {
        self.to_possible_value().map_or(String::new(), |value| value.get_name().to_owned())
    }

    /// Whether the leader should be replaced.
    pub fn has_faulty_leader(self) -> bool {
        use Scenario::{
            LeaderCrash, LeaderPause, MinorityLeader, OneWayCut, SlowDisk, VaryingDelay,
        };
        matches!(
            self,
            LeaderCrash | LeaderPause | VaryingDelay | OneWayCut | SlowDisk | MinorityLeader
        )
    }

    /// The duration of the measurement on a short network.
    pub fn duration(self) -> Duration {
        let seconds = match self {
            Scenario::LeaderCrash => 5,
            Scenario::OneWayCut | Scenario::SlowDisk | Scenario::MinorityLeader => 6,
            Scenario::LeaderPause | Scenario::PartialPartition => 8,
            _ => 15,
        };
        seconds * SECOND
    }

    /// Runs the scenario until `end`, on a cluster that `leader` leads.
    ///
    /// # Errors
    /// The first violated guarantee.
    pub(super) async fn run(
        self,
        world: &mut World<'_>,
        leader: NodeId,
        end: Instant,
    ) -> Result<(), String> {
        match self {
            Scenario::Quiet => {}
            Scenario::LeaderCrash => world.crash(leader, end).await?,
            Scenario::LeaderPause => {
                let pause = SECOND / 5 + world.random.duration_below(SECOND * 24 / 5);
                world.cluster.pause(leader, pause);
                world.pass_with_fault(leader, "it is suspended", Instant::now() + pause).await?;
            }
            Scenario::Loss => {
                world.cluster.switch.set_conditions(Conditions { loss: 100, ..world.normal });
            }
            Scenario::VaryingDelay => vary_delay(world, leader, end).await?,
            Scenario::OneWayCut => {
                let others = world.others(leader);
                for other in &others {
                    world.cluster.cut(leader, *other);
                }
                world.pass_with_fault(leader, "its messages are lost", end - AFTER_CUT).await?;
                for other in &others {
                    world.cluster.reconnect(leader, *other);
                }
            }
            Scenario::SlowFollower => starve_follower(world, leader, end).await?,
            Scenario::ShortPauses => pause_leaders(world, leader, end).await?,
            Scenario::SlowDisk => slow_down_disk(world, leader).await?,
            Scenario::FlappingLink => flap_link(world, leader, end).await?,
            Scenario::PartialPartition => {
                let follower = world.random_other(leader);
                world.set_cut(leader, follower, true);
            }
            Scenario::MinorityLeader => {
                let mut lost = world.others(leader);
                let quorum = world.cluster.nodes().len() / 2 + 1;
                lost.truncate(lost.len() + 2 - quorum);
                for other in &lost {
                    world.set_cut(leader, *other, true);
                }
                world.pass_with_fault(leader, "it reaches no quorum", end - AFTER_CUT).await?;
                for other in &lost {
                    world.set_cut(leader, *other, false);
                }
            }
        }
        world.pass(end).await
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.name())
    }
}

async fn vary_delay(world: &mut World<'_>, leader: NodeId, end: Instant) -> Result<(), String> {
    for longest in DELAYS_MS {
        let jitter = (longest * MS).saturating_sub(world.normal.delay);
        world.cluster.switch.set_conditions(Conditions { jitter, ..world.normal });
        world.pass(Instant::now() + SECOND).await?;
    }
    world.crash(world.leader().unwrap_or(leader), end).await
}

async fn starve_follower(
    world: &mut World<'_>,
    leader: NodeId,
    end: Instant,
) -> Result<(), String> {
    let starved = world.random_other(leader);
    while Instant::now() < end {
        let active = world.random.duration_below(50 * MS);
        world.pass(end.min(Instant::now() + active)).await?;
        let pause = world.random.duration_below(600 * MS);
        world.cluster.pause(starved, pause);
        // Suspicions raised by a starved node do not count.
        world.observer.set_faulty(starved, true);
        world.pass(end.min(Instant::now() + pause)).await?;
        world.observer.set_faulty(starved, false);
    }
    Ok(())
}

/// A leader counts as healthy during such a pause, so each change is needless.
async fn pause_leaders(world: &mut World<'_>, first: NodeId, end: Instant) -> Result<(), String> {
    while Instant::now() + SECOND < end {
        let pause = 50 * MS + world.random.duration_below(350 * MS);
        let leader = world.leader().unwrap_or(first);
        world.cluster.pause(leader, pause);
        let next = SECOND + world.random.duration_below(SECOND);
        world.pass(end.min(Instant::now() + next)).await?;
    }
    Ok(())
}

/// No detector sees this fault, not even the oracle: heartbeats need no disk.
async fn slow_down_disk(world: &mut World<'_>, leader: NodeId) -> Result<(), String> {
    world.observer.set_faulty(leader, true);
    // Each stall is set while the one before it lasts.
    for millis in [750, 1500, 2250] {
        world.cluster.stall_disk(leader, 1500 * MS);
        world.pass(Instant::now() + millis * MS).await?;
    }
    world.observer.set_faulty(leader, false);
    Ok(())
}

async fn flap_link(world: &mut World<'_>, leader: NodeId, end: Instant) -> Result<(), String> {
    let follower = world.random_other(leader);
    let mut is_cut = false;
    while Instant::now() < end {
        is_cut = !is_cut;
        world.set_cut(leader, follower, is_cut);
        let next = 100 * MS + world.random.duration_below(500 * MS);
        world.pass(end.min(Instant::now() + next)).await?;
    }
    Ok(())
}
