//! Counter names on the command line, and the printed form of a counter.

use counter::machine::check_name;
use serde::Serialize;
use utoipa::ToSchema;

/// The counter that commands use if no name is given.
pub const DEFAULT: &str = "default";

/// A counter as printed.
#[derive(Debug, PartialEq, Eq, Serialize, ToSchema)]
pub struct NamedCounter<'a> {
    /// Its name.
    pub name: &'a str,
    /// Its value.
    pub value: u64,
}

/// Parses a counter name on the command line.
///
/// # Errors
/// A message that says why the name is invalid.
pub fn parse_name(text: &str) -> Result<String, String> {
    check_name(text).map(|()| text.to_owned()).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_json_output_is_as_documented() {
        let text = serde_json::to_string(&NamedCounter { name: "hits", value: 2 }).unwrap();
        assert_eq!(text, r#"{"name":"hits","value":2}"#);
    }

    #[test]
    fn invalid_names_are_usage_errors() {
        assert_eq!(parse_name("my hits"), Ok("my hits".to_owned()));
        assert!(parse_name("").is_err());
        assert!(parse_name(&"x".repeat(300)).unwrap_err().contains("256 bytes"));
    }
}
