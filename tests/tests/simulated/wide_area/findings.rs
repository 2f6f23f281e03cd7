//! Distance causes no finding, and hides none.

use paxos_net::Symptom;
use paxos_virtual::{LinkProfile, PaddedAdd, PaddedSum, in_virtual_time};

use super::world::World;
use super::{MS, SECOND};

#[test]
fn at_a_round_trip_of_200_ms_only_faults_give_findings() {
    in_virtual_time(async {
        let mut world = World::led(3, LinkProfile::of(200 * MS)).await;
        world.work(3 * SECOND).await;
        let (leader, follower) = (world.leader(), world.followers()[0]);
        let (client, command) = (world.client(leader), PaddedAdd::new(1, 0));
        for _ in 0..20 {
            let (reply, health) =
                tokio::join!(client.execute_as::<PaddedSum>(&command), client.health());
            reply.unwrap();
            assert_eq!((&health.findings[..], health.survivable_failures()), (&[][..], 1));
        }
        let assert_found = async |symptom| {
            let health = client.health().await;
            let found: Vec<_> = health.findings.iter().map(|it| (it.symptom, it.node)).collect();
            assert_eq!(found, [(symptom, Some(follower))]);
            assert_eq!(health.check_without(&[follower]), Ok(()));
            assert!(health.check_without(&[leader]).is_err());
        };
        world.cluster.stall_disk(follower, 60 * SECOND);
        world.write(leader).await;
        world.pass(3 * SECOND).await;
        assert_found(Symptom::DiskStalled).await;
        world.cluster.crash(follower);
        assert_found(Symptom::Down).await;
    });
}
