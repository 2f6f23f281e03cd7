//! A client sends no compact bytes that its node would misread.

use std::assert_matches;
use std::marker::PhantomData;

use paxos_actors::client::{ClientError, ReadLevel};
use paxos_actors::{Client, Context, Encoding, NodeId, StateMachine};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::fixtures::{Cluster, assert_says};
use crate::support::until;

trait Message: Default + Serialize + DeserializeOwned + Send + 'static {}

impl<T: Default + Serialize + DeserializeOwned + Send + 'static> Message for T {}

/// Declares a program's form of the one type that serves as command, reply, query and answer.
macro_rules! message {
    ($name:ident { $($variants:tt)* }) => {
        #[derive(Debug, Default, Serialize, Deserialize)]
        enum $name {
            #[default]
            Nothing,
            $($variants)*
        }
    };
}

message!(Same { Deposit(i64), Pay { from: u8, to: u8 } });
message!(MovedVariant { Pay { from: u8, to: u8 }, Deposit(i64) });
message!(MovedField { Deposit(i64), Pay { to: u8, from: u8 } });
message!(OtherSign { Deposit(u64), Pay { from: u8, to: u8 } });
message!(Extended { Credit(i64), Pay { from: u8, to: u8 }, Close });

#[derive(Default, Serialize, Deserialize)]
#[serde(bound = "")]
struct Service<C = Same, R = Same, Q = Same, A = Same, const IS_COMPACT: bool = true>(
    PhantomData<(C, R, Q, A)>,
);

impl<C: Message, R: Message, Q: Message, A: Message, const IS_COMPACT: bool> StateMachine
    for Service<C, R, Q, A, IS_COMPACT>
{
    const NAME: &'static str = "bank";
    const ENCODING: Encoding =
        if IS_COMPACT { Encoding::Compact } else { Encoding::SelfDescribing };
    type Command = C;
    type Reply = R;
    type Query = Q;
    type Answer = A;

    fn apply(&mut self, _: &mut Context<'_>, _: C) -> R {
        R::default()
    }

    fn query(&self, _: Q) -> A {
        A::default()
    }
}

/// The errors of a command and of a query.
async fn errors<S>(client: &Client) -> [Option<ClientError>; 2]
where
    S: StateMachine<Command: Default, Query: Default>,
{
    let command = client.execute_as::<S>(&Default::default()).await.err();
    [command, client.query_as::<S>(&Default::default(), ReadLevel::Linearizable).await.err()]
}

async fn assert_refused_in_each_type<T: Message>(client: &Client, change: &str) {
    let cases = [
        (errors::<Service<T>>(client).await, 0),
        (errors::<Service<Same, T>>(client).await, 0),
        (errors::<Service<Same, Same, T>>(client).await, 1),
        (errors::<Service<Same, Same, Same, T>>(client).await, 1),
    ];
    for (errors, refused) in cases {
        assert_eq!(errors[1 - refused], None);
        let error = errors[refused].as_ref().expect("the call is refused");
        assert!(error.certainly_not_applied() && !error.may_be_temporary());
        assert_eq!(error.exit_code(), 78);
        assert_says(error, &[change]);
    }
}

#[actix_rt::test]
async fn a_moved_variant_a_moved_field_and_another_sign_are_refused() {
    let cluster = Cluster::started::<Service>(3).await;
    cluster.leader().await;
    assert_refused_in_each_type::<MovedVariant>(&cluster.admin, "`Deposit` has moved").await;
    assert_refused_in_each_type::<MovedField>(cluster.via(2), "`from` has moved").await;
    assert_refused_in_each_type::<OtherSign>(&cluster.embedded(1), "has become unsigned").await;
    type Later = Service<Extended, Extended, Extended, Extended>;
    assert_eq!(errors::<Later>(&cluster.admin).await, [None, None]);
    cluster.stop_all().await;
}

#[actix_rt::test]
async fn a_self_describing_client_is_checked_only_when_it_falls_back_to_compact_bytes() {
    type Moved = Service<MovedVariant, Same, MovedVariant, Same, false>;
    let compact = Cluster::started::<Service>(1).await;
    assert_matches!(
        errors::<Moved>(compact.via(1)).await,
        [Some(ClientError::OtherTypes(_)), Some(ClientError::OtherTypes(_))]
    );
    let described = Cluster::started::<Service<Same, Same, Same, Same, false>>(1).await;
    assert_eq!(errors::<Moved>(described.via(1)).await, [None, None]);
    compact.stop_all().await;
    described.stop_all().await;
}

/// Version 2 of the service. Its queries are in another order.
#[derive(Default, Serialize, Deserialize)]
struct Version2;

impl StateMachine for Version2 {
    const NAME: &'static str = "bank";
    const ENCODING: Encoding = Encoding::Compact;
    const VERSION: u32 = 2;
    type Command = Same;
    type Reply = Same;
    type Query = MovedVariant;
    type Answer = Same;

    fn apply(&mut self, _: &mut Context<'_>, _: Same) -> Same {
        Same::Nothing
    }

    fn query(&self, _: MovedVariant) -> Same {
        Same::Nothing
    }
}

#[actix_rt::test]
async fn during_an_upgrade_a_client_finds_a_node_that_fits() {
    let mut cluster = Cluster::started::<Service>(3).await;
    cluster.transfer_leadership(1).await;
    cluster.restart::<Version2>(3).await;
    until("node 3 answers", async || cluster.admin.status(NodeId(3)).await.is_ok()).await;
    assert_eq!(errors::<Version2>(&cluster.admin).await, [None, None]);
    assert_eq!(errors::<Service>(&cluster.admin).await, [None, None]);
    assert_matches!(errors::<Version2>(cluster.via(1)).await[1], Some(ClientError::OtherTypes(_)));
    cluster.stop_all().await;
}
