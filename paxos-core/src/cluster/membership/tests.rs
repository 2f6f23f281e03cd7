//! Tests of memberships and membership changes.

use super::*;
use crate::base::ids::Origin;

#[test]
fn the_initial_membership_is_in_effect_in_every_slot() {
    let membership = Membership::of_voters([(NodeId(1), "127.0.0.1:1".to_owned())]).unwrap();
    let configurations = Configurations::genesis(membership.clone());
    assert_eq!(configurations.at(Slot::FIRST), &membership);
    assert_eq!(configurations.at(Slot(u64::MAX)), &membership);
    assert_eq!(configurations.from(Slot(7)).count(), 1);
}

#[test]
fn each_slot_has_its_membership() {
    let of = |id: u64| Membership::of_voters([(NodeId(id), format!("n{id}:1"))]).unwrap();
    let history = vec![(Slot(1), of(1)), (Slot(5), of(2)), (Slot(9), of(3))];
    let configurations = Configurations::try_from(history).unwrap();
    for (slot, id, later) in [(1, 1, 3), (4, 1, 3), (5, 2, 2), (8, 2, 2), (9, 3, 1), (99, 3, 1)] {
        assert_eq!(configurations.at(Slot(slot)), &of(id), "{slot}");
        assert_eq!(configurations.from(Slot(slot)).next(), Some(&of(id)), "{slot}");
        assert_eq!(configurations.from(Slot(slot)).count(), later, "{slot}");
    }
    assert_eq!(configurations.newest(), &(Slot(9), of(3)));
}

fn change(base: u64, membership: Result<Membership, MembershipError>) -> Reconfigure {
    let origin = Origin { node: NodeId(1), incarnation: 1, number: 1 };
    let base = Slot(base);
    let by = "admin/ada".to_owned();
    Reconfigure { base, membership: membership.unwrap(), origin, by }
}

fn three() -> Membership {
    Membership::of_voters((1..=3).map(|id| (NodeId(id), format!("n{id}:1")))).unwrap()
}

#[test]
fn r2_a_change_takes_effect_alpha_slots_after_its_own() {
    let genesis = Configurations::genesis(three());
    let learner = three().added(MemberRole::Learner, "n4:1".to_owned());
    let changed = genesis.changed(Slot(7), &change(1, learner.clone())).unwrap();
    assert_eq!(changed.newest(), &(Slot(7 + three().alpha), learner.unwrap()));
    assert_eq!(changed.at(Slot(6 + three().alpha)), &three());
    assert_eq!(changed.nodes(), (1..=4).map(NodeId).collect());
}

#[test]
fn clus7_a_change_must_be_based_on_the_newest_membership_in_effect() {
    let genesis = Configurations::genesis(three());
    let first = genesis.changed(Slot(7), &change(1, three().without(NodeId(3)))).unwrap();
    let newest = Slot(7 + three().alpha);
    let invalid = Err(ChangeError::InProgress { newest });
    assert_eq!(first.changed(Slot(8), &change(1, three().without(NodeId(2)))), invalid);
    let early = change(newest.0, first.newest().1.without(NodeId(2)));
    assert_eq!(first.changed(Slot(newest.0 - 1), &early), invalid);
    assert!(first.changed(newest, &early).is_ok());
}

#[test]
fn r1_ids_are_never_reused() {
    let two = three().without(NodeId(3)).unwrap();
    assert!(two.has_removed(NodeId(3)) && !two.has_removed(NodeId(4)));
    assert_eq!(two.added(MemberRole::Voter, "n3:1".to_owned()).unwrap().next_id, NodeId(5));
    let genesis = Configurations::genesis(two);
    let invalid = Err(ChangeError::Ids { next: NodeId(4) });
    assert_eq!(genesis.changed(Slot(1), &change(1, Ok(three()))), invalid);
    let lower_next_id = Membership { next_id: NodeId(3), ..genesis.newest().1.clone() };
    assert_eq!(genesis.changed(Slot(1), &change(1, Ok(lower_next_id))), invalid);
}

#[test]
fn r13_changes_that_break_the_cluster_are_invalid() {
    let genesis = Configurations::genesis(three());
    let invalid = |membership| genesis.changed(Slot(1), &change(1, Ok(membership))).unwrap_err();
    assert_eq!(invalid(Membership { alpha: 9, ..three() }), ChangeError::FixedSetting);
    let two = Quorums::majority([NodeId(1), NodeId(2)]).unwrap();
    assert_eq!(invalid(Membership { quorums: two, ..three() }), ChangeError::Acceptors);
    let mut witness_only = three().added(MemberRole::Witness, "n4:1".to_owned()).unwrap();
    for node in 1..=3 {
        witness_only = witness_only.without(NodeId(node)).unwrap();
    }
    assert_eq!(invalid(witness_only), ChangeError::NoCandidate);
    let demoted = three().with_role(NodeId(2), MemberRole::Witness).unwrap();
    assert_eq!(invalid(demoted), ChangeError::FixedRole { node: NodeId(2) });
    let mut most = three();
    for node in 4..=MEMBERS_MAX {
        most = most.added(MemberRole::Learner, format!("n{node}:1")).unwrap();
    }
    let too_many = most.added(MemberRole::Learner, "last:1".to_owned()).unwrap();
    assert!(genesis.changed(Slot(1), &change(1, Ok(most))).is_ok());
    assert_eq!(invalid(too_many), ChangeError::TooMany);
}

