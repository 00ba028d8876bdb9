//! Keys, values and headers for people: text as it is, JSON laid out, anything else as hex.

use maud::{Markup, html};
use plimsoll_client::ConsumedRecord;
use plimsoll_host::config::ByteSize;
use serde::de::IgnoredAny;

use crate::parts::{Tone, tag};
use crate::text::{block, counted, line};

/// Deeper levels of JSON get no more indentation. Otherwise a text of brackets would grow with the square of its length.
const INDENTS_MAX: usize = 16;
const HEX_PER_LINE: usize = 16;
/// A longer header is shown like a value.
const HEADER_LINE_BYTES: usize = 256;

/// The beginning of some bytes. It is a copy, so that it does not keep a whole batch in memory.
#[derive(Clone)]
pub(super) struct Payload {
    /// `None` for null.
    size: Option<usize>,
    head: Vec<u8>,
}

/// The beginnings of all parts of a record.
#[derive(Clone)]
pub(super) struct Excerpt {
    pub(super) partition: u32,
    pub(super) offset: u64,
    pub(super) timestamp_ms: i64,
    pub(super) key: Payload,
    pub(super) value: Payload,
    headers: Vec<(Payload, Payload)>,
    headers_left_out: usize,
}

impl Excerpt {
    /// Keeps `bytes_max` of the key and of the value, and an eighth of that of each header.
    pub(super) fn new(record: &ConsumedRecord, bytes_max: usize) -> Self {
        let header = |bytes: Option<&[u8]>| Payload::new(bytes, bytes_max / 8);
        let headers = record.headers.iter().take(bytes_max / HEADER_LINE_BYTES);
        let headers: Vec<_> =
            headers.map(|(key, value)| (header(Some(key)), header(value.as_deref()))).collect();
        Self {
            partition: record.partition,
            offset: record.offset.get(),
            timestamp_ms: record.timestamp_ms,
            key: Payload::new(record.key.as_deref(), bytes_max),
            value: Payload::new(record.value.as_deref(), bytes_max),
            headers_left_out: header_count(record) - headers.len(),
            headers,
        }
    }

    pub(super) fn headers(&self) -> Markup {
        html! {
            @if !self.headers.is_empty() {
                dl.headers {
                    @for (key, value) in &self.headers {
                        div {
                            dt { (key.brief()) }
                            dd { @if value.size > Some(HEADER_LINE_BYTES) { (value.laid_out()) } @else { (value.brief()) } }
                        }
                    }
                }
            }
            @if self.headers_left_out > 0 { p.dim { "and " (counted(self.headers_left_out, "more header")) } }
        }
    }
}

/// The last header may stand for all that the reader has left out.
fn header_count(record: &ConsumedRecord) -> usize {
    record.headers.len()
        + (plimsoll_proto::batch::omitted_headers(&record.headers) as usize).saturating_sub(1)
}

impl Payload {
    fn new(bytes: Option<&[u8]>, bytes_max: usize) -> Self {
        let all = bytes.unwrap_or_default();
        Self { size: bytes.map(<[u8]>::len), head: all[..all.len().min(bytes_max)].to_vec() }
    }

    pub(super) fn is_null(&self) -> bool {
        self.size.is_none()
    }

    fn is_cut(&self) -> bool {
        self.size.is_some_and(|size| size > self.head.len())
    }

    /// `None` if the bytes are not UTF-8, or if more than a quarter of them are control characters.
    fn text(&self) -> Option<&str> {
        let text = match str::from_utf8(&self.head) {
            Ok(text) => text,
            // The cut may have split a letter.
            Err(error) if self.is_cut() && error.error_len().is_none() => {
                self.head.utf8_chunks().next()?.valid()
            }
            Err(_) => return None,
        };
        let controls =
            text.bytes().filter(|byte| byte.is_ascii_control() && !byte.is_ascii_whitespace()).count();
        (controls * 4 <= text.len()).then_some(text)
    }

    fn whole_size(&self) -> String {
        ByteSize(self.size.and_then(|size| size.try_into().ok()).unwrap_or(0)).to_string()
    }

