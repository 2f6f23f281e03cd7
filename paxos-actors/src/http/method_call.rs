//! The JSON form of the arguments and the result of a method, for HTTP and the command line.

use std::any::Any;

use actix_web::http::StatusCode;
use paxos_core::internal::{ActorMethod, ActorTable, to_json};
use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value;

use super::HttpError;
use super::arguments::{decode_json, fits_tree, invalid, parse, read_all};
use super::input::InputTree;

/// How errors name the input.
const INPUT: &str = "call";

/// A method with its arguments, before they have their types.
pub struct MethodCall {
    method: &'static ActorMethod,
    arguments: CallArguments,
}

enum CallArguments {
    Fields(Vec<(String, InputTree)>),
    /// The whole variant as JSON, if its tree would take too much memory.
    Large(Vec<u8>),
}

impl MethodCall {
    /// A call with the fields of a JSON object.
    ///
    /// # Errors
    /// If the JSON is no object.
    pub fn of_json(method: &'static ActorMethod, json: &[u8]) -> Result<Self, HttpError> {
        let no_object = || invalid(INPUT, "write a JSON object with the arguments");
        let arguments = if fits_tree(json) {
            let InputTree::Object(fields) = parse(INPUT, json)? else { return Err(no_object()) };
            CallArguments::Fields(fields)
        } else {
            // Text that is not exactly one value could close the variant and begin another.
            serde_json::from_slice::<IgnoredAny>(json)
                .map_err(|error| invalid(INPUT, &error.to_string()))?;
            if !json.trim_ascii_start().starts_with(b"{") {
                return Err(no_object());
            }
            CallArguments::Large([b"{\"", method.tag.as_bytes(), b"\":", json, b"}"].concat())
        };
        Ok(MethodCall { method, arguments })
    }

    pub(super) fn method(&self) -> &'static ActorMethod {
        self.method
    }

    /// Adds an argument from a URL or a command line. Its type decides how the text is read.
    ///
    /// # Errors
    /// If the other arguments are too many values for that.
    pub fn add_text(&mut self, name: &str, text: &str) -> Result<(), HttpError> {
        let CallArguments::Fields(fields) = &mut self.arguments else {
            let ActorMethod { kind, name, .. } = self.method;
            return Err(HttpError::invalid(format!(
                "the body has too many values, or an integer beyond 64 bits, to have arguments in \
                 the URL too: send all of them in the body to /v1/{}/{name}",
                kind.name()
            )));
        };
        // A method has few arguments, so a call with more is an error anyway.
        let mut first_fields = fields.iter().take(64);
        if !first_fields.any(|(known, value)| known == name && value.equals_text(text)) {
            fields.push((name.to_owned(), InputTree::Text(text.to_owned())));
        }
        Ok(())
    }

    /// The command or query.
    ///
    /// # Errors
    /// A message that names the argument.
    pub fn decode<T: DeserializeOwned>(self) -> Result<T, HttpError> {
        let tag = self.method.tag;
        let decoded = match self.arguments {
            CallArguments::Fields(fields) => read_all(INPUT, variant_of(self.method, fields)?),
            CallArguments::Large(json) => decode_json(INPUT, &json, true),
        };
        decoded.map_err(|error| without_tag(error, tag))
    }
}

/// The JSON of the result in a reply or an answer. For a `Result`, it is the value within `Ok`.
///
/// # Errors
/// The refusal, if the method has returned `Err`. Status 500 if the result has no JSON form.
pub fn result_json<R: Serialize + 'static>(
    actor: &ActorTable,
    method: &ActorMethod,
    response: &R,
) -> Result<String, HttpError> {
    unwrap_result(actor, method, response, to_json(response))
}

/// Cuts the variants off the JSON. To serialize the result alone, each program would have to
/// compile a further function for each method.
fn unwrap_result(
    actor: &ActorTable,
    method: &ActorMethod,
    response: &dyn Any,
    json: serde_json::Result<String>,
) -> Result<String, HttpError> {
    let json = json.map_err(|why| HttpError::unencodable("the call ran, but its result", &why))?;
    let error = (actor.error_in)(response);
    let of_result = method.error.map(|_| if error.is_some() { "Err" } else { "Ok" });
    let content = [method.result_tag, of_result].into_iter().flatten().try_fold(&*json, content_of);
    let Some(content) = content else {
        let text = "the call ran, but the node has answered with the result of another method";
        return Err(HttpError::new(StatusCode::INTERNAL_SERVER_ERROR, text));
    };
    match error {
        Some(error) => Err(HttpError::refused(error.status, &error.text, content)),
        None => Ok(content.to_owned()),
    }
}

