//! Which calls of a service run beside the roles. In virtual time, all actors share one thread, so
//! a call is located by the task of its actor.

use std::cell::RefCell;
use std::time::Duration;

use paxos_actors::clock::Clock;
use paxos_core::{
    Context, IdempotencyKey, Membership, NodeId, Position, ReadLevel, ServiceVisitor, StateMachine,
    Time, TopicFilter,
};
use paxos_machines::{
    ClusterSpec, NoCheckers, Printed, Trace, VirtualCluster, in_virtual_time, node_address,
};
use paxos_net::Client;
use serde::{Deserialize, Serialize};
use tokio::task;
use tokio::time::{Instant, sleep};

const NODE: NodeId = NodeId(1);
const SECOND: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Call {
    Quick,
    Other,
    Slow,
    Panic,
    List,
    SetTimer,
    Timer,
    LeaderChange,
    Snapshot,
}

thread_local! {
    static CALLS: RefCell<Vec<(Call, Option<task::Id>)>> = RefCell::default();
    static CLOCK: RefCell<Option<Clock>> = RefCell::default();
}

impl Call {
    fn run(self) {
        CALLS.with_borrow_mut(|calls| calls.push((self, task::try_id())));
        assert_ne!(self, Call::Panic);
        if let (Call::Slow, Some(Clock::Runtime(clock))) = (self, CLOCK.with_borrow(Clone::clone)) {
            clock.jump(Duration::from_millis(30));
        }
    }

    /// The task of each such call so far.
    fn tasks(self) -> Vec<Option<task::Id>> {
        CALLS.with_borrow(|calls| calls.iter().filter(|it| it.0 == self).map(|it| it.1).collect())
    }

    /// Whether the apply actor has run the last such call. It runs the first hook of a cluster.
    fn was_forwarded(self) -> bool {
        self.tasks().pop().unwrap() == Call::LeaderChange.tasks()[0]
    }
}

/// Records its calls. Its newest type declares them short.
#[derive(Default, Serialize, Deserialize)]
struct Recorder<const IS_SHORT: bool>(Option<Time>);

type Short = Recorder<true>;

impl<const IS_SHORT: bool> StateMachine for Recorder<IS_SHORT> {
    const HAS_SHORT_CALLS: bool = IS_SHORT;
    type Command = (Call, String);
    type Reply = ();
    type Query = Call;
    type Answer = ();

    fn is_short_query(query: &Call) -> bool {
        *query != Call::List
    }

    fn apply(&mut self, context: &mut Context<'_>, (call, _): Self::Command) {
        call.run();
        context.publish("calls", &call);
        self.0 = (call == Call::SetTimer).then(|| context.time.after(SECOND));
    }

    fn query(&self, call: Call) {
        call.run();
    }

    fn next_deadline(&self) -> Option<Time> {
        self.0
    }

    fn on_timer(&mut self, _: &mut Context<'_>) {
        self.0 = None;
        Call::Timer.run();
    }

    fn on_leader_change(&mut self, _: &mut Context<'_>) {
        Call::LeaderChange.run();
    }

    fn snapshot(&self, _: u32) -> Vec<u8> {
        Call::Snapshot.run();
        Self::ENCODING.encode(self).unwrap()
    }

    fn with_newest<V: ServiceVisitor>(visitor: V) -> V::Output {
        visitor.visit::<Short>()
    }
}

/// A cluster of one node.
struct Scene {
    cluster: VirtualCluster,
    client: Client,
}

impl Scene {
    async fn start<S: StateMachine>(change: fn(&mut ClusterSpec)) -> Self {
        CALLS.take();
        let mut spec =
            ClusterSpec::of::<S>(Membership::of_voters([(NODE, node_address(NODE))]).unwrap());
        change(&mut spec);
        let trace = Trace::new(Printed::Nothing);
        let (mut cluster, _) = VirtualCluster::new(spec, 1, trace, |mut clocks| {
            CLOCK.set(clocks.remove(&NODE));
            NoCheckers
        })
        .unwrap();
        cluster.start(NODE).unwrap();
        cluster.run_until(Instant::now() + 3 * SECOND).await.unwrap();
        Scene { client: cluster.local_client(NODE).unwrap(), cluster }
    }

    async fn execute(&self, call: Call, padding: usize) -> Call {
        self.client.execute_as::<Short>(&(call, "x".repeat(padding))).await.unwrap();
        call
    }

    async fn query(&self, call: Call, level: ReadLevel) -> Call {
        self.client.query_as::<Short>(&call, level).await.unwrap();
        call
    }
}

#[test]
fn only_small_commands_and_short_queries_run_beside_the_roles() {
    in_virtual_time(async {
        let scene = Scene::start::<Short>(|_| ()).await;
        assert!(scene.execute(Call::Quick, 20_000).await.was_forwarded());
        assert!(!scene.execute(Call::SetTimer, 0).await.was_forwarded());
        sleep(2 * SECOND).await;
        assert!(Call::Timer.was_forwarded());
        for level in ReadLevel::ALL {
            assert!(scene.query(Call::List, level).await.was_forwarded());
            assert!(!scene.query(Call::Quick, level).await.was_forwarded());
        }
    });
}

