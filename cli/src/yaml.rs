//! Writes documents as YAML: block mappings and sequences. Every text value is in double quotes.

use serde::{Serialize, Serializer};
use serde_json::Value;
use serde_saphyr::DoubleQuoted;

/// One document with its marker, so that several can follow each other.
pub(crate) fn document(value: &Value) -> String {
    let options = serde_saphyr::ser_options! { compact_list_indent: false };
    let text = serde_saphyr::to_string_with_options(&Quoted(value), options);
    format!("---\n{}", text.expect("every JSON value is YAML"))
}

struct Quoted<'a>(&'a Value);

impl Serialize for Quoted<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Value::String(text) => DoubleQuoted(text).serialize(serializer),
            Value::Array(items) => serializer.collect_seq(items.iter().map(Quoted)),
            Value::Object(map) => serializer.collect_map(map.iter().map(|(key, value)| (key, Quoted(value)))),
            other => other.serialize(serializer),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn blocks_are_indented_and_text_is_quoted() {
        let value = json!({
            "version": 1, "name": "no: \"x\"\n# y", "none": null, "empty": [], "nothing": {},
            "list": [1, "a", {"k": [true, {"deep": -1.5}], "l": 2}], "DISK_FULL": 7, "no": "off", "nested": [[1], []],
        });
        let expected = r##"---
DISK_FULL: 7
empty: []
list:
  - 1
  - "a"
  - k:
      - true
      - deep: -1.5
    l: 2
name: "no: \"x\"\n# y"
nested:
  - - 1
  - []
"no": "off"
none: null
nothing: {}
version: 1
"##;
        let mut lines: Vec<&str> = expected.lines().collect();
        let text = document(&value);
        let mut found: Vec<&str> = text.lines().collect();
        // Maps may or may not keep the order of their keys. That is a feature of serde_json, which other
        // crates may turn on.
        lines.sort_unstable();
        found.sort_unstable();
        assert_eq!(found, lines, "{text}");
        assert!(text.contains("  - k:\n      - true\n      - deep: -1.5\n    l: 2\n"), "{text}");
    }

    #[test]
    fn a_scalar_is_a_document() {
        assert_eq!(document(&json!("x")), "---\n\"x\"\n");
        assert_eq!(document(&json!({})), "---\n{}\n");
        assert_eq!(document(&json!({"\u{80}": "a\u{9b}\u{fc}"})), "---\n\"\\x80\": \"a\\x9B\u{fc}\"\n");
    }
}
