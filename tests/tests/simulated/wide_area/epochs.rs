//! A steady leader begins no epoch.

use paxos_virtual::{LinkProfile, in_virtual_time};

use super::world::World;
use super::{MS, SECOND};

#[test]
fn a_steady_leader_repeats_no_announcement_at_600_ms() {
    in_virtual_time(async {
        let mut world = World::led(3, LinkProfile::of(600 * MS)).await;
        // A rival from the first election may have led for a moment.
        let leaders = world.leaders();
        world.work(8 * SECOND).await;
        assert_eq!(world.leaders(), leaders);
        assert!((1..=leaders).contains(&world.seen.lock().announcements.len()));
    });
}
