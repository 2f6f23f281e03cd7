//! Programs with changed methods: in a mixed cluster, and against a recording.

use std::fmt::Debug;

use paxos_actors::internal::MethodNames;
use paxos_app::client::ClientError;
use paxos_app::service::Rejection;
use paxos_app::{ClientOf, StateMachine, actor, data};
use paxos_core::internal::Replica;
use paxos_testkit::{Local, check, try_compatible};

use crate::access::nodes::{HttpSender, NODE_TOKEN, Nodes, WITNESS, settled, until};

/// Defines the state `Sum` in a module, with these options and methods.
macro_rules! program {
    ($module:ident($($option:tt)*) { $($method:tt)* } $($item:item)*) => {
        mod $module {
            use super::*;

            #[data]
            #[derive(Default)]
            pub struct Sum(pub i64);

            #[actor(name = "sum", $($option)*)]
            impl Sum {
                $($method)*
            }

            $($item)*
        }
    };
}

mod first {
    use super::*;

    #[data]
    #[derive(Default)]
    pub struct Sum(i64);

    #[actor(name = "sum")]
    impl Sum {
        #[command]
        fn add(&mut self, amount: i64) -> i64 {
            self.0 += amount;
            self.0
        }

        #[command]
        fn subtract(&mut self, amount: i64) -> i64 {
            self.add(-amount)
        }

        #[query]
        fn total(&self) -> i64 {
            self.0
        }
    }
}

mod reordered {
    use super::*;

    #[data]
    #[derive(Default)]
    pub struct Sum(i64);

    #[actor(name = "sum")]
    impl Sum {
        #[query]
        fn total(&self) -> i64 {
            self.0
        }

        #[command]
        fn subtract(&mut self, amount: i64) -> i64 {
            self.add(-amount)
        }

        #[command]
        fn add(&mut self, amount: i64) -> i64 {
            self.0 += amount;
            self.0
        }
    }
}

/// `double` comes between the old commands, and `subtract` has other names only in Rust.
mod second {
    use super::*;

    #[data]
    #[derive(Default)]
    pub struct Sum(i64);

    #[actor(name = "sum", version = 2)]
    impl Sum {
        #[command]
        fn add(&mut self, amount: i64, #[since(2)] times: Option<i64>) -> i64 {
            self.0 += amount * times.unwrap_or(1);
            self.0
        }

        #[command(since = 2)]
        fn double(&mut self) -> i64 {
            self.add(self.0, None)
        }

        #[command(name = "subtract")]
        fn take(&mut self, #[name("amount")] taken: i64) -> i64 {
            self.add(-taken, None)
        }

        #[query(since = 2)]
        fn sign(&self) -> i64 {
            self.0.signum()
        }

        #[query]
        fn total(&self) -> i64 {
            self.0
        }
    }
}

mod renamed {
    use super::*;

    #[data]
    #[derive(Default)]
    pub struct Sum(i64);

    #[actor(name = "sum", version = 2)]
    impl Sum {
        #[command]
        fn add(&mut self, amount: i64) -> i64 {
            self.0 += amount;
            self.0
        }

        #[command]
        fn take(&mut self, amount: i64) -> i64 {
            self.add(-amount)
        }

        #[query]
        fn total(&self) -> i64 {
            self.0
        }
    }
}

program!(third(version = 3) {
    #[command]
    fn add(&mut self, amount: i64) -> i64 {
        self.0 += amount;
        self.0
    }

    #[command]
    fn subtract(&mut self, amount: i64) -> i64 {
        self.add(-amount)
    }

    #[query]
    fn total(&self) -> i64 {
        self.0
    }
});

const REMEDY: &str =
    r#"the command `subtract` is gone: if it was renamed, write `name = "subtract"`"#;

const TOO_NEW: ClientError = ClientError::Rejected(Rejection::TooNew { needs: 2, runs: 1 });

/// The call may fail for other reasons at first, but it must never succeed.
async fn until_too_new<T: Debug>(call: impl AsyncFn() -> Result<T, ClientError>) {
    until(async || (call().await.unwrap_err() == TOO_NEW).then_some(())).await;
}

#[test]
fn the_order_of_methods_changes_no_type() {
    assert_eq!(Replica::<first::Sum>::family(), Replica::<reordered::Sum>::family());
}

