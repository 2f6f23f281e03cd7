//! A steady leader begins no epoch.

use paxos_virtual::{LinkProfile, in_virtual_time};

use super::world::World;
use super::{MS, SECOND};

#[test]
fn a_steady_leader_repeats_no_announcement_at_600_ms() {
    in_virtual_time(async {
        let mut world = World::led(3, LinkProfile::of(600 * MS)).await;
        world.work(8 * SECOND).await;
        assert_eq!(world.leaders(), 1);
        assert_eq!(world.seen.lock().announcements.len(), 1);
    });
}
