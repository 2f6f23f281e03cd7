//! Compares the laboratory with two formulas.
//!
//! Each report also compares it with real processes. A mean agrees with virtual time if the 95 %
//! interval of their difference contains zero. The README of `tests/bench/regions` says how to
//! record them.

use std::time::Duration;

use leadership_traces::TraceError;
use paxos_core::{
    Ballot, Configurations, Effect, Election, ElectionOptions, Input, LocalMessage, Membership,
    Message, NodeId, Random, Role, Time,
};
use paxos_virtual::LinkProfile;

use crate::replay::quality::Quality;
use crate::replay::synthetic;
use crate::setup::detector::Family;
use crate::setup::network::NetworkModel;
use crate::statistics::{Estimate, mean_estimate, millis};

/// The share of lost heartbeats in [`mistakes_under_loss`].
pub const LOSS: f64 = 0.1;

/// The number of elections for each size in [`first_campaigns`].
const ELECTIONS: u64 = 300;

/// A value of a formula, and its measurement.
pub struct FormulaCheck {
    /// The variable of the formula.
    pub variable: u32,
    pub predicted: f64,
    pub measured: Estimate,
}

impl FormulaCheck {
    /// Whether the prediction is within 1.5 times the interval: about three standard errors. Of
    /// several checks, one would often miss the 95 % interval itself.
    pub fn agrees(&self) -> bool {
        let Estimate { value, low, high } = self.measured;
        (value - 1.5 * (value - low)..=value + 1.5 * (high - value)).contains(&self.predicted)
    }
}

/// The mistakes per hour of a fixed limit that needs k losses in a row. With independent loss p and
/// the interval eta, they are (1 - p) p^k / eta.
pub fn mistakes_under_loss(length: Duration) -> Result<Vec<FormulaCheck>, TraceError> {
    let link = LinkProfile { loss_ppm: (LOSS * 1e6) as u64, ..LinkProfile::default() };
    let trace = synthetic::of_network(&NetworkModel::new("", 2, |_, _| link), length)?;
    let check = |k: u32| {
        let limit = (f64::from(k) + 0.5) * millis(trace.interval);
        FormulaCheck {
            variable: k,
            predicted: (1.0 - LOSS) * LOSS.powi(k as i32) / trace.interval.as_secs_f64() * 3600.0,
            measured: Quality::of(Family::Fixed.tuned(limit, trace.interval), &trace).rate(),
        }
    };
    Ok((1..=4).map(check).collect())
}

/// The milliseconds from a suspicion to the first random campaign of s followers. The first of s
/// uniform timers fires at 1 / (s + 1) of their range.
pub fn first_campaigns() -> Vec<FormulaCheck> {
    let spread = millis(ElectionOptions::default().spread);
    let check = |followers: u32| {
        let times = (0..ELECTIONS).map(|seed| millis(first_campaign(followers.into(), seed)));
        FormulaCheck {
            variable: followers,
            predicted: spread / f64::from(followers + 1),
            measured: mean_estimate(&times.collect::<Vec<_>>()),
        }
    };
    [2, 4, 6].map(check).into()
}

/// Runs the election roles of a cluster on links without delay. Node 1 sends one heartbeat as the
/// leader, and then fails.
fn first_campaign(followers: u64, seed: u64) -> Duration {
    let ids = || (1..=followers + 1).map(NodeId);
    let members = Membership::of_voters(ids().map(|id| (id, String::new())));
    let genesis = Configurations::genesis(members.expect("there are voters"));
    let options = ElectionOptions::default();
    let mut random = Random::new(seed);
    let role = |id| Election::new(id, 1, options.clone(), genesis.clone(), random.draw(), Time(0));
    let mut roles: Vec<_> = ids().map(role).collect();

    let leader = NodeId(1);
    let mut now = Time(0);
    let mut effects = Vec::new();
    let ballot = Ballot { round: 1, node: leader, incarnation: 1 };
    let elected = Message::Local(LocalMessage::Elected { ballot });
    roles.remove(0).handle(now, Input::Message(leader, elected), &mut effects);
    loop {
        while !effects.is_empty() {
            let Effect::Send(sent) = effects.remove(0) else { continue };
            match sent.message {
                Message::Local(LocalMessage::Campaign { .. }) => {
                    return now.since(Time(0).after(options.suspect_after));
                }
                Message::Election(_) if sent.to != leader => {
                    let input = Input::Message(sent.from, sent.message);
                    roles[sent.to.0 as usize - 2].handle(now, input, &mut effects);
                }
                _ => {}
            }
        }
        now = roles.iter().filter_map(Role::next_deadline).min().expect("heartbeats never end");
        for role in &mut roles {
            role.handle(now, Input::Timeout, &mut effects);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_formulas_hold() {
        let losses = mistakes_under_loss(Duration::from_secs(3600)).unwrap();
        assert_eq!(losses[2].predicted.round(), 65.0);
        for check in losses.iter().chain(&first_campaigns()) {
            assert!(
                check.agrees(),
                "{}: {} against {}",
                check.variable,
                check.measured,
                check.predicted
            );
        }
        assert!(!FormulaCheck { predicted: 1.1 * losses[0].predicted, ..losses[0] }.agrees());
    }
}