/// The check of a replay compares replies only while their variants keep their positions.
#[test]
fn a_new_method_follows_the_old_ones() {
    let methods = second::Sum::ACTOR.unwrap().methods;
    let names: Vec<_> = methods.iter().map(|method| method.name).collect();
    assert_eq!(names, ["add", "subtract", "total", "double", "sign"]);
}

#[tokio::test]
async fn a_mixed_cluster_serves_both_clients_and_says_not_yet_to_new_calls() {
    let mut nodes = Nodes::start::<first::Sum>(|node| node).await;
    let old: ClientOf<first::Sum> = nodes.remote(2, "client").typed().unwrap();
    let subtract = async |key: &str| {
        settled(async || old.send_once(key, first::calls::Subtract { amount: 1 }).await).await
    };
    assert_eq!(subtract("before").await, Ok(-1));

    let refused = nodes.try_restart::<renamed::Sum>(1).await.unwrap_err().to_string();
    assert!(refused.contains(REMEDY), "{refused}");
    nodes.try_restart::<second::Sum>(1).await.unwrap();
    let mut sum = -1;
    for leader in [1, 2] {
        nodes.lead_by(leader).await;
        assert_eq!(subtract(&format!("old {leader}")).await, Ok(sum - 1));
        sum -= 1;
        for via in [1, 2] {
            let new: ClientOf<second::Sum> = nodes.remote(via, "client").typed().unwrap();
            let key = format!("new {leader} {via}");
            let add = |times| second::calls::Add { amount: 10, times };
            sum += 10;
            assert_eq!(settled(async || new.send_once(&key, add(None)).await).await, Ok(sum));
            // The old program has stored this reply, with another position of its variant.
            let repeat = async || new.send_once("before", second::calls::Take { taken: 1 }).await;
            assert_eq!(settled(repeat).await, Ok(-1));
            // An old program must not take zero for an absent argument.
            for times in [Some(2), Some(0)] {
                until_too_new(async || new.send(add(times)).await).await;
            }
            until_too_new(async || new.send(second::calls::Double).await).await;
            until_too_new(async || new.send(second::calls::Sign).await).await;
        }
        let headers = format!("{NODE_TOKEN}Idempotency-Key: {leader}\r\n");
        until(async || {
            let mut answer =
                nodes.http_once(1, HttpSender(None, &headers), "POST /v1/command/double", "").await;
            (answer.status == 429 && answer.json()["code"] == "too_new").then_some(())
        })
        .await;
    }

    // The way back stays open, although the first program lacks the names of the second.
    nodes.try_restart::<first::Sum>(1).await.unwrap();
    for node in 1..=WITNESS {
        nodes.try_restart::<second::Sum>(node).await.unwrap();
    }
    let new: ClientOf<second::Sum> = nodes.remote(1, "client").typed().unwrap();
    assert_eq!(
        settled(async || new.send_once("last", second::calls::Double).await).await,
        Ok(2 * sum)
    );
    let status =
        until(async || Some(new.health().await.status).filter(|status| status.is_level())).await;
    assert_eq!(status.service_version, Some(2));
    assert!(status.nodes.iter().all(|node| node.alarms == 0), "{status:?}");

    // A later version with the names of the first one is no way back.
    let refused = nodes.try_restart::<third::Sum>(1).await.unwrap_err().to_string();
    assert!(refused.contains("the argument `times` is gone"), "{refused}");
    nodes.stop().await;
}

#[test]
fn the_kit_refuses_a_call_before_its_version() {
    let mut sum = Local::<second::Sum>::in_version(1);
    assert_eq!(sum.try_send_as("app", second::calls::Double), Err(TOO_NEW.to_string()));
    assert_eq!(sum.try_send_as("app", second::calls::Sign), Err(TOO_NEW.to_string()));
    sum.upgrade();
    assert_eq!(sum.send(second::calls::Add { amount: 2, times: Some(3) }), 6);
}

#[test]
fn a_recording_finds_a_renamed_method_that_it_has_never_called() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("sum.recording");
    let add = |_: &mut _, _: &_| first::calls::Add { amount: 1 }.into();
    check::<first::Sum>().commands(add).seeds(0..1).record(&file);
    assert_eq!(try_compatible::<second::Sum>(&file), Ok(()));
    let finding = try_compatible::<renamed::Sum>(&file).unwrap_err();
    assert!(finding.problem.contains(REMEDY), "{finding}");
}

