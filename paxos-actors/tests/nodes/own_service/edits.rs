//! The types of a service change, and nothing converts its data.

use paxos_core::internal::Replica;
use paxos_core::{Context, Encoding, StateMachine};
use serde::{Deserialize, Serialize};

use super::fixtures::{Cluster, Driver, Steps, assert_says};

#[derive(Serialize, Deserialize)]
enum Command {
    Deposit(i64),
    Withdraw(i64),
}

#[derive(Serialize, Deserialize)]
enum SwappedCommand {
    Withdraw(i64),
    Deposit(i64),
}

/// One variant has a new name, and one more is at the end.
#[derive(Serialize, Deserialize)]
enum Order {
    #[serde(rename = "PayIn")]
    Deposit(i64),
    Withdraw(i64),
    Audit,
}

/// Defines one program of an account, by its encoding, its command and the fields of its state.
macro_rules! account {
    (
        $name:ident $(version $version:literal)?, $encoding:ident, $command:ident,
        { $($(#[$serde:meta])* $field:ident),* }
    ) => {
        #[derive(Default, Serialize, Deserialize)]
        struct $name {
            $($(#[$serde])* $field: i64),*
        }

        impl StateMachine for $name {
            const NAME: &'static str = "service";
            $(const VERSION: u32 = $version;)?
            const ENCODING: Encoding = Encoding::$encoding;
            type Command = $command;
            type Reply = ();
            type Query = ();
            type Answer = i64;

            fn apply(&mut self, _: &mut Context<'_>, command: $command) {
                if let $command::Deposit(amount) = command {
                    self.credit += amount;
                } else if let $command::Withdraw(amount) = command {
                    self.debit += amount;
                }
            }

            fn query(&self, (): ()) -> i64 {
                self.credit - self.debit
            }
        }
    };
}

account!(Original, Compact, Command, { credit, debit });
account!(SwappedVariants, Compact, SwappedCommand, { credit, debit });
account!(SwappedFields, Compact, Command, { debit, credit });
account!(SwappedLater version 2, Compact, Command, { debit, credit });
account!(Renamed, Compact, Order, { #[serde(rename = "income")] credit, debit });
account!(Longer, Compact, Command, { credit, debit, fees });
account!(Described, SelfDescribing, Command, { credit, debit });
account!(Reworked, SelfDescribing, SwappedCommand, { #[serde(default)] fees, debit, credit });

/// A stopped node with a balance of 100.
async fn deposited(has_snapshot: bool) -> Cluster {
    let mut cluster = Cluster::started::<Original>(1).await;
    cluster.run::<Original>(1, Command::Deposit(100)).await;
    if has_snapshot {
        cluster.snapshot(1).await;
    }
    cluster.stop(1).await;
    cluster
}

async fn balance_with<S: StateMachine>(cluster: &mut Cluster) -> i64 {
    cluster.start::<S>(1).await.unwrap();
    let balance = cluster.read::<Original>(1, ()).await;
    cluster.stop(1).await;
    balance
}

#[actix_rt::test]
async fn swapped_variants_are_refused_by_name_and_the_original_starts_again() {
    for has_snapshot in [false, true] {
        let mut cluster = deposited(has_snapshot).await;
        let error = cluster.start::<SwappedVariants>(1).await.unwrap_err();
        assert_says(&error, &["`Deposit` has moved", "`Withdraw` has moved"]);
        assert_eq!(error.exit_code(), 78);
        assert_eq!(balance_with::<Original>(&mut cluster).await, 100);
    }
}

#[actix_rt::test]
async fn a_node_with_swapped_variants_and_no_log_stops_before_it_misreads_its_peers() {
    let mut cluster = Cluster::init::<Original>(3);
    for node in [1, 2] {
        cluster.start::<Original>(node).await.unwrap();
    }
    cluster.run::<Original>(1, Command::Deposit(100)).await;
    cluster.start::<SwappedVariants>(3).await.unwrap();
    assert_says(cluster.failure(3).await, &["`Deposit` has moved"]);
    cluster.start::<Original>(3).await.unwrap();
    assert_eq!(cluster.read::<Original>(3, ()).await, 100);
    cluster.stop_all().await;
}

#[actix_rt::test]
async fn swapped_fields_give_the_right_balance_without_a_snapshot() {
    let mut cluster = deposited(false).await;
    assert_eq!(balance_with::<SwappedFields>(&mut cluster).await, 100);
    assert_eq!(balance_with::<Original>(&mut cluster).await, 100);
}

#[actix_rt::test]
async fn swapped_fields_of_a_snapshot_are_refused_by_name_and_the_original_starts_again() {
    let mut cluster = deposited(true).await;
    let error = cluster.start::<SwappedFields>(1).await.unwrap_err();
    assert_says(error, &["`credit` has moved", "`debit` has moved"]);
    assert_eq!(balance_with::<Original>(&mut cluster).await, 100);
}

#[test]
fn a_higher_version_alone_does_not_hide_swapped_fields() {
    let snapshot = Driver::<Original>::new().replica.snapshot();
    assert_says(
        Replica::<SwappedLater>::restore(&snapshot).err().unwrap(),
        &["`credit` has moved"],
    );
}

#[actix_rt::test]
async fn a_logged_command_that_has_gained_a_field_is_named() {
    #[derive(Serialize, Deserialize)]
    enum WithFee {
        Deposit(i64),
        Withdraw(i64),
        Transfer { amount: i64, fee: i64 },
    }
    #[derive(Serialize, Deserialize)]
    enum WithoutFee {
        Deposit(i64),
        Withdraw(i64),
        Transfer { amount: i64 },
    }
    account!(Before, Compact, WithoutFee, { credit, debit });
    account!(After, Compact, WithFee, { credit, debit });
    let mut cluster = Cluster::started::<Before>(1).await;
    cluster.run::<Before>(1, WithoutFee::Transfer { amount: 1 }).await;
    cluster.stop(1).await;
    assert_says(cluster.start::<After>(1).await.unwrap_err(), &["Transfer", "`fee` is new"]);
}

#[test]
fn renames_and_a_variant_at_the_end_keep_working() {
    let mut account = Driver::<Original>::new();
    account.run(Command::Deposit(100));
    for replica in account.restarted_as::<Renamed>() {
        assert_eq!(replica.type_conflict(), None);
        assert_eq!(replica.machine().query(()), 100);
    }
}

#[test]
fn a_self_describing_service_may_reorder_and_add_a_field_with_a_default() {
    let mut account = Driver::<Described>::new();
    account.run(Command::Deposit(100));
    for replica in account.restarted_as::<Reworked>() {
        assert_eq!(replica.type_conflict(), None);
        assert_eq!(replica.machine().query(()), 100);
    }
}

#[test]
fn an_older_program_refuses_a_further_field_unless_it_is_named_and_empty() {
    let compact = Driver::<Longer>::new().replica.snapshot();
    assert_says(Replica::<Original>::restore(&compact).err().unwrap(), &["`fees`"]);
    let filled = Reworked { fees: 1, ..Reworked::default() }.snapshot(1);
    assert_says(Described::restore(&filled, 1).err().unwrap(), &["`fees`"]);
    let empty = Driver::<Reworked>::new().replica.snapshot();
    assert!(Replica::<Described>::restore(&empty).is_ok());
    // A snapshot of an earlier release has no layout.
    assert_says(Original::restore(&Longer::default().snapshot(1), 1).err().unwrap(), &["a field"]);
}
