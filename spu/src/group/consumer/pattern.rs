//! Subscriptions by regular expression, in the syntax of RE2. Pure.

use std::collections::BTreeMap;

use plimsoll_proto::group::kafka_name;
use plimsoll_proto::ids::TopicId;
use plimsoll_proto::image::MetadataImage;
use regex_lite::{Regex, RegexBuilder};

/// Longest pattern, in bytes.
const PATTERN_BYTES_MAX: usize = 8192;
/// Most memory for a compiled pattern. It also bounds the time of a match.
const COMPILED_BYTES_MAX: usize = 512 << 10;

/// Compiles a pattern that must match the whole name of a topic.
///
/// # Errors
/// A sentence for the client.
pub fn compile(pattern: &str) -> Result<Regex, String> {
    if pattern.len() > PATTERN_BYTES_MAX {
        return Err(format!("the pattern is longer than {PATTERN_BYTES_MAX} bytes"));
    }
    let build = |pattern: &str| {
        let built = RegexBuilder::new(pattern).size_limit(COMPILED_BYTES_MAX).build();
        built.map_err(|error| format!("the pattern is no valid regular expression: {error}"))
    };
    let pattern = unquote(pattern);
    // Alone first: the brackets below would make "a)(b" valid.
    build(&pattern)?;
    build(&format!(r"\A(?:{pattern})\z"))
}

/// Escapes the text between `\Q` and `\E`, which Java's `Pattern.quote` writes and the library does not know.
fn unquote(mut rest: &str) -> String {
    let mut plain = String::new();
    while let Some((before, escaped)) = rest.split_once('\\') {
        plain.push_str(before);
        if let Some(quoted) = escaped.strip_prefix('Q') {
            let (text, after) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
            plain.push_str(&regex_lite::escape(text));
            rest = after;
        } else {
            let mut after = escaped.chars();
            plain.push('\\');
            plain.extend(after.next());
            rest = after.as_str();
        }
    }
    plain + rest
}

/// The topics that match the patterns of a group. They are searched again only when the set of topics changes.
#[derive(Debug, Default)]
pub(super) struct Matches {
    /// Number of topics, and the last deleted one.
    topics: (usize, Option<TopicId>),
    names: BTreeMap<String, Vec<String>>,
}

impl Matches {
    pub(super) fn of(&mut self, pattern: &str, image: &MetadataImage) -> &[String] {
        if pattern.is_empty() {
            return &[];
        }
        let topics = (image.topics.len(), image.deleted.back().copied());
        if std::mem::replace(&mut self.topics, topics) != topics {
            self.names.clear();
        }
        self.names.entry(pattern.to_owned()).or_insert_with(|| {
            let Ok(regex) = compile(pattern) else { return Vec::new() };
            let names = image.topics.values().filter_map(|topic| kafka_name(&topic.name));
            names.filter(|name| regex.is_match(name)).map(str::to_owned).collect()
        })
    }

    /// Forgets the patterns that no member has any more.
    pub(super) fn retain(&mut self, is_used: impl Fn(&str) -> bool) {
        self.names.retain(|pattern, _| is_used(pattern));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_whole_names() {
        for (pattern, name, matches) in [
            ("orders-.*", "orders-eu", true),
            ("orders", "orders-eu", false),
            ("a|b", "ab", false),
            ("a|ab", "ab", true),
            ("(^a.*)|(^b$)", "b", true),
            (r"(?i)ORDERS-\d{1,3}", "orders-12", true),
            (r"\Qa.b\E-.*", "a.b-1", true),
            (r"\Qa.b\E-.*", "axb-1", false),
            (r"\Qa.b", "a.b", true),
            (r"a\\Q|[[:alpha:]]+", "abc", true),
        ] {
            assert_eq!(compile(pattern).expect(pattern).is_match(name), matches, "{pattern} {name}");
        }
    }

    #[test]
    fn a_wrong_or_huge_pattern_is_refused() {
        for pattern in ["[", "a)(b", "*a", "(?=a)b", r"(a)\1", "a\\", "(a{1000}){1000}", &"a".repeat(8193)] {
            assert!(compile(pattern).is_err(), "{pattern}");
        }
    }
}
