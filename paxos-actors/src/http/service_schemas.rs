//! The schemas that a program gives for the four types of its service.

use serde_json::{Value, json};
use utoipa::ToSchema;

/// The schema of each type, and of the named types within them.
#[derive(Clone)]
pub(crate) struct ServiceSchemas(Vec<(String, Value)>);

impl ServiceSchemas {
    pub(crate) fn of<C: ToSchema, R: ToSchema, Q: ToSchema, A: ToSchema>() -> Self {
        let mut schemas = ServiceSchemas(Vec::new());
        schemas.add::<C>("ServiceCommand");
        schemas.add::<R>("ServiceReply");
        schemas.add::<Q>("ServiceQuery");
        schemas.add::<A>("ServiceAnswer");
        schemas
    }

    /// Replaces the open schemas of `/v1/command` and `/v1/query` in a description.
    pub(super) fn insert_into(&self, api: &mut Value) {
        for (name, schema) in &self.0 {
            api["components"]["schemas"][name] = schema.clone();
        }
        for (path, request, field, result) in [
            ("/v1/command", "ServiceCommand", "reply", "ServiceReply"),
            ("/v1/query", "ServiceQuery", "answer", "ServiceAnswer"),
        ] {
            let Some(item) = api["paths"].get_mut(path) else { continue };
            let operation = &mut item["post"];
            operation["requestBody"]["content"]["application/json"]["schema"] = reference(request);
            operation["responses"]["200"]["content"]["application/json"]["schema"] = json!({
                "type": "object",
                "required": [field],
                "properties": { field: reference(result) },
            });
        }
    }

    fn add<T: ToSchema>(&mut self, name: &str) {
        let mut schemas = vec![(name.to_owned(), T::schema())];
        T::schemas(&mut schemas);
        // A type that contains itself refers to its own name.
        if json!(schemas).to_string().contains(&reference(&T::name())["$ref"].to_string()) {
            schemas.push((T::name().into_owned(), T::schema()));
        }
        self.0.extend(schemas.into_iter().map(|(name, schema)| (name, json!(schema))));
    }
}

pub(super) fn reference(name: &str) -> Value {
    json!({ "$ref": format!("#/components/schemas/{name}") })
}
