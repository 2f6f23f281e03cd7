//! Reads at a follower while its thread for the service encodes the live state.

use std::cell::Cell;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use actix_web::web::get;
use paxos_actors::client::{ClientError, ReadLevel};
use paxos_actors::election::ElectionPolicy;
use paxos_actors::http::{HttpCaller, HttpError, Routes};
use paxos_actors::{Access, AccessContext, Context, Encoding, NodeId, StateMachine, Time};
use serde::{Deserialize, Serialize, Serializer};

use super::fixtures::web::answer;
use super::fixtures::{Cluster, assert_says};
use crate::support::until;

const FOLLOWER: u64 = 3;

static ENCODING_BEGAN: OnceLock<()> = OnceLock::new();
static ENCODING_MAY_END: OnceLock<()> = OnceLock::new();

#[derive(Default, Serialize, Deserialize)]
struct Notice {
    text: String,
    banned: String,
    /// The periodic check for a small state gives up within this list. So only the encoding for a
    /// snapshot reaches `is_slow`.
    padding: Vec<u8>,
    #[serde(serialize_with = "wait_if_slow")]
    is_slow: Cell<bool>,
}

#[derive(Serialize, Deserialize)]
enum NoticeCommand {
    Grow,
    Write(String),
    Ban(String),
}

#[derive(Serialize, Deserialize)]
enum NoticeQuery {
    Read,
    SlowDownThisNode,
}

impl StateMachine for Notice {
    const NAME: &'static str = "service";
    const ENCODING: Encoding = Encoding::Compact;
    type Command = NoticeCommand;
    type Reply = ();
    type Query = NoticeQuery;
    type Answer = String;

    fn allows(&self, caller: AccessContext<'_>, _: Access<'_, NoticeCommand, NoticeQuery>) -> bool {
        caller.identity != self.banned
    }

    fn apply(&mut self, _: &mut Context<'_>, command: NoticeCommand) {
        match command {
            NoticeCommand::Grow => self.padding = vec![0; 300_000],
            NoticeCommand::Write(text) => self.text = text,
            NoticeCommand::Ban(identity) => self.banned = identity,
        }
    }

    fn query(&self, query: NoticeQuery) -> String {
        if matches!(query, NoticeQuery::SlowDownThisNode) {
            self.is_slow.set(true);
        }
        self.text.clone()
    }

    fn query_for(&self, caller: AccessContext<'_>, _: Time, query: NoticeQuery) -> String {
        format!("{} for {}", self.query(query), caller.identity)
    }
}

fn wait_if_slow<S: Serializer>(is_slow: &Cell<bool>, serializer: S) -> Result<S::Ok, S::Error> {
    if is_slow.get() {
        ENCODING_BEGAN.set(()).ok();
        ENCODING_MAY_END.wait();
    }
    serializer.serialize_bool(false)
}

const ROUTES: Routes = Routes {
    add: |config| {
        config.route("/notice", get().to(show));
    },
    ..Routes::NONE
};

async fn show(caller: HttpCaller) -> Result<String, HttpError> {
    Ok(caller.query::<Notice>(&NoticeQuery::Read, ReadLevel::Linearizable).await?.answer)
}

async fn block_follower_in_snapshot(cluster: &Cluster) {
    cluster.run::<Notice>(1, NoticeCommand::Grow).await;
    cluster.snapshot(FOLLOWER).await;
    until("the follower encodes its live state", async || {
        let query = NoticeQuery::SlowDownThisNode;
        tokio::select! {
            _ = cluster.via(FOLLOWER).query_as::<Notice>(&query, ReadLevel::Stale) => {}
            () = until("the query ends", async || ENCODING_BEGAN.get().is_some()) => return true,
        }
        // A snapshot needs a new slot.
        cluster.run::<Notice>(1, NoticeCommand::Ban(String::new())).await;
        cluster.admin.take_snapshot(NodeId(FOLLOWER)).await.ok();
        false
    })
    .await;
}

#[actix_rt::test]
async fn all_kinds_of_clients_read_under_the_current_rule_while_their_node_encodes() {
    let mut cluster = Cluster::init::<Notice>(3);
    cluster.file.election.policy = ElectionPolicy::Fixed;
    for node in [1, 2] {
        cluster.start::<Notice>(node).await.unwrap();
    }
    cluster.leader().await;
    // The follower must not campaign, even if the machine pauses.
    cluster.file.election.suspect_after = Duration::from_secs(60);
    cluster.file.election.spread = Duration::from_secs(60);
    let http = cluster.serve::<Notice>(FOLLOWER, ROUTES).await;
    block_follower_in_snapshot(&cluster).await;

    cluster.run::<Notice>(1, NoticeCommand::Write("news".to_owned())).await;
    assert_says(cluster.read::<Notice>(FOLLOWER, NoticeQuery::Read).await, &["news for client/"]);
    assert_says(answer(200, http, "GET /notice", "").await, &["news for http"]);
    let ada = cluster.embedded(FOLLOWER).with_identity("user/ada");
    let deadline = Instant::now() + Duration::from_secs(60);
    let read_as_ada = async |level| loop {
        match ada.query_as::<Notice>(&NoticeQuery::Read, level).await {
            Err(error) if error.may_be_temporary() && Instant::now() < deadline => {}
            result => return result.map(|read| read.answer),
        }
    };
    assert_eq!(read_as_ada(ReadLevel::Lease).await.unwrap(), "news for user/ada");

    // The state of the follower would still allow her.
    cluster.run::<Notice>(1, NoticeCommand::Ban("user/ada".to_owned())).await;
    assert_eq!(read_as_ada(ReadLevel::Linearizable).await, Err(ClientError::Denied));
    ENCODING_MAY_END.set(()).unwrap();
    assert_eq!(read_as_ada(ReadLevel::Stale).await, Err(ClientError::Denied));
    cluster.stop_all().await;
}