    /// On one line.
    pub(super) fn brief(&self) -> Markup {
        html! {
            @match (self.size, self.text()) {
                (None, _) => (tag(Tone::Plain, "null")),
                (Some(0), _) => (tag(Tone::Plain, "empty")),
                (_, Some(text)) => {
                    @if self.is_cut() { (tag(Tone::Plain, &self.whole_size())) " " }
                    samp { (line(text)) }
                },
                (_, None) => {
                    (tag(Tone::Plain, &format!("binary, {}", self.whole_size()))) " "
                    samp { (hex_line(&self.head[..self.head.len().min(HEX_PER_LINE)])) }
                },
            }
        }
    }

    pub(super) fn laid_out(&self) -> Markup {
        let is_json = |text: &str| !self.is_cut() && serde_json::from_str::<IgnoredAny>(text).is_ok();
        html! {
            @match self.text() {
                _ if self.head.is_empty() => p { (self.brief()) },
                Some(text) if is_json(text) => pre { (block(&json_lines(text))) },
                Some(text) => pre { (block(text)) },
                None => pre.hex { (hex_lines(&self.head)) },
            }
            @if self.is_cut() { p.dim { "Shortened: the first " (counted(self.head.len(), "byte")) " of " (self.whole_size()) "." } }
        }
    }
}

fn hex_line(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(" ")
}

fn hex_lines(bytes: &[u8]) -> String {
    let line = |(number, bytes): (usize, &[u8])| {
        let letter = |byte: &u8| if byte.is_ascii_graphic() { char::from(*byte) } else { '.' };
        let letters: String = bytes.iter().map(letter).collect();
        format!("{:06x}  {:47}  {letters}\n", number * HEX_PER_LINE, hex_line(bytes))
    };
    bytes.chunks(HEX_PER_LINE).enumerate().map(line).collect()
}

/// Lays out valid JSON. It changes only the space between tokens: a parser would round numbers and reorder keys.
fn json_lines(json: &str) -> String {
    let (mut shown, mut depth) = (String::new(), 0usize);
    let new_line = |shown: &mut String, depth: usize| {
        shown.push_str(&format!("\n{}", "  ".repeat(depth.min(INDENTS_MAX))))
    };
    let mut letters = json.chars().peekable();
    while let Some(letter) = letters.next() {
        if matches!(letter, '}' | ']') {
            depth = depth.saturating_sub(1);
            new_line(&mut shown, depth);
        }
        if !letter.is_whitespace() {
            shown.push(letter);
        }
        match letter {
            '"' => {
                while let Some(inside) = letters.next() {
                    shown.push(inside);
                    match inside {
                        '\\' => shown.extend(letters.next()),
                        '"' => break,
                        _ => {}
                    }
                }
            }
            '{' | '[' => match letters.next_if(|next| matches!(next, '}' | ']')) {
                Some(end) => shown.push(end),
                None => {
                    depth += 1;
                    new_line(&mut shown, depth);
                }
            },
            ',' => new_line(&mut shown, depth),
            ':' => shown.push(' '),
            _ => {}
        }
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_keeps_every_digit_and_the_order_of_its_keys() {
        let json = r#"{"z":73314510714175488, "a":[1.10,{}],"s":"a,\"{ b"}"#;
        let lines =
            "{\n  \"z\": 73314510714175488,\n  \"a\": [\n    1.10,\n    {}\n  ],\n  \"s\": \"a,\\\"{ b\"\n}";
        assert_eq!(json_lines(json), lines);
        let deep = "[".repeat(10_000) + &"]".repeat(10_000);
        assert!(json_lines(&deep).len() < 40 * deep.len());
    }

    #[test]
    fn null_empty_binary_and_their_names_look_different() {
        let cases: [Option<&[u8]>; 6] =
            [None, Some(b""), Some(b"null"), Some(b"empty"), Some(b"\xff\x00"), Some(b"ff 00")];
        let shown = cases.map(|bytes| Payload::new(bytes, 100).brief().into_string());
        assert_eq!(shown.iter().collect::<std::collections::BTreeSet<_>>().len(), cases.len(), "{shown:?}");
        assert!(shown[4].contains("binary, 2B") && shown[4].contains("ff 00"));
        assert_eq!(
            Payload::new(Some("a\u{fc}".as_bytes()), 2).text(),
            Some("a"),
            "a letter that the cut splits"
        );
        assert_eq!(Payload::new(Some(b"\0\0\0\x01"), 100).text(), None);
    }
}