/// The content of the JSON `{"TAG":CONTENT}`.
fn content_of<'a>(json: &'a str, tag: &str) -> Option<&'a str> {
    json.strip_prefix("{\"")?.strip_prefix(tag)?.strip_prefix("\":")?.strip_suffix('}')
}

fn variant_of(
    method: &ActorMethod,
    fields: Vec<(String, InputTree)>,
) -> Result<InputTree, HttpError> {
    let is_known = |name: &str| method.arguments.iter().any(|argument| argument.name == name);
    if let Some((unknown, _)) = fields.iter().find(|(name, _)| !is_known(name)) {
        let names: Vec<_> = method.arguments.iter().map(|argument| argument.name).collect();
        let known = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
        let text = format!("`{}` has no argument `{unknown}`: it has {known}", method.name);
        return Err(HttpError::quoting(text).with_code("unknown_argument"));
    }
    let content =
        if method.has_braces { InputTree::Object(fields) } else { InputTree::Scalar(Value::Null) };
    Ok(InputTree::Object(vec![(method.tag.to_owned(), content)]))
}

/// The path in an error begins with the variant, which the caller has not written.
fn without_tag(error: HttpError, tag: &str) -> HttpError {
    let text = error.to_string();
    let Some((_, why)) = text.split_once(": ") else { return error };
    let within =
        why.strip_prefix(tag).and_then(|rest| rest.strip_prefix('.').or(rest.strip_prefix(": ")));
    within.map_or(error, |why| invalid(INPUT, why))
}

#[cfg(test)]
mod tests {
    use paxos_core::internal::{MethodArgument, MethodKind};
    use paxos_core::macro_support::schema_of;
    use proptest::prelude::*;
    use serde::Deserialize;
    use serde_json::json;

    use super::*;

    #[derive(Debug, PartialEq, Deserialize)]
    #[serde(rename_all_fields = "lowercase")]
    enum Command {
        Tag { text: String, numbers: Vec<i64> },
        Clear,
    }

    const fn argument(name: &'static str) -> MethodArgument {
        MethodArgument { name, doc: "", type_name: "", is_optional: false, schema: schema_of::<()> }
    }

    static TAG: ActorMethod = ActorMethod {
        name: "tag",
        kind: MethodKind::Command,
        doc: "",
        since: 1,
        is_internal: false,
        adds_data: true,
        tag: "Tag",
        result_tag: None,
        has_braces: true,
        route: None,
        arguments: &[argument("text"), argument("numbers")],
        result: schema_of::<()>,
        error: None,
        statuses: || &[],
    };

    fn of_json(json: &str) -> Result<Command, String> {
        let call = MethodCall::of_json(&TAG, json.as_bytes());
        call.and_then(MethodCall::decode).map_err(|error| error.to_string())
    }

    proptest! {
        #[test]
        fn words_and_json_give_the_same_call(text: String, numbers: Vec<i64>) {
            let mut call = MethodCall::of_json(&TAG, b"{}")?;
            call.add_text("text", &text)?;
            call.add_text("numbers", &json!(numbers).to_string())?;
            let json = json!({ "text": text, "numbers": numbers }).to_string();
            let expected = Command::Tag { text, numbers };
            prop_assert_eq!(&call.decode::<Command>()?, &expected);
            prop_assert_eq!(of_json(&json), Ok(expected));
        }
    }

    #[test]
    fn a_large_body_is_one_call_of_its_own_method() {
        let numbers = vec![7; 20_000];
        let json = json!({ "text": "", "numbers": numbers }).to_string();
        assert_eq!(of_json(&json), Ok(Command::Tag { text: String::new(), numbers }));
        assert!(of_json(&format!(r#"{json},"Clear":null"#)).unwrap_err().contains("trailing"));
        assert!(of_json(&format!("[{json}]")).unwrap_err().contains("JSON object"));
    }

    #[test]
    fn commas_within_a_text_do_not_make_a_body_large() {
        let json = json!({ "text": "a\",\\".repeat(20_000) }).to_string();
        let mut call = MethodCall::of_json(&TAG, json.as_bytes()).unwrap();
        call.add_text("numbers", "[]").unwrap();
        assert!(call.decode::<Command>().is_ok());
    }

    #[test]
    fn an_error_names_the_argument_and_not_the_variant() {
        let wrong = of_json(r#"{"text":"","numbers":[1,true]}"#).unwrap_err();
        assert!(wrong.starts_with("the call is not valid: numbers[1]: invalid type"), "{wrong}");
        assert_eq!(of_json("{}").unwrap_err(), "the call is not valid: missing field `text`");
    }
}
