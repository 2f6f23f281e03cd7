//! The stream of events and the schemas that any service can have.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};

use paxos_actors::client::TopicFilter;
use paxos_actors::http::Method;
use paxos_actors::{
    Access, AccessContext, Context, Encoding, NodeBuilder, NodeHandle, StateMachine,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::task::spawn_blocking;
use utoipa::ToSchema;

use super::{LOCAL, TIMEOUT, send_raw};
use crate::support::{Cluster, answered};

#[derive(Default, Serialize, Deserialize)]
struct Board<const IS_COMPACT: bool>(u64);

#[derive(Serialize, Deserialize, ToSchema)]
struct Post {
    topic: String,
    #[schema(no_recursion)]
    replies: Vec<Post>,
}

impl<const IS_COMPACT: bool> StateMachine for Board<IS_COMPACT> {
    const NAME: &'static str = "board";
    const ENCODING: Encoding =
        if IS_COMPACT { Encoding::Compact } else { Encoding::SelfDescribing };
    type Command = Post;
    type Reply = u64;
    type Query = ();
    type Answer = u64;

    fn apply(&mut self, context: &mut Context<'_>, post: Post) -> u64 {
        self.0 += 1;
        context.publish(&post.topic, &BTreeMap::from([("number", u64::MAX - self.0)]));
        self.0
    }

    fn query(&self, (): ()) -> u64 {
        self.0
    }

    fn allows(&self, _: AccessContext<'_>, access: Access<'_, Post, ()>) -> bool {
        !matches!(access, Access::Watch(TopicFilter::Exact(topic)) if topic == "secret")
    }
}

struct Served<const IS_COMPACT: bool> {
    node: NodeHandle,
    _files: Cluster,
}

impl<const IS_COMPACT: bool> Served<IS_COMPACT> {
    async fn start(
        change: fn(NodeBuilder<Board<IS_COMPACT>>) -> NodeBuilder<Board<IS_COMPACT>>,
    ) -> Self {
        let files = Cluster::init::<Board<IS_COMPACT>>(1);
        let node = change(files.builder(1).http(LOCAL)).spawn().await.unwrap();
        answered(async || node.client().read_index().await).await;
        Served { node, _files: files }
    }

    fn address(&self) -> SocketAddr {
        self.node.http_address().unwrap()
    }

    async fn post(&self, topics: &[&str]) {
        for topic in topics {
            let post = Post { topic: (*topic).to_owned(), replies: Vec::new() };
            self.node.client().execute_as::<Board<IS_COMPACT>>(&post).await.unwrap();
        }
    }

    async fn get(&self, path: &str) -> (u16, String) {
        let text = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
        send_raw(self.address(), text).await
    }

    /// The first lines of a stream that begin with this text, without it.
    async fn fields(&self, query: &str, id: &str, name: &'static str, count: usize) -> Vec<String> {
        let mut stream = TcpStream::connect(self.address()).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        let id = if id.is_empty() { String::new() } else { format!("Last-Event-ID: {id}\r\n") };
        write!(stream, "GET /v1/events?{query} HTTP/1.1\r\nHost: localhost\r\n{id}\r\n").unwrap();
        let lines = BufReader::new(stream).lines().map(Result::unwrap);
        let found = lines.filter_map(move |line| Some(line.strip_prefix(name)?.to_owned()));
        spawn_blocking(move || found.take(count).collect()).await.unwrap()
    }

    async fn events(&self, query: &str, id: &str, count: usize) -> Vec<Value> {
        let data = self.fields(query, id, "data: ", count).await;
        data.iter().map(|json| json.parse().unwrap()).collect()
    }
}

#[actix_rt::test]
async fn a_stream_has_the_allowed_events_of_its_topics_from_any_position() {
    let served = Served::<false>::start(|node| node).await;
    served.post(&["a/1"]).await;
    let now = served.fields("", "", "id: ", 1).await.remove(0);
    served.post(&["b", "secret", "a/2", "c"]).await;
    let topics = async |query: &str, id: &str, count| -> Vec<_> {
        served.events(query, id, count).await.iter().map(|event| event["topic"].clone()).collect()
    };
    assert_eq!(topics("", &now, 3).await, ["b", "a/2", "c"]);
    assert_eq!(topics("prefix=a/&topic=c&after=0", "", 3).await, ["a/1", "a/2", "c"]);
    assert_eq!(topics("prefix=a/&after=0", &now, 1).await, ["a/2"]);
    let event = served.events("topic=b&after=0", "", 1).await.remove(0);
    assert_eq!(event["event"], json!({ "number": u64::MAX - 2 }));
    assert_eq!(topics(&format!("after={}", event["slot"]), "", 1).await, ["a/2"]);

    assert_eq!(served.get("/v1/events?topic=secret").await.0, 403);
    assert_eq!(served.get("/v1/events?topics=b").await.0, 400);
    for (query, id) in [("", format!("1.0.{:032x}", 7)), ("after=999999", String::new())] {
        assert_eq!(served.events(query, &id, 1).await, [json!({ "v": 1, "lagged": true })]);
    }
    // A quiet stream shows that its node still runs.
    assert_eq!(served.fields("topic=quiet", "", ":", 1).await, [""]);
    served.node.stop().await;
}

#[actix_rt::test]
async fn a_compact_event_is_json_only_with_its_type() {
    let served = Served::<true>::start(|node| {
        node.event_type::<BTreeMap<String, u64>>("a/").event_type::<[bool; 2]>("a/wrong")
    })
    .await;
    served.post(&["a/1", "b", "a/wrong"]).await;
    let events = served.events("after=0", "", 3).await;
    assert_eq!(events[0]["event"], json!({ "number": u64::MAX - 1 }));
    assert!(events[1]["bytes"].as_str().unwrap().starts_with("AQZudW1i"), "{}", events[1]);
    assert!(events[2]["error"].as_str().unwrap().contains("be decoded"), "{}", events[2]);
    served.node.stop().await;
}

#[actix_rt::test]
async fn a_program_can_keep_its_own_path_for_events_or_have_none() {
    let own = Served::<false>::start(|node| {
        node.route(Method::GET, "/v1/events", async |_, ()| Ok("own"))
    })
    .await;
    assert!(own.get("/v1/events").await.1.contains("own"));
    assert!(!own.get("/v1/openapi.json").await.1.contains("Begin after this slot"));
    let closed = Served::<false>::start(NodeBuilder::without_generic_routes).await;
    assert_eq!(closed.get("/v1/events").await.0, 404);
    tokio::join!(own.node.stop(), closed.node.stop());
}

#[actix_rt::test]
async fn the_description_has_the_schemas_of_the_service() {
    let served = Served::<false>::start(NodeBuilder::schemas::<Post, u64, (), u64>).await;
    let api: Value = served.get("/v1/openapi.json").await.1.parse().unwrap();
    let resolved = |schema: &Value| api.pointer(&schema["$ref"].as_str().unwrap()[1..]).unwrap();
    let command = &api["paths"]["/v1/command"]["post"];
    let post = resolved(&command["requestBody"]["content"]["application/json"]["schema"]);
    assert_eq!(post["properties"]["topic"]["type"], "string");
    assert_eq!(resolved(&post["properties"]["replies"]["items"]), post);
    let answer = &command["responses"]["200"]["content"]["application/json"]["schema"];
    assert_eq!(resolved(&answer["allOf"][0]["properties"]["reply"])["type"], "integer");
    assert!(api["paths"]["/v1/events"]["get"]["responses"]["403"].is_object());
    served.node.stop().await;
}
