//! Text of others, made safe to read. `maud` escapes HTML; these functions show what a browser would hide or reorder.

use maud::{Markup, html};

/// Longer names are cut.
const NAME_CHARS_MAX: usize = 300;

/// Control characters, and those that are invisible or change the direction of text.
fn is_hidden(letter: char) -> bool {
    letter.is_control()
        || matches!(letter, '\u{61c}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{feff}')
}

fn escaped(letters: impl Iterator<Item = char>, kept: &str) -> String {
    let mut shown = String::new();
    for letter in letters {
        if is_hidden(letter) && !kept.contains(letter) {
            shown.extend(letter.escape_default());
        } else {
            shown.push(letter);
        }
    }
    shown
}

/// A name or another short text, on one line.
pub(crate) fn line(text: &str) -> String {
    let mut letters = text.chars();
    let shown = escaped(letters.by_ref().take(NAME_CHARS_MAX), "");
    if letters.next().is_some() { shown + "\u{2026}" } else { shown }
}

/// A text that keeps its lines and tabs.
pub(crate) fn block(text: &str) -> String {
    escaped(text.chars(), "\n\t")
}

/// A message with commands in backquotes.
pub(crate) fn prose(text: &str) -> Markup {
    html! {
        @for (at, part) in block(text).split('`').enumerate() {
            @if at % 2 == 1 { code { (part) } } @else { (part) }
        }
    }
}

/// A message of the command line as a sentence: with a capital letter.
pub(crate) fn capital(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().map(|first| first.to_uppercase().chain(letters).collect()).unwrap_or_default()
}

/// A number with commas between its thousands. Not for offsets, which people copy.
pub(crate) fn count(number: u64) -> String {
    let digits = number.to_string();
    let mut shown = String::new();
    for (at, digit) in digits.char_indices() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            shown.push(',');
        }
        shown.push(digit);
    }
    shown
}

/// Such as "1 topic" and "2 topics".
pub(crate) fn counted(number: impl TryInto<u64>, thing: &str) -> String {
    let number = number.try_into().unwrap_or(u64::MAX);
    format!("{} {thing}{}", count(number), if number == 1 { "" } else { "s" })
}

/// The last word of a name in the protocol: "relief" for `MOVE_CAUSE_RELIEF`.
pub(crate) fn last_word(name: &str) -> String {
    name.rsplit('_').next().unwrap_or_default().to_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hidden_characters_are_shown_and_markup_stays_text() {
        assert_eq!(line("a\u{1b}[2J\n\u{202e}\u{fc}"), "a\\u{1b}[2J\\n\\u{202e}\u{fc}");
        assert_eq!(block("a\n\tb\0"), "a\n\tb\\u{0}");
        assert_eq!(line(&"x".repeat(1000)).chars().count(), NAME_CHARS_MAX + 1);
        assert_eq!(prose("<i> `a<b`").into_string(), "&lt;i&gt; <code>a&lt;b</code>");
        assert_eq!([0, 999, 1000, 12_345_678].map(count), ["0", "999", "1,000", "12,345,678"]);
    }
}
