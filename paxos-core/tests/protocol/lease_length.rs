//! How the length of leases is chosen, and how a round names it.

use std::time::Duration;

use paxos_core::Time;
use paxos_core::internal::{LeaseChange, LeaseSetting, LeaseTuner, LinkMeasurement, RoundId};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

const MS: Duration = Duration::from_millis(1);

/// The lengths in ms that a leader proposes. Each phase is a round trip and its duration, in ms.
fn proposed(initial: u32, mut setting: LeaseSetting, phases: &[(u32, u32)]) -> Vec<u128> {
    let (mut tuner, mut now, mut lengths) = (LeaseTuner::new(initial * MS), Time(0), Vec::new());
    for (round_trip, lasts) in phases {
        for _ in 0..lasts / 50 {
            now = now.after(50 * MS);
            let link = LinkMeasurement::of_round_trip(*round_trip * MS);
            if let Some(change) = tuner.propose(now, setting, Some(link)) {
                setting = setting.changed(change);
                lengths.push(setting.length.unwrap().as_millis());
            }
        }
    }
    lengths
}

#[test]
fn the_lease_follows_the_round_trip_within_its_bounds() {
    let phases = [(30, 20_000), (100, 2000), (1500, 2000), (1, 11_000)];
    assert_eq!(proposed(100, LeaseSetting::default(), &phases), [300, 2000, 100]);
    assert_eq!(proposed(500, LeaseSetting::default(), &phases), [2000, 500]);
}

#[test]
fn the_lease_grows_after_one_second() {
    assert!(proposed(100, LeaseSetting::default(), &[(100, 1000)]).is_empty());
    assert_eq!(proposed(100, LeaseSetting::default(), &[(100, 1050)]), [300]);
}

#[test]
fn the_lease_shrinks_by_a_third_or_to_its_initial_length() {
    let after = |initial, round_trip| {
        proposed(initial, LeaseSetting::default(), &[(200, 2000), (round_trip, 11_000)])
    };
    assert_eq!(after(100, 133), [600, 400]);
    assert_eq!(after(100, 150), [600]);
    assert_eq!(after(500, 1), [600, 500]);
}

#[test]
fn peaks_and_small_changes_leave_the_lease_alone() {
    let phases = [(100, 2000), (400, 900), (100, 100), (1, 9000), (80, 60_000)];
    assert_eq!(proposed(100, LeaseSetting::default(), &phases), [300]);
}

#[test]
fn on_a_link_that_keeps_changing_the_lease_stays_long_for_days() {
    let mut phases = [(100, 2000), (1, 11_000)].repeat(20);
    let mut lengths = [300, 100].repeat(4);
    lengths.push(300);
    assert_eq!(proposed(100, LeaseSetting::default(), &phases), lengths);

    // The last growth was beyond the allowance, so it takes two days.
    phases.push((1, 2 * 24 * 3_600_000));
    lengths.push(100);
    assert_eq!(proposed(100, LeaseSetting::default(), &phases), lengths);
}

#[test]
fn measurements_never_override_an_operator() {
    let fixed = LeaseSetting::default().changed(LeaseChange::Fix(50 * MS));
    assert!(proposed(100, fixed, &[(300, 5000)]).is_empty());
    assert!(proposed(0, LeaseSetting::default(), &[(300, 5000)]).is_empty());
    assert_eq!(fixed.changed(LeaseChange::Measured(900 * MS)), fixed, "proposed before");
    assert_eq!(proposed(100, fixed.changed(LeaseChange::Follow), &[(300, 5000)]), [900]);
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

    #[test]
    fn an_echo_acknowledges_no_named_length(number in 0..1u64 << 48, millis in 0..=10_000u32) {
        let request = RoundId::new(number, Some(millis * MS));
        let answer = request.answer();
        prop_assert_eq!((answer.number(), answer.lease()), (number, Some(millis * MS)));
        prop_assert!(answer.is_understood() && !request.is_understood());
        prop_assert_eq!(RoundId::new(number, None).answer(), RoundId::from(number));
    }
}