#[test]
fn a_query_that_waits_for_a_slot_runs_where_it_would_without_the_wait() {
    in_virtual_time(async {
        let scene = Scene::start::<Short>(|_| ()).await;
        for call in [Call::List, Call::Quick] {
            scene.client.read_from(scene.client.read_index().await.unwrap().next());
            tokio::join!(scene.query(call, ReadLevel::Stale), async {
                sleep(SECOND / 10).await;
                assert_eq!(call.tasks(), []);
                scene.execute(Call::Other, 0).await;
            });
            assert_eq!(call.was_forwarded(), call == Call::List);
        }
    });
}

#[test]
fn a_type_without_the_declaration_and_a_node_with_the_setting_forward_all_calls() {
    for is_declared in [false, true] {
        in_virtual_time(async {
            let scene = match is_declared {
                true => Scene::start::<Short>(|it| it.settings.short_calls = Some(false)).await,
                false => Scene::start::<Recorder<false>>(|_| ()).await,
            };
            assert!(scene.execute(Call::Quick, 0).await.was_forwarded());
            assert!(scene.query(Call::Quick, ReadLevel::Lease).await.was_forwarded());
        });
    }
}

#[test]
fn the_apply_actor_encodes_the_snapshots_between_short_calls() {
    in_virtual_time(async {
        let scene = Scene::start::<Short>(|it| it.file.snapshots.every_bytes = 4000).await;
        let before = Call::Snapshot.tasks().len();
        for _ in 0..20 {
            scene.execute(Call::Quick, 1000).await;
        }
        let (apply, short) = (Call::LeaderChange.tasks()[0], Call::Quick.tasks()[0]);
        let encoders = &Call::Snapshot.tasks()[before..];
        assert!(encoders.contains(&apply) && !encoders.contains(&short), "{encoders:?}");
    });
}

#[test]
fn the_apply_actor_serves_many_watchers() {
    in_virtual_time(async {
        let scene = Scene::start::<Short>(|_| ()).await;
        for (count, is_many) in [(16, false), (17, true)] {
            let after = Position::start_of(scene.client.read_index().await.unwrap());
            let mut watchers = task::JoinSet::new();
            for _ in 0..count {
                let topics = vec![TopicFilter::Exact("calls".to_owned())];
                let mut watcher = scene.client.watch(topics, after);
                watchers.spawn_local(async move { watcher.next().await.unwrap() });
            }
            sleep(SECOND / 10).await;
            assert_eq!(scene.execute(Call::Quick, 0).await.was_forwarded(), is_many);
            tokio::time::timeout(SECOND / 10, watchers.join_all()).await.unwrap();
        }
    });
}

#[test]
fn the_apply_actor_runs_a_batch_of_many_commands() {
    in_virtual_time(async {
        let scene = Scene::start::<Short>(|_| ()).await;
        let mut calls = task::JoinSet::new();
        for number in 0..150 {
            let (client, key) =
                (scene.client.clone(), IdempotencyKey::new(&number.to_string(), b""));
            calls.spawn_local(async move {
                client.execute_once_as::<Short>(key, &(Call::Quick, String::new())).await.unwrap();
            });
        }
        calls.join_all().await;
        assert!(Call::Quick.tasks().contains(&Call::LeaderChange.tasks()[0]));
    });
}

#[test]
fn slow_calls_in_a_row_move_all_calls_to_the_apply_actor_for_a_while() {
    in_virtual_time(async {
        let scene = Scene::start::<Short>(|_| ()).await;
        let slow = || scene.query(Call::Slow, ReadLevel::Stale);
        for _ in 0..3 {
            assert!(!slow().await.was_forwarded());
        }
        tokio::join!(slow(), slow(), slow());
        assert!(Call::Slow.was_forwarded());
        sleep(55 * SECOND).await;
        assert!(scene.execute(Call::Quick, 0).await.was_forwarded());
        sleep(10 * SECOND).await;
        assert!(!scene.execute(Call::Quick, 0).await.was_forwarded());
    });
}

#[test]
fn a_panic_beside_the_roles_fails_a_query_and_stops_the_node_at_a_command() {
    in_virtual_time(async {
        let Scene { mut cluster, client } = Scene::start::<Short>(|_| ()).await;
        let error = client.query_as::<Short>(&Call::Panic, ReadLevel::Lease).await.unwrap_err();
        assert!(error.to_string().contains("panicked") && !Call::Panic.was_forwarded(), "{error}");
        cluster.check().await.unwrap();

        client.execute_as::<Short>(&(Call::Panic, String::new())).await.unwrap_err();
        let failure = cluster.check().await.unwrap_err();
        assert!(failure.contains("panicked") && !Call::Panic.was_forwarded(), "{failure}");
        assert_eq!(Call::Panic.tasks().len(), 2);
    });
}
