//! Keeps text of other people from controlling a terminal.

use std::borrow::Cow;

/// A line of an error keeps this many bytes at each end.
const KEPT_BYTES: usize = 1000;

/// The styles of the log.
const STYLES: [&str; 9] = ["0m", "1m", "2m", "3m", "31m", "32m", "33m", "34m", "35m"];

/// Whether a character controls a terminal, breaks a line or changes the direction of text.
#[doc(hidden)]
pub fn is_unsafe(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}')
        || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Text with escapes such as `\u{1b}` for unsafe characters. Line feeds and tabs stay.
pub fn escape_text(text: &str) -> Cow<'_, str> {
    replace(text, |c| c.escape_default().to_string())
}

/// The same JSON value, with escapes for unsafe characters.
pub fn escape_json(json: &str) -> Cow<'_, str> {
    replace(json, |c| format!("\\u{:04x}", u32::from(c)))
}

/// A line of the log, as text or JSON. It keeps the styles that the log itself uses.
pub(super) fn escape_log(line: &str) -> String {
    let mut parts = line.split("\u{1b}[");
    let mut escaped = escape_json(parts.next().unwrap_or_default()).into_owned();
    for part in parts {
        let is_style = STYLES.iter().any(|style| part.starts_with(style));
        escaped.extend([if is_style { "\u{1b}[" } else { "\\u001b[" }, &escape_json(part)]);
    }
    escaped
}

/// An error that may quote input: escaped, and without the middle of very long lines.
pub(crate) fn escape_error(text: &str) -> String {
    let shortened = |line: &str| {
        if line.len() > 2 * KEPT_BYTES {
            let start = &line[..line.floor_char_boundary(KEPT_BYTES)];
            format!("{start}...{}", &line[line.ceil_char_boundary(line.len() - KEPT_BYTES)..])
        } else {
            line.to_owned()
        }
    };
    escape_text(text).split_inclusive('\n').map(shortened).collect()
}

fn replace(text: &str, escape: impl Fn(char) -> String) -> Cow<'_, str> {
    let needs_escape = |c| is_unsafe(c) && c != '\n' && c != '\t';
    if !text.contains(needs_escape) {
        return text.into();
    }
    text.chars().map(|c| if needs_escape(c) { escape(c) } else { c.to_string() }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOSTILE: &str = "é\u{1b}\r\u{7f}\u{9b}\u{202e}";

    #[test]
    fn text_keeps_only_its_lines_and_tabs() {
        assert_eq!(escape_text(HOSTILE), r"é\u{1b}\r\u{7f}\u{9b}\u{202e}");
        assert_eq!(escape_text("a\tb\nc"), "a\tb\nc");
    }

    #[test]
    fn json_keeps_its_value() {
        let json = serde_json::to_string(HOSTILE).unwrap();
        assert_eq!(escape_json(&json), r#""é\u001b\r\u007f\u009b\u202e""#);
        assert_eq!(serde_json::from_str::<String>(&escape_json(&json)).unwrap(), HOSTILE);
    }

    #[test]
    fn the_log_keeps_only_its_own_styles() {
        let line = "\u{1b}[32mINFO\u{1b}[0m \u{1b}[2J\u{1b}[8m\u{202e}\n";
        assert_eq!(escape_log(line), "\u{1b}[32mINFO\u{1b}[0m \\u001b[2J\\u001b[8m\\u202e\n");
    }

    #[test]
    fn an_error_loses_the_middle_of_a_long_line() {
        let error = escape_error(&format!("invalid '{}': too long\nhelp\n", "é".repeat(50_000)));
        assert!(error.starts_with("invalid 'é") && error.ends_with("é': too long\nhelp\n"));
        assert!(error.len() < 2100);
    }
}
