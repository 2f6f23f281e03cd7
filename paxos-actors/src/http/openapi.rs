//! Completes the description of a service with what holds for all its paths.

use actix_web::http::Method;
use serde::Serialize;
use serde_json::{Value, json};
use utoipa::openapi::OpenApi;

use super::caller::LAST_EVENT_ID;
use super::headers::{IDEMPOTENCY_KEY, is_path_of_query};
use super::method_schemas;
use super::request_keys::KEY_MAX;
use super::service_calls::ServiceCalls;
use super::service_schemas::reference;
use crate::config::public_url::PublicUrl;

const METHODS: [&str; 5] = ["get", "post", "put", "patch", "delete"];

/// OpenAPI can also list these methods, which run no commands.
const OTHER_METHODS: [&str; 3] = ["head", "options", "trace"];

const PROBES: [&str; 2] = ["/livez", "/readyz"];

/// The errors that every path can have. `error.rs` relates them to exit codes.
const ERRORS: [(&str, &str); 14] = [
    ("400", "An argument or a header is not valid. The message names it."),
    ("401", "The request has neither a client certificate nor the token."),
    ("403", "The caller may not send this request."),
    ("404", "There is no such path."),
    ("408", "The body did not arrive in time."),
    ("409", "The service has rejected the command, or the cluster has dropped it. No effect."),
    ("412", "A condition such as `If-Match` is false, or cannot be checked. Nothing has changed."),
    ("413", "The body or the command is too large."),
    ("415", "The body is not `application/json`, or has a `Content-Encoding`."),
    ("417", "The header `Expect` is not `100-continue`."),
    ("429", "The cluster is busy, or has no room for the key. Repeat after `Retry-After` seconds."),
    ("500", "An internal error. The log of the node has the reason."),
    ("503", "The node reaches no quorum. Ask another one, or wait."),
    ("507", "The disks of the nodes are full."),
];

/// The further errors of a path that can run commands.
const COMMAND_ERRORS: [(&str, &str); 2] = [
    ("422", "A command has run under this `Idempotency-Key`, but its answer is not available."),
    ("504", "The outcome is unknown. Repeat with the same `Idempotency-Key`."),
];

const NOT_MODIFIED: &str = "The request has the header `If-None-Match: *`.";

/// The answer to `GET /v1/openapi.json`.
#[derive(Serialize)]
pub(super) struct Description(Value);

impl Description {
    /// Adds keys, errors, streams and common fields to the paths. What a path describes itself
    /// stays. Of `routes`, only the methods and patterns are known.
    pub(super) fn new(
        paths: &OpenApi,
        routes: impl Iterator<Item = (Method, String)>,
        service: &ServiceCalls,
        public_url: Option<&PublicUrl>,
    ) -> Self {
        let mut api = serde_json::to_value(paths).expect("plain data always encodes");
        for (method, pattern) in routes {
            list_route(&mut api["paths"], &method, &pattern);
        }
        for (name, schema) in common_schemas() {
            api["components"]["schemas"][name] = schema;
        }
        if let Some(schemas) = &service.schemas {
            schemas.insert_into(&mut api);
        }
        if let Some(actor) = service.actor {
            method_schemas::insert_into(&mut api, actor, service.has_generic_routes());
        }
        let schemas = api["components"]["schemas"].clone();
        for (path, item) in api["paths"].as_object_mut().into_iter().flatten() {
            for method in METHODS {
                if let Some(operation) = item.get_mut(method) {
                    if method == "get" {
                        let response = &mut operation["responses"]["304"];
                        set_default(&mut response["description"], NOT_MODIFIED.into());
                    }
                    let is_read = method == "get" || is_path_of_query(path, service.actor);
                    complete(operation, !is_read, &schemas);
                    if PROBES.contains(&path.as_str()) {
                        operation["security"] = json!([{}]);
                    }
                }
            }
        }
        api["components"]["securitySchemes"]["token"] = json!({
            "type": "http",
            "scheme": "bearer",
            "description": "The token of a user, if the service has users, or the file \
                            `http-token` of the node. A client certificate replaces it.",
        });
        api["security"] = json!([{ "token": [] }, {}]);
        api["servers"] = json!([{ "url": public_url.map_or("/".to_owned(), ToString::to_string) }]);
        Description(api)
    }
}

fn list_route(paths: &mut Value, method: &Method, pattern: &str) {
    let method = method.as_str().to_ascii_lowercase();
    if !METHODS.iter().chain(&OTHER_METHODS).any(|known| *known == method) {
        return;
    }
    let template = template_of(pattern);
    let names = template.split('{').filter_map(|part| Some(part.split_once('}')?.0));
    let text = json!({ "type": "string" });
    let parameters: Value = names
        .map(|name| json!({ "name": name, "in": "path", "required": true, "schema": text }))
        .collect();
    let responses = json!({ "200": { "description": "The answer." } });
    let mut operation = json!({ "parameters": parameters, "responses": responses });
    if ["post", "put", "patch"].contains(&method.as_str()) {
        operation["requestBody"] = json!({ "content": { "application/json": { "schema": {} } } });
    }
    set_default(&mut paths[template][method], operation);
}

/// A pattern of actix-web without its regular expressions: `/{id:\d{4}}` becomes `/{id}`.
fn template_of(pattern: &str) -> String {
    let mut template = String::from("/");
    let mut depth = 0;
    let mut is_expression = false;
    for character in pattern.strip_prefix('/').unwrap_or(pattern).chars() {
        match character {
            '{' => depth += 1,
            '}' => depth -= 1,
            _ => {}
        }
        is_expression = depth > 0 && (is_expression || character == ':');
        if !is_expression {
            template.push(character);
        }
    }
    template.replace("}*", "}")
}

