//! The parameter `_` in repeated requests, before and after an upgrade.

use paxos_core::IdempotencyKey;

use super::{Servers, ok};
use crate::sum::Sum;

impl Servers {
    async fn add_once(&self, key: &str, query: &str, by: u64) -> (u16, String) {
        let headers = format!("Content-Type: application/json\r\nIdempotency-Key: {key}\r\n");
        self.send(1, &format!("POST /v1/command{query}"), &headers, &by.to_string()).await
    }

    /// Proposes what a node of release 056cc99 or 0.2.0 proposes for the same request.
    async fn add_as_old_node(&self, key: &str, query: &str, by: u64) -> u64 {
        let key = IdempotencyKey::new(key, format!("POST /v1/command{query} {by}").as_bytes());
        let client = self.nodes[0].client().with_identity("http");
        client.execute_once_as::<Sum>(key, &by).await.unwrap()
    }
}

#[actix_rt::test]
async fn a_repeat_may_have_another_cache_buster() {
    let cluster = Servers::start().await;
    for query in ["?_=1", "?_=2", "", "?", "?_", "?&%5F=3&_=4"] {
        assert_eq!(cluster.add_once("k", query, 5).await, ok(r#"{"v":1,"reply":5}"#), "{query}");
    }
    let (status, body) = cluster.add_once("k", "?_=1", 6).await;
    assert!(status == 422 && body.contains("key_reused"), "{body}");
    cluster.stop().await;
}

#[actix_rt::test]
async fn a_request_to_an_old_release_can_be_repeated_after_the_switch() {
    let cluster = Servers::start().await;
    assert_eq!(cluster.add_as_old_node("k", "?_=1", 5).await, 5);
    assert_eq!(cluster.add_once("k", "?_=1", 5).await, ok(r#"{"v":1,"reply":5}"#));
    assert_eq!(cluster.add_once("k", "?_=2", 5).await.0, 422);
    assert_eq!(cluster.add(1, 0, "").await, ok(r#"{"v":1,"reply":5}"#));
    cluster.stop().await;
}
