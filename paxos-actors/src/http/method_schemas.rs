//! Describes the methods of an actor in OpenAPI.

use paxos_core::internal::{ActorMethod, ActorTable, MethodArgument, MethodKind};
use paxos_core::macro_support::schemars::SchemaGenerator;
use paxos_core::macro_support::schemars::generate::SchemaSettings;
use serde_json::{Map, Value, json};

use super::method_routes::path_of;
use super::service_schemas::reference;

/// Where the schemas of the actor are, until their final names are known.
const OWN_SCHEMAS: &str = "/actor/";

/// Adds the operations and the types of an actor to a description. `has_named_paths` says whether
/// the server has those below `/v1/command` and `/v1/query`.
pub(super) fn insert_into(api: &mut Value, actor: &ActorTable, has_named_paths: bool) {
    let mut settings = SchemaSettings::draft2020_12();
    settings.definitions_path = OWN_SCHEMAS.into();
    let mut generator = settings.into_generator();
    let mut operations = Vec::new();
    for method in actor.public_methods() {
        let mut add = |verb: &str, path: &str, id: String| {
            let operation = operation(method, verb, path, id, &mut generator);
            operations.push((path.to_owned(), verb.to_ascii_lowercase(), operation));
        };
        if let Some((verb, path)) = method.route {
            add(verb, path, format!("{}_route", method.name));
        }
        if has_named_paths {
            add("POST", &path_of(method), method.name.to_owned());
            if method.kind == MethodKind::Query {
                add("GET", &path_of(method), format!("{}_by_url", method.name));
            }
        }
    }
    let schemas = with_named_variants(generator.take_definitions(true));
    let taken = api["components"]["schemas"].clone();
    // A service may well have a type `Health`, and so does the node.
    let final_name = |name: &str| match taken.get(name) {
        Some(_) => format!("{name}OfService"),
        None => name.to_owned(),
    };
    for (path, verb, mut operation) in operations {
        complete_schemas(&mut operation, &schemas, &final_name);
        while has_operation(api, &operation["operationId"]) {
            operation["operationId"] =
                format!("call_{}", text_of(&operation["operationId"])).into();
        }
        // A route of the program takes precedence.
        if api["paths"][&path][&verb].is_null() {
            api["paths"][path][verb] = operation;
        }
    }
    for (name, mut schema) in schemas.clone() {
        complete_schemas(&mut schema, &schemas, &final_name);
        api["components"]["schemas"][final_name(&name)] = schema;
    }
}

/// Gives each variant with data a schema of its own, such as `PayErrorTooLittle`. Generators of
/// clients otherwise number these types, and some lose them if the enum contains another one.
fn with_named_variants(mut schemas: Map<String, Value>) -> Map<String, Value> {
    for (name, mut schema) in schemas.clone() {
        let variants = schema.get_mut("oneOf").and_then(Value::as_array_mut);
        for (index, variant) in variants.into_iter().flatten().enumerate() {
            let Some(fields) = variant["properties"].as_object() else { continue };
            let mut own_name = match fields.keys().collect::<Vec<_>>()[..] {
                [tag] if tag.chars().all(|letter| letter.is_ascii_alphanumeric()) => {
                    format!("{name}{tag}")
                }
                _ => format!("{name}{index}"),
            };
            while schemas.contains_key(&own_name) {
                own_name += "Variant";
            }
            let link = json!({ "$ref": format!("#{OWN_SCHEMAS}{own_name}") });
            schemas.insert(own_name, std::mem::replace(variant, link));
        }
        schemas.insert(name, schema);
    }
    schemas
}

