//! Reads the format of Java's properties files. Pure.
//!
//! The crates for this format refuse files that Java reads: `java-properties` a comment with `C:\users` and an escaped emoji,
//! `jprop` the escape `\"`.

use std::collections::BTreeMap;

/// A value, and the number of the line on which it begins. It may be a secret, so it has no `Debug`.
#[derive(Clone)]
pub(crate) struct Property {
    pub(crate) line: usize,
    pub(crate) value: String,
}

/// Returns the last value of each key. An empty value has a meaning for some keys.
pub(crate) fn parse(text: &str) -> BTreeMap<String, Property> {
    let (text, mut all) = (text.replace("\r\n", "\n"), BTreeMap::new());
    let mut lines = text.split(['\n', '\r']).map(str::trim_start).zip(1..);
    while let Some((first, line)) = lines.find(|(text, _)| !text.is_empty() && !text.starts_with(['#', '!']))
    {
        let (mut whole, mut last) = (first.to_owned(), first);
        while last.chars().rev().take_while(|it| *it == '\\').count() % 2 == 1 {
            whole.pop();
            last = lines.next().map_or("", |(next, _)| next);
            whole += last;
        }
        let (key, rest) = whole.split_at(whole.find(['=', ':', ' ', '\t']).unwrap_or(whole.len()));
        let value = rest.trim_start().strip_prefix(['=', ':']).unwrap_or(rest);
        all.insert(key.to_owned(), Property { line, value: unescape(value.trim()) });
    }
    all
}

fn unescape(text: &str) -> String {
    let (mut rest, mut units) = (text.chars(), Vec::new());
    while let Some(first) = rest.next() {
        let meant = match (first == '\\').then(|| rest.next()).flatten() {
            Some('u') => {
                units.push(
                    u16::from_str_radix(&rest.by_ref().take(4).collect::<String>(), 16).unwrap_or(0xfffd),
                );
                continue;
            }
            Some('n') => '\n',
            Some('r') => '\r',
            Some('t') => '\t',
            other => other.unwrap_or(first),
        };
        units.extend_from_slice(meant.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16_lossy(&units)
}

/// An option in the value of `sasl.jaas.config`, such as `Module required username="a" password='b';`.
pub(crate) fn login_option(config: &str, wanted: &str) -> Option<String> {
    const OPTION: &str = r#"(\w+)\s*=\s*(?:"((?:[^"\\]|\\.)*)"|'((?:[^'\\]|\\.)*)'|([^\s;]+))"#;
    // A comment matches without a name, so no option is found within it.
    const COMMENT: &str = r"(?s:/\*.*?(?:\*/|$))|//.*";
    let options = regex_lite::Regex::new(&format!("{COMMENT}|{OPTION}")).expect("a valid pattern");
    let found = options
        .captures_iter(config)
        .find(|option| option.get(1).is_some_and(|name| name.as_str() == wanted))?;
    found.iter().skip(2).flatten().next().map(|value| unescape(value.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_read_as_java_reads_them() {
        let text = "# note \\\r\na = 1 \r\n! b=2\rb:x\\\n   y\\\\\nc \\u00e4\\=\nd=1\nd=\n";
        let found: Vec<_> =
            parse(text).into_iter().map(|(key, it)| format!("{} {key} {}", it.line, it.value)).collect();
        assert_eq!(found, ["2 a 1", "4 b xy\\", "6 c \u{e4}=", "8 d "]);
    }

    #[test]
    fn a_comment_has_no_escapes_and_any_character_may_be_escaped() {
        assert_eq!(parse("# C:\\users\n\ta=\\\"\\ud83d\\ude00")["a"].value, "\"\u{1f600}");
    }

    #[test]
    fn an_option_in_a_comment_does_not_count() {
        let config = r#"M required /* password="old" */ password="a/*b//c" // username="x""#;
        assert_eq!(
            ["password", "username"].map(|name| login_option(config, name)),
            [Some("a/*b//c".to_owned()), None]
        );
    }

    #[test]
    fn a_password_may_look_like_another_option() {
        let config = r#"x.PlainLoginModule required password = "a\" username=b;" username=c;"#;
        assert_eq!(
            ["password", "username"].map(|name| login_option(config, name).unwrap()),
            ["a\" username=b;", "c"]
        );
    }
}
