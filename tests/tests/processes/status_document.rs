//! `status -o json` and `GET /v1/status` give one document, which the OpenAPI document describes.

use std::collections::BTreeSet;

use paxos_tests::processes::{Cluster, until};
use serde_json::{Value, json};

use crate::http_client::get;

/// The schemas of the status in release 0.5.0, with their fields. Generated clients use the names.
const RELEASED_SCHEMAS: [(&str, &str); 10] = [
    ("CatchUpProgress", "bytes bytes_done seconds_left slots_left step"),
    (
        "ClusterStatus",
        "changes commands_per_second drops failovers findings headline latency_us leader node \
         nodes reason survives suspects",
    ),
    ("DroppedCommand", "at_ms identity index slot"),
    ("DroppedCommands", "count recent"),
    ("Failover", "at_ms cause duration_ms new_leader old_leader text"),
    ("Finding", "node progress severity symptom text"),
    (
        "NodeStatus",
        "addr alarms applied ballot certificate_days chosen gaps http in_flight links node reach \
         role saved service_version state suspicion up why write_us",
    ),
    ("ObservedChange", "at_ms ballot detect_ms elect_ms leader node ready_ms why"),
    ("PeerLink", "address dropped last_error rtt_us sent up"),
    ("Reach", "needed reached total"),
];

/// The other schemas that the framework of that release adds.
const OTHER_SCHEMAS: &str =
    "AnswerFields Answer_Value Health HttpError ReadFields ReadLevel Reply_Value";

/// The fields of a node that only the command of that release has.
const FIELDS_OF_COMMAND: &str =
    "alarm_texts elects_after_ms holds_upgrade priority refused_by versions";

#[test]
fn the_command_and_http_give_the_same_document() {
    let mut cluster = Cluster::with_http("counter", &["init"]);
    cluster.start_all();
    cluster.incr("hits", 1);
    cluster.await_caught_up();
    let asked = cluster.leader();
    cluster.kill(asked % 3 + 1);
    let (command, http) = until("no election lies between the two answers", || {
        let command = cluster.run(&["status", "-o", "json"]).stdout;
        let command: Value = serde_json::from_str(&command).unwrap();
        let http = get(cluster.http_address(asked), "/v1/status");
        let works = |status: &Value| {
            status["headline"].as_str().is_some_and(|text| text.starts_with("2 of 3 up, node"))
        };
        let is_same = works(&command) && works(&http) && command["changes"] == http["changes"];
        is_same.then_some((command, http))
    });
    assert_eq!((&command["node"], &http["node"]), (&Value::Null, &json!(asked)));
    assert_eq!(fields(&command), fields(&http));
    for name in ["leader", "reason", "failovers", "survives", "drops"] {
        assert_eq!(command[name], http[name], "{name}");
    }
    assert_eq!([&command, &http].map(|status| &status["findings"][0]["symptom"]), ["down"; 2]);
    for index in 0..3 {
        let command = &command["nodes"][index];
        let http = &http["nodes"][index];
        assert_eq!(fields(command), fields(http));
        for name in FIELDS_OF_COMMAND.split(' ').chain(["addr", "role", "state", "up"]) {
            assert_eq!(command.get(name), Some(&http[name]), "{name}");
        }
        assert_eq!(http["versions"].is_object(), http["up"] == true);
    }
}

#[test]
fn the_description_has_each_field_and_keeps_the_names_of_the_last_release() {
    let mut cluster = Cluster::with_http("counter", &["init"]);
    cluster.start(1);
    let description = get(cluster.http_address(1), "/v1/openapi.json");
    let schemas = &description["components"]["schemas"];
    for name in OTHER_SCHEMAS.split(' ') {
        assert!(schemas[name].is_object(), "{name}");
    }
    for (name, released) in RELEASED_SCHEMAS {
        let described = properties(&schemas[name]);
        assert!(
            released.split(' ').all(|field| described.contains(field)),
            "{name}: {described:?}"
        );
    }
    let status = get(cluster.http_address(1), "/v1/status");
    assert_eq!(&fields(&status) - &["v"].into(), properties(&schemas["ClusterStatus"]));
    assert_eq!(fields(&status["nodes"][0]), properties(&schemas["NodeStatus"]));
}

fn fields(object: &Value) -> BTreeSet<&str> {
    object.as_object().into_iter().flatten().map(|(name, _)| name.as_str()).collect()
}

/// The fields that a schema describes, in all its parts.
fn properties(schema: &Value) -> BTreeSet<&str> {
    let parts = schema["allOf"].as_array().into_iter().flatten();
    parts.flat_map(properties).chain(fields(&schema["properties"])).collect()
}
