//! Commands as users type them into a shell. An undo command must work exactly as it is printed.

use std::fmt;
use std::path::Path;

use serde::{Serialize, Serializer};

/// A command for a shell. If a name begins with a dash, all names are at the end after `--`, so that they are
/// not parsed as flags.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Typed {
    /// The command without names and flags.
    command: String,
    names: Vec<String>,
    /// Flags, each after a space.
    flags: String,
}

impl Typed {
    /// `plimsoll COMMAND NAMES...`.
    pub fn new(command: &str, names: &[&str]) -> Self {
        let names = names.iter().map(|name| (*name).to_owned()).collect();
        Self { command: format!("plimsoll {command}"), names, flags: String::new() }
    }

    /// Adds a flag with its value.
    pub fn flag(mut self, flag: &str, value: impl fmt::Display) -> Self {
        let value = value.to_string();
        // After a space, such a value would be parsed as another flag.
        let between = if value.starts_with('-') { '=' } else { ' ' };
        self.flags.push_str(&format!(" {flag}{between}{}", quoted(&value)));
        self
    }

    /// Adds flags that are already quoted, each after a space.
    pub fn flags(mut self, flags: &str) -> Self {
        self.flags.push_str(flags);
        self
    }
}

/// A command without names, or with names that never begin with a dash.
impl From<String> for Typed {
    fn from(command: String) -> Self {
        Self { command, names: Vec::new(), flags: String::new() }
    }
}

impl fmt::Display for Typed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: String = self.names.iter().map(|name| format!(" {}", quoted(name))).collect();
        if self.names.iter().any(|name| name.starts_with('-')) {
            write!(f, "{}{} --{names}", self.command, self.flags)
        } else {
            write!(f, "{}{names}{}", self.command, self.flags)
        }
    }
}

impl Serialize for Typed {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// Quotes a text so that shells treat it as one word.
pub fn quoted(text: &str) -> String {
    let plain = |character: char| character.is_ascii_alphanumeric() || "-_./:,@+".contains(character);
    if !text.is_empty() && text.chars().all(plain) {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// Replaces words of a command by quoted names. A name that begins with a dash moves to the end, after `--`.
pub fn filled(command: &str, names: &[(&str, String)]) -> String {
    let (mut words, mut last) = (Vec::new(), Vec::new());
    for word in command.split(' ') {
        match names.iter().find(|(placeholder, _)| *placeholder == word) {
            Some((_, name)) if name.starts_with('-') => last.extend(["--".to_owned(), quoted(name)]),
            Some((_, name)) => words.push(quoted(name)),
            None => words.push(word.to_owned()),
        }
    }
    [words, last].concat().join(" ")
}

/// Quotes a path so that shells treat it as one word.
pub fn quoted_path(path: &Path) -> String {
    quoted(&path.display().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_takes_what_is_quoted_as_one_word() {
        for (text, expected) in [
            ("/var/lib-1/a.b", "/var/lib-1/a.b"),
            ("", "''"),
            ("two words", "'two words'"),
            ("it's", r"'it'\''s'"),
            ("$HOME", "'$HOME'"),
            ("~", "'~'"),
            ("a;b", "'a;b'"),
        ] {
            assert_eq!(quoted(text), expected);
        }
    }

    #[test]
    fn a_name_in_a_next_command_stays_one_word() {
        for (name, expected) in [
            ("SPU", "plimsoll show SPU --spu 2"),
            ("night shift; rm x", "plimsoll show 'night shift; rm x' --spu 2"),
            ("-g", "plimsoll show --spu 2 -- -g"),
        ] {
            let names = [("GROUP", name.to_owned()), ("SPU", "2".to_owned())];
            assert_eq!(filled("plimsoll show GROUP --spu SPU", &names), expected);
        }
    }

    #[test]
    fn names_and_values_that_look_like_flags_are_none() {
        let reset = |group: &str, topic: &str| {
            let reset = Typed::new("group reset", &[group]).flag("--topic", topic).flag("--to", 5);
            reset.flags(" --controller a:1").to_string()
        };
        assert_eq!(reset("a b", "t"), "plimsoll group reset 'a b' --topic t --to 5 --controller a:1");
        assert_eq!(reset("-g", "-t"), "plimsoll group reset --topic=-t --to 5 --controller a:1 -- -g");
        assert_eq!(reset("--help", "t"), "plimsoll group reset --topic t --to 5 --controller a:1 -- --help");
    }
}