program!(plain() {
    #[command]
    fn put(tree: Tree) -> Result<Vec<Leaf>, Fault> {
        Err(Fault::Deep { limit: tree.children.len() })
    }

    #[query]
    fn count() {}
}
    #[data]
    pub struct Tree { children: Vec<Tree>, leaf: Option<Leaf> }

    #[data]
    #[serde(tag = "kind")]
    pub enum Leaf { Green { shade: u8 }, Brown }

    #[data]
    pub enum Fault { Deep { limit: usize } }
);

program!(with_other_types(removed(count)) {
    #[command]
    fn put(tree: Plant, more: Option<u8>) -> Result<Vec<Part>, Error> {
        Ok(vec![Part::Brown; tree.children.len() + usize::from(more.is_some())])
    }
}
    #[data]
    pub struct Plant { first: Option<Part>, leaf: Option<Part>, children: Vec<Plant> }

    #[data]
    #[serde(tag = "kind")]
    pub enum Part { Red, Brown, Green { #[serde(rename = "shade")] tone: u8 } }

    #[data]
    pub enum Error { Wide, Deep { limit: usize } }
);

program!(with_an_alias() {
    #[command]
    fn put(tree: Tree) -> Result<Vec<plain::Leaf>, plain::Fault> {
        Ok(Vec::with_capacity(tree.children.len()))
    }

    #[query]
    fn count() {}
}
    #[data]
    pub struct Tree { children: Vec<Tree>, leaf: Option<Leaf> }

    #[data]
    #[serde(tag = "kind")]
    pub enum Leaf { Green { #[serde(alias = "shade")] tone: u8 }, Brown }
);

program!(with_another_argument() {
    #[command]
    fn put(plant: plain::Tree) -> Result<Vec<plain::Leaf>, plain::Fault> {
        drop(plant);
        Ok(Vec::new())
    }
});

program!(without_errors() {
    #[command]
    fn put(tree: plain::Tree) -> Vec<plain::Leaf> {
        drop(tree);
        Vec::new()
    }
});

program!(without_the_query() {
    #[command]
    fn put(tree: plain::Tree) -> Result<Vec<plain::Leaf>, plain::Fault> {
        drop(tree);
        Ok(Vec::new())
    }
});

#[track_caller]
fn assert_lost<Later: StateMachine>(text: Option<&str>) {
    let later = Later::ACTOR.unwrap();
    let lost =
        MethodNames::of(plain::Sum::ACTOR.unwrap()).lost_in(&MethodNames::of(later), later.removed);
    assert_eq!(lost.as_ref().map(|lost| lost.split(':').next().unwrap()), text, "{lost:?}");
}

#[test]
fn each_name_of_the_protocol_is_guarded_and_no_name_of_rust() {
    assert_lost::<with_other_types::Sum>(None);
    assert_lost::<with_an_alias::Sum>(Some(
        "in the command `put`, `shade` is gone from the argument `tree`",
    ));
    assert_lost::<with_another_argument::Sum>(Some(
        "in the command `put`, the argument `tree` is gone",
    ));
    assert_lost::<without_errors::Sum>(Some(
        "in the command `put`, the result has changed to or from a `Result`",
    ));
    assert_lost::<without_the_query::Sum>(Some("the query `count` is gone"));
}

program!(with_an_outbox() {
    #[outbox]
    const MAILS: paxos_app::Outbox<u8> = paxos_app::Outbox::new("mails");

    #[query]
    fn count() {}
});

program!(with_another_outbox() {
    #[outbox]
    const MAILS: paxos_app::Outbox<u8> = paxos_app::Outbox::new("letters");

    #[query]
    fn count() {}
});

#[test]
fn the_name_of_an_outbox_is_guarded() {
    let earlier = MethodNames::of(with_an_outbox::Sum::ACTOR.unwrap());
    let later = MethodNames::of(with_another_outbox::Sum::ACTOR.unwrap());
    assert_eq!(earlier.lost_in(&earlier, &[]), None);
    assert!(earlier.lost_in(&later, &[]).unwrap().starts_with("the outbox `mails` is gone"));
}