fn complete(operation: &mut Value, is_command: bool, schemas: &Value) {
    let is_read = parameter(operation, "read").is_some();
    if let Some(schema) = parameter(operation, "read").and_then(|read| read.get_mut("schema"))
        && is_text(schema)
    {
        *schema = reference("ReadLevel");
    }
    if let Some(schema) = operation.pointer_mut("/responses/200/content/application~1json/schema")
        && resolved(schema, schemas)["type"] == "object"
    {
        let common = reference(if is_read { "ReadFields" } else { "AnswerFields" });
        *schema = json!({ "allOf": [schema.take(), common] });
    }
    if let Some(schema) = operation.pointer("/requestBody/content/application~1json/schema") {
        let schema = resolved(schema, schemas);
        if schema["type"] == "object" && schema.get("required").is_none() {
            operation["requestBody"]["required"] = false.into();
        }
    }
    if parameter(operation, "follow").is_some() {
        describe_stream(operation);
    }
    if is_command {
        describe_key(operation);
    }
    let further: &[_] = if is_command { &COMMAND_ERRORS } else { &[] };
    for &(status, description) in ERRORS.iter().chain(further) {
        let response = &mut operation["responses"][status];
        set_default(&mut response["description"], description.into());
        let content = json!({ "application/json": { "schema": reference("HttpError") } });
        set_default(&mut response["content"], content);
    }
    operation["responses"]["429"]["headers"]["Retry-After"] =
        json!({ "schema": { "type": "integer" } });
    for (_, response) in operation["responses"].as_object_mut().into_iter().flatten() {
        set_default(&mut response["description"], "The answer.".into());
    }
}

fn describe_stream(operation: &mut Value) {
    let description = "With `follow`: continue after the event with this id, also at another node.";
    add_header(operation, LAST_EVENT_ID, description, json!({ "type": "string" }));
    if let Some(answer) = operation.pointer_mut("/responses/200") {
        let events = json!({ "schema": { "type": "string" } });
        set_default(&mut answer["content"]["text/event-stream"], events);
    }
}

fn describe_key(operation: &mut Value) {
    let description =
        "A request that is repeated with the same key runs once, also at another node.";
    let schema = json!({ "type": "string", "minLength": 1, "maxLength": KEY_MAX });
    add_header(operation, IDEMPOTENCY_KEY, description, schema);
    if let Some(answer) = operation.pointer_mut("/responses/200") {
        answer["headers"]["Idempotent-Replayed"] = json!({
            "description": "`true` if this is the stored answer to an earlier attempt.",
            "schema": { "type": "string" },
        });
    }
}

fn add_header(operation: &mut Value, name: &str, description: &str, schema: Value) {
    if parameter(operation, name).is_some() {
        return;
    }
    set_default(&mut operation["parameters"], json!([]));
    let header = json!({
        "name": name,
        "in": "header",
        "required": false,
        "description": description,
        "schema": schema,
    });
    if let Some(parameters) = operation["parameters"].as_array_mut() {
        parameters.push(header);
    }
}

fn common_schemas() -> [(&'static str, Value); 4] {
    let number =
        |description| json!({ "type": "integer", "format": "int64", "description": description });
    let version = number("The version of the JSON format: 1.");
    let object = |properties| json!({ "type": "object", "properties": properties });
    let mut error = object(json!({ "v": version, "error": { "type": "string" } }));
    error["properties"]["code"] = json!({
        "type": "string",
        "description": "`refused` if the method has returned an error. \
                        `too_new` if the cluster does not run the version of this call yet. \
                        `unknown_method` or `unknown_argument` if this node lacks that name. \
                        `dropped` if the command has failed on every replica, and had no effect. \
                        `repeat_differs` if an earlier attempt has decided otherwise. \
                        `key_reused` if a request with other bytes has used the key. \
                        `partly_applied` if a step has failed after a command had an effect. \
                        `outcome_unknown` if an earlier attempt may have had an effect. \
                        `suspected` if two nodes have died with the query.",
    });
    error["required"] = json!(["v", "error"]);
    let read_fields = json!({
        "v": version,
        "read": reference("ReadLevel"),
        "slot": number("The last slot in the state that was read."),
        "behind_ms": number("For a stale read: the maximum age of that state, if it is known."),
    });
    [
        ("HttpError", error),
        ("AnswerFields", object(json!({ "v": version }))),
        ("ReadFields", object(read_fields)),
        ("ReadLevel", json!({ "type": "string", "enum": ["linearizable", "lease", "stale"] })),
    ]
}

fn parameter<'a>(operation: &'a mut Value, name: &str) -> Option<&'a mut Value> {
    let mut parameters = operation.get_mut("parameters")?.as_array_mut()?.iter_mut();
    parameters.find(|parameter| {
        parameter["name"].as_str().is_some_and(|own| own.eq_ignore_ascii_case(name))
    })
}

fn is_text(schema: &Value) -> bool {
    schema["type"] == "string" || schema["type"][0] == "string"
}

fn resolved<'a>(schema: &'a Value, schemas: &'a Value) -> &'a Value {
    let name = schema["$ref"].as_str().and_then(|path| path.rsplit('/').next());
    name.map_or(schema, |name| &schemas[name])
}

fn set_default(value: &mut Value, default: Value) {
    if value.is_null() || *value == "" {
        *value = default;
    }
}
