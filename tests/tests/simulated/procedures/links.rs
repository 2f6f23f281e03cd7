//! Single links that do not work.

use paxos_core::MemberRole::Voter;
use paxos_machines::in_virtual_time;

use super::SECOND;
use super::operator::Operator;

#[test]
fn the_guard_keeps_the_only_node_with_links_to_a_quorum() {
    in_virtual_time(async {
        let mut operator = Operator::of(&[Voter; 3]).await;
        let leader = operator.leader();
        let [one, other] = operator.followers()[..] else { panic!("there are two followers") };
        let base = operator.admin.members().await.unwrap().from;
        // The request follows at once, so no node has missed a heartbeat yet.
        operator.cut(one, other);
        let without_leader = operator.members.without(leader).unwrap();
        let why = operator.change_from(base, without_leader).await.unwrap_err();
        let cause = format!("nodes {} and {} do not hear each other", one.0, other.0);
        assert!(why.contains(&cause), "{why}");
        assert!(operator.admin.health().await.check_without(&[leader]).is_err());

        assert_eq!(operator.admin.health().await.check_without(&[one]), Ok(()));
        operator.change(operator.members.without(one).unwrap()).await.unwrap();
        operator.pass(5 * SECOND).await;
        operator.assert_serves().await;
    });
}

#[test]
fn a_transfer_goes_only_to_a_node_with_links_to_a_quorum() {
    in_virtual_time(async {
        let mut operator = Operator::of(&[Voter; 5]).await;
        let leader = operator.leader();
        let followers = operator.followers();
        for other in &followers[1..] {
            operator.cut_link(followers[0], *other);
        }
        let ballot = operator.cluster.leader();
        let refusal = operator.admin.transfer(leader, Some(followers[0])).await.unwrap_err();
        assert!(refusal.to_string().contains("do not hear each other"), "{refusal}");
        assert_eq!(operator.cluster.leader(), ballot);
        let successor = operator.admin.transfer(leader, None).await.unwrap();
        assert!(followers[1..].contains(&successor));
    });
}

#[test]
fn the_status_allows_a_stop_that_leaves_one_leader_with_a_quorum() {
    in_virtual_time(async {
        let mut operator = Operator::of(&[Voter; 5]).await;
        let leader = operator.leader();
        let [hub, two, three, four] = operator.followers()[..] else { panic!("four followers") };
        for (one, other) in [(two, three), (two, four), (three, four)] {
            operator.cut_link(one, other);
        }
        operator.pass(SECOND).await;
        assert_eq!(operator.admin.health().await.check_without(&[leader]), Ok(()));
        operator.crash(leader);
        operator.assert_serves().await;
        assert_eq!(operator.leader(), hub);
    });
}