/// A membership with these roles and majority quorums.
fn of_roles(roles: &[MemberRole]) -> Membership {
    let members: BTreeMap<_, _> = (1..)
        .map(NodeId)
        .zip(roles.iter().map(|role| Member { role: *role, address: String::new() }))
        .collect();
    let accepts = |(node, member): (&NodeId, &Member)| member.role.accepts().then_some(*node);
    let quorums = Quorums::majority(members.iter().filter_map(accepts)).unwrap();
    Membership { members, quorums, ..three() }
}

#[test]
fn a_cluster_of_witnesses_and_learners_needs_no_voter() {
    use MemberRole::{Learner, Witness};
    let genesis = Configurations::genesis(of_roles(&[Witness, Witness, Witness, Learner]));
    let next = genesis.newest().1.clone();
    let next = Membership { next_id: NodeId(5), ..next };
    let next = next.added(Learner, "n5:1".to_owned());
    assert!(genesis.changed(Slot(1), &change(1, next)).is_ok());
}

#[test]
fn enough_replicas_have_a_snapshot_that_one_survives_every_tolerated_loss() {
    use MemberRole::{Learner, Voter, Witness};
    let held = |membership: &Membership, holders: &[u64]| {
        membership.has_enough_snapshots(&holders.iter().copied().map(NodeId).collect::<Vec<_>>())
    };
    let mixed = of_roles(&[Voter, Voter, Witness, Learner]);
    assert!(held(&mixed, &[1, 2]) && !held(&mixed, &[1, 4]), "nodes 2 and 3 are a quorum");
    assert!(mixed.can_have_enough_snapshots() && mixed.replicas_needed().is_none());

    let separate = of_roles(&[Witness, Witness, Witness, Learner, Learner, Learner]);
    assert!(!held(&separate, &[4]) && held(&separate, &[4, 6]) && !held(&separate, &[1, 2, 4]));
    assert_eq!(separate.replicas_needed(), Some(2));
    assert!(!held(&Membership { snapshot_replicas: 3, ..separate }, &[4, 6]));

    let few = of_roles(&[Voter, Voter, Witness, Witness, Witness]);
    assert!(
        !few.can_have_enough_snapshots(),
        "three witnesses are a quorum, and both replicas may be lost"
    );
    assert_eq!(few.replicas_needed(), Some(3));
    assert!(
        of_roles(&[Voter, Voter, Witness, Witness, Witness, Learner]).can_have_enough_snapshots()
    );
}

#[test]
fn changes_of_members_are_validated() {
    let node = NodeId(9);
    assert_eq!(three().without(node), Err(MembershipError::NotAMember { node }));
    let node = NodeId(1);
    let role = MemberRole::Voter;
    assert_eq!(three().with_role(node, role), Err(MembershipError::Already { node, role }));
    let address = "n1:1".to_owned();
    let taken = Err(MembershipError::AddressTaken { address: address.clone(), node });
    assert_eq!(three().added(role, address), taken);
}

#[test]
fn different_memberships_have_different_fingerprints() {
    let of = |id: u64| Membership::of_voters([(NodeId(id), String::new())]).unwrap();
    assert_eq!(of(1).fingerprint(), of(1).fingerprint());
    assert_ne!(of(1).fingerprint(), of(2).fingerprint());
}

#[test]
fn each_role_of_a_member_has_its_own_duties() {
    let does = |role: MemberRole| (role.accepts(), role.learns(), role.leads());
    assert_eq!(does(MemberRole::Voter), (true, true, true));
    assert_eq!(does(MemberRole::Witness), (true, false, false));
    assert_eq!(does(MemberRole::Learner), (false, true, true));
    assert_eq!(does(MemberRole::ReadReplica), (false, true, false));
}

#[test]
fn a_window_of_zero_slots_is_rejected() {
    let membership = Membership::of_voters([(NodeId(1), String::new())]).unwrap();
    assert_eq!(membership.with_alpha(0), Err(MembershipError::NoWindow));
}

#[test]
fn members_can_exchange_addresses_but_never_share_one() {
    let known = Membership::of_voters((1..=3).map(|id| (NodeId(id), format!("h{id}:1")))).unwrap();
    let moved = |moves: &[(u64, &str)]| {
        known.with_addresses(&moves.iter().map(|&(id, to)| (NodeId(id), to.to_owned())).collect())
    };
    let cycle = moved(&[(1, "h2:1"), (2, "h3:1"), (3, "h1:1")]).unwrap();
    assert!(cycle.members.values().map(|member| &member.address).eq(["h2:1", "h3:1", "h1:1"]));
    let taken = MembershipError::AddressTaken { address: "H3.:1".to_owned(), node: NodeId(3) };
    assert_eq!(moved(&[(1, "h2:1"), (2, "H3.:1")]), Err(taken.clone()));
    assert_eq!(known.added(MemberRole::Learner, "H3.:1".to_owned()), Err(taken));
}
