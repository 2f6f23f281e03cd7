//! A steady leader begins no epoch.

use paxos_virtual::{LinkProfile, in_virtual_time};

use super::world::World;
use super::{MS, SECOND};

#[test]
fn a_steady_leader_repeats_no_announcement_at_600_ms() {
    in_virtual_time(async {
        // A switch of the framework would need a further announcement, for the first seed.
        let link = LinkProfile::of(600 * MS);
        let mut world = World::led_with(3, link, |setup| setup.upgrades = false).await;
        // A rival from the first election may have led for a moment.
        let leaders = world.leaders();
        world.work(8 * SECOND).await;
        assert_eq!(world.leaders(), leaders);
        assert!((1..=leaders).contains(&world.seen.lock().announcements.len()));
    });
}