fn operation(
    method: &ActorMethod,
    verb: &str,
    path: &str,
    id: String,
    generator: &mut SchemaGenerator,
) -> Value {
    let mut parameters = Vec::new();
    let mut fields = Vec::new();
    for argument in method.arguments {
        if path.contains(&format!("{{{}}}", argument.name)) {
            parameters.push(parameter(argument, "path", generator));
        } else if matches!(verb, "GET" | "DELETE") {
            parameters.push(parameter(argument, "query", generator));
        } else {
            fields.push(argument);
        }
    }
    if method.kind == MethodKind::Query {
        parameters.push(json!({ "name": "read", "in": "query", "schema": { "type": "string" } }));
    }
    let result = json!({
        "type": "object",
        "required": ["result"],
        "properties": { "result": (method.result)(generator) },
    });
    let mut operation = json!({
        "operationId": id,
        "tags": ["methods"],
        "description": description_of(method),
        "parameters": parameters,
        "responses": { "200": { "content": content(result) } },
    });
    if !fields.is_empty() {
        let body = content(body_of(&fields, generator));
        operation["requestBody"] = json!({ "required": true, "content": body });
    }
    if let Some(error) = method.error {
        // The node answers with the same statuses, and then has no detail.
        let detail = json!({ "type": "object", "properties": { "detail": error(generator) } });
        for status in (method.statuses)() {
            operation["responses"][status.to_string()] = json!({
                "description": "With the code `refused`, `detail` is the error of the method. \
                                Nothing has changed.",
                "content": content(json!({ "allOf": [reference("HttpError"), detail] })),
            });
        }
    }
    operation
}

fn description_of(method: &ActorMethod) -> String {
    match method.since {
        1 => method.doc.to_owned(),
        since => format!("{}\n\nSince version {since}.", method.doc).trim_start().to_owned(),
    }
}

fn parameter(argument: &MethodArgument, place: &str, generator: &mut SchemaGenerator) -> Value {
    json!({
        "name": argument.name,
        "in": place,
        "required": place == "path" || !argument.is_optional,
        "description": argument.doc,
        "schema": (argument.schema)(generator),
    })
}

fn body_of(arguments: &[&MethodArgument], generator: &mut SchemaGenerator) -> Value {
    let mut properties = Map::new();
    for argument in arguments {
        let mut schema = (argument.schema)(generator);
        if !argument.doc.is_empty() {
            schema.insert("description".to_owned(), argument.doc.into());
        }
        properties.insert(argument.name.to_owned(), schema.into());
    }
    let mut body =
        json!({ "type": "object", "properties": properties, "additionalProperties": false });
    let required = arguments.iter().filter(|argument| !argument.is_optional);
    let required: Vec<_> = required.map(|argument| argument.name).collect();
    if !required.is_empty() {
        body["required"] = required.into();
    }
    body
}

fn content(schema: Value) -> Value {
    json!({ "application/json": { "schema": schema } })
}

/// Gives each reference its final target. A parameter that is no plain value becomes JSON in the
/// URL: by default, OpenAPI would repeat its name for each element.
fn complete_schemas(
    value: &mut Value,
    schemas: &Map<String, Value>,
    final_name: &impl Fn(&str) -> String,
) {
    let parameters = value.get_mut("parameters").and_then(Value::as_array_mut);
    for parameter in parameters.into_iter().flatten() {
        if !is_plain(&parameter["schema"], schemas, 0)
            && let Some(schema) =
                parameter.as_object_mut().and_then(|fields| fields.remove("schema"))
        {
            parameter["content"] = content(schema);
        }
    }
    let mut pending = vec![value];
    while let Some(value) = pending.pop() {
        if let Some(name) = own_reference(value) {
            value["$ref"] = reference(&final_name(name))["$ref"].take();
        }
        match value {
            Value::Object(fields) => pending.extend(fields.values_mut()),
            Value::Array(parts) => pending.extend(parts),
            _ => {}
        }
    }
}

/// Whether no value of a schema is an array or an object.
fn is_plain(schema: &Value, schemas: &Map<String, Value>, depth: usize) -> bool {
    let is_plain = |part| depth < 8 && is_plain(part, schemas, depth + 1);
    if let Some(name) = own_reference(schema) {
        return schemas.get(name).is_some_and(is_plain);
    }
    if let Some(alternatives) = schema["oneOf"].as_array().or(schema["anyOf"].as_array()) {
        return alternatives.iter().all(is_plain);
    }
    let kind = if schema["type"].is_array() { &schema["type"][0] } else { &schema["type"] };
    kind != "array" && kind != "object"
}

fn own_reference(schema: &Value) -> Option<&str> {
    schema.get("$ref")?.as_str()?.strip_prefix('#')?.strip_prefix(OWN_SCHEMAS)
}

fn has_operation(api: &Value, id: &Value) -> bool {
    let items = api["paths"].as_object().into_iter().flat_map(Map::values);
    items
        .filter_map(Value::as_object)
        .flat_map(Map::values)
        .any(|known| known["operationId"] == *id)
}

fn text_of(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
