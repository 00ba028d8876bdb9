//! Splits text into JSON records: one per line, an array over the whole file, or objects over several lines
//! as pretty printers write them. Pure. It does not check that a piece is a valid record.

use std::mem;

/// Splits lines into values. After each [`Cutter::push`], call [`Cutter::next`] until it returns `None`.
#[derive(Debug, Default)]
pub(super) struct Cutter {
    text: Vec<u8>,
    /// Text before this position was already returned.
    at: usize,
    /// Number of the last line.
    line: u64,
    /// Line at which the array of records began, if there is one.
    array: Option<u64>,
    begun: Option<Begun>,
}

/// A value that has no end yet.
#[derive(Debug)]
struct Begun {
    line: u64,
    /// Number of bytes that were scanned.
    seen: usize,
    /// Number of open objects and arrays.
    depth: u32,
    /// True within a JSON string.
    quoted: bool,
    escaped: bool,
}

/// A piece that should be a record.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Cut {
    /// The line at which it begins.
    pub(super) line: u64,
    pub(super) text: Vec<u8>,
}

impl Cutter {
    pub(super) fn push(&mut self, line: u64, text: &[u8]) {
        self.line = line;
        self.text.drain(..mem::take(&mut self.at));
        self.text.extend_from_slice(text);
        self.text.push(b'\n');
    }

    /// Size of a value that has no end yet.
    pub(super) fn waiting(&self) -> usize {
        self.text.len() - self.at
    }

    /// After the last line: the line at which an unfinished value begins.
    pub(super) fn unfinished(&self) -> Option<u64> {
        self.begun.as_ref().map(|begun| begun.line).or(self.array)
    }

    pub(super) fn next(&mut self) -> Option<Cut> {
        loop {
            if self.begun.is_some() {
                return self.end_of_value();
            }
            let rest = &self.text[self.at..];
            let Some(skipped) = rest.iter().position(|byte| !self.is_between(*byte)) else {
                self.at = self.text.len();
                return None;
            };
            self.at += skipped;
            match (self.array, self.text[self.at]) {
                (None, b'[') => {
                    self.array = Some(self.line);
                    self.at += 1;
                }
                (Some(_), b']') => {
                    self.array = None;
                    self.at += 1;
                }
                // Only a line with nothing but a brace begins a record over several lines. Otherwise a
                // truncated line would swallow the lines after it.
                (None, _) if self.text[self.at..].trim_ascii() != b"{" => {
                    let text = self.text[self.at..].trim_ascii().to_vec();
                    self.at = self.text.len();
                    return Some(Cut { line: self.line, text });
                }
                _ => {
                    let (line, seen) = (self.line, 0);
                    self.begun = Some(Begun { line, seen, depth: 0, quoted: false, escaped: false });
                }
            }
        }
    }

    fn is_between(&self, byte: u8) -> bool {
        byte.is_ascii_whitespace() || self.array.is_some() && byte == b','
    }

    /// Returns the value that has begun, if its end has arrived.
    fn end_of_value(&mut self) -> Option<Cut> {
        let begun = self.begun.as_mut()?;
        let text = &self.text[self.at..];
        while let Some(byte) = text.get(begun.seen) {
            if begun.depth == 0 && !begun.quoted && self.array.is_some() && matches!(byte, b',' | b']') {
                break;
            }
            begun.look_at(*byte);
            if begun.depth == 0 && self.array.is_none() {
                break;
            }
        }
        let end = begun.seen;
        if end == text.len() {
            return None;
        }
        let cut = Cut { line: begun.line, text: text[..end].trim_ascii_end().to_vec() };
        self.at += end;
        self.begun = None;
        Some(cut)
    }
}

impl Begun {
    fn look_at(&mut self, byte: u8) {
        self.seen += 1;
        match (self.quoted, mem::take(&mut self.escaped), byte) {
            (true, true, _) => {}
            (true, false, b'\\') => self.escaped = true,
            (_, _, b'"') => self.quoted = !self.quoted,
            (true, ..) => {}
            (false, _, b'{' | b'[') => self.depth += 1,
            (false, _, b'}' | b']') => self.depth = self.depth.saturating_sub(1),
            (false, ..) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The pieces with their lines, and the line of an unfinished value.
    fn cut(file: &str) -> (Vec<(u64, String)>, Option<u64>) {
        let mut cutter = Cutter::default();
        let mut pieces = Vec::new();
        for (number, line) in (1..).zip(file.lines()) {
            cutter.push(number, line.as_bytes());
            while let Some(Cut { line, text }) = cutter.next() {
                pieces.push((line, String::from_utf8(text).expect("as it came")));
            }
        }
        (pieces, cutter.unfinished())
    }

    fn expect(file: &str, pieces: &[(u64, &str)], unfinished: Option<u64>) {
        let pieces = pieces.iter().map(|(line, text)| (*line, (*text).to_owned())).collect();
        assert_eq!(cut(file), (pieces, unfinished), "{file:?}");
    }

    #[test]
    fn a_line_is_a_record_and_empty_ones_are_none() {
        expect("{\"a\":1}\n\n  \t\r\n {\"b\":\"[\"} \r\n", &[(1, "{\"a\":1}"), (4, "{\"b\":\"[\"}")], None);
        // A broken line does not affect the others.
        expect("{\"a\":\n{\"b\":2}\nnonsense\n", &[(1, "{\"a\":"), (2, "{\"b\":2}"), (3, "nonsense")], None);
        expect("", &[], None);
    }

    #[test]
    fn an_array_holds_the_records_of_a_whole_file() {
        let tricky = r#"{"a":"],\"}"}"#;
        expect(&format!("[{tricky},{{\"b\":[1,{{}}]}}]"), &[(1, tricky), (1, "{\"b\":[1,{}]}")], None);
        let pretty = "\n[\n  {\n    \"a\": 1\n  },\n  {\"b\": 2}\n]\n";
        expect(pretty, &[(3, "{\n    \"a\": 1\n  }"), (6, "{\"b\": 2}")], None);
        expect("[]", &[], None);
        expect("[ 1 , \"a,b\" ]\n[{}]", &[(1, "1"), (1, "\"a,b\""), (2, "{}")], None);
        expect("[\n{},\n{\"a\":", &[(2, "{}")], Some(3));
        expect("[\n{},", &[(2, "{}")], Some(1));
    }

    #[test]
    fn a_record_may_have_several_lines() {
        let pretty = "{\n  \"a\": \"}\"\n}\n{\n}\n{\"c\":3}\n{\n";
        expect(pretty, &[(1, "{\n  \"a\": \"}\"\n}"), (4, "{\n}"), (6, "{\"c\":3}")], Some(7));
    }
}
