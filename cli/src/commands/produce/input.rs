//! Reads lines from standard input or a file, and turns them into records.

use std::fmt;
use std::path::Path;
use std::pin::Pin;

use bytes::Bytes;
use clap::ValueEnum;
use plimsoll_client::Record;
use plimsoll_host::text::{self, NotText};
use serde::Deserialize;
use serde::de::{self, Deserializer, MapAccess, SeqAccess, Visitor};
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _, BufReader};

use super::json::{Cut, Cutter};
use crate::exit::{Code, Failure};
use crate::files;
use crate::output::say;
use crate::record_part::RecordPart;

/// Longest line in bytes. A longer one is refused, not split.
const LINE_BYTES_MAX: usize = 64 << 20;

/// Format of a line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(super) enum Shape {
    /// A value, after its key and the separator if one is given
    #[default]
    Lines,
    /// A JSON object with key, value, headers, partition and timestamp_ms, as `consume -f json` prints it, or
    /// an array of them over the whole file; --partition overrides its partition
    Json,
}

/// A JSON record. Further fields, which `consume` prints, are ignored.
#[derive(Deserialize)]
struct JsonRecord {
    #[serde(default)]
    key: Option<RecordPart>,
    #[serde(default)]
    value: Option<RecordPart>,
    #[serde(default)]
    headers: Headers,
    #[serde(default)]
    timestamp_ms: Option<i64>,
    #[serde(default)]
    partition: Option<u32>,
}

/// Headers as `[["name", "text"], ...]` or `{"name": "text", ...}`. `consume` prints the first form, because
/// a name may occur twice.
#[derive(Default)]
struct Headers(Vec<(RecordPart, Option<RecordPart>)>);

impl<'de> Deserialize<'de> for Headers {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Either;

        impl<'de> Visitor<'de> for Either {
            type Value = Headers;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("headers as {\"name\":\"text\"} or [[\"name\",\"text\"]]")
            }

            fn visit_unit<E: de::Error>(self) -> Result<Headers, E> {
                Ok(Headers::default())
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut pairs: A) -> Result<Headers, A::Error> {
                let mut headers = Vec::new();
                while let Some(pair) = pairs.next_element()? {
                    headers.push(pair);
                }
                Ok(Headers(headers))
            }

            fn visit_map<A: MapAccess<'de>>(self, mut pairs: A) -> Result<Headers, A::Error> {
                let mut headers = Vec::new();
                while let Some((name, value)) = pairs.next_entry()? {
                    headers.push((RecordPart::Text(name), value));
                }
                Ok(Headers(headers))
            }
        }

        deserializer.deserialize_any(Either)
    }
}

/// Parses `KEY=VALUE`.
pub(super) fn header(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err("write it as KEY=VALUE".to_owned()),
    }
}

/// Source of lines.
pub(super) struct Input {
    name: String,
    lines: Pin<Box<dyn AsyncBufRead + Send>>,
    number: u64,
    line: Vec<u8>,
    /// True if the first line ends as on Windows. Then all lines do.
    carriage_returns: bool,
    /// True if the input has carriage returns but no line feed, as in files of old Macintosh programs.
    returns_alone: bool,
    /// True once a message has said that lines are not valid text.
    doubted: bool,
    json: Cutter,
}

/// One line without its end, or one JSON record.
#[derive(Debug)]
pub(super) struct Line<'a> {
    /// Line number, from 1. For a record over several lines, the first one.
    pub(super) number: u64,
    bytes: std::borrow::Cow<'a, [u8]>,
}

impl Input {
    /// Opens a file. Without one, or with `-`, opens standard input.
    pub(super) fn open(file: Option<&Path>) -> Result<Self, Failure> {
        const BUFFER: usize = 256 * 1024;
        let (name, lines): (_, Pin<Box<dyn AsyncBufRead + Send>>) = match file {
            Some(path) if path.as_os_str() != "-" => {
                let wrong = |why: String| Failure::new(Code::Failed, format!("{}: {why}", path.display()));
                let file = files::open(path).map_err(|error| wrong(error.to_string()))?;
                if file.metadata().map_err(|error| wrong(error.to_string()))?.is_dir() {
                    return Err(wrong("is a directory; name a file with one record per line".to_owned()));
                }
                let file = BufReader::with_capacity(BUFFER, tokio::fs::File::from_std(file));
                (path.display().to_string(), Box::pin(file))
            }
            _ => {
                let stdin = BufReader::with_capacity(BUFFER, tokio::io::stdin());
                ("standard input".to_owned(), Box::pin(stdin))
            }
        };
        Ok(Self::new(name, lines))
    }

    fn new(name: String, lines: Pin<Box<dyn AsyncBufRead + Send>>) -> Self {
        Self {
            name,
            lines,
            number: 0,
            line: Vec::new(),
            carriage_returns: false,
            returns_alone: false,
            doubted: false,
            json: Cutter::default(),
        }
    }

    /// The next line, or the next JSON record; `None` at the end.
    pub(super) async fn next(&mut self, shape: Shape) -> Result<Option<Line<'_>>, Failure> {
        if shape == Shape::Lines {
            if !self.next_line().await? {
                return Ok(None);
            }
            self.doubt();
            return Ok(Some(Line { number: self.number, bytes: self.line.as_slice().into() }));
        }
        loop {
            if let Some(Cut { line, text }) = self.json.next() {
                return Ok(Some(Line { number: line, bytes: text.into() }));
            }
            if self.json.waiting() > LINE_BYTES_MAX {
                return Err(
                    self.wrong(&format!("the record that ends at line {} or later is too long", self.number))
                );
            }
            if self.next_line().await? {
                self.json.push(self.number, &self.line);
            } else if let Some(line) = self.json.unfinished() {
                return Err(self.wrong(&format!(
                    "the record that begins in line {line} has no end; the file may be cut off"
                )));
            } else {
                return Ok(None);
            }
        }
    }

    fn wrong(&self, why: &str) -> Failure {
        let why = format!("{}: {why}; everything before it was sent, nothing after it", self.name);
        Failure::new(Code::Failed, why)
    }

    /// Reads the next line and converts it to UTF-8. Returns `false` at the end.
    async fn next_line(&mut self) -> Result<bool, Failure> {
        self.line.clear();
        if let Err(error) = self.read_line().await {
            if error.kind() == std::io::ErrorKind::InvalidData {
                let line = self.number + 1;
                let byte = self.line.len() + 1;
                return Err(self.wrong(&format!("line {line}, byte {byte}: {error}")));
            }
            let why = format!("{}: {error}; {} lines were read before", self.name, self.number);
            return Err(Failure::new(Code::Failed, why));
        }
        if self.line.is_empty() {
            return Ok(false);
        }
        self.number += 1;
        let number = self.number;
        if self.line.len() > LINE_BYTES_MAX {
            let why = format!(
                "{}: line {number} is longer than {LINE_BYTES_MAX} bytes; the {} lines before it were sent, none after",
                self.name,
                number - 1
            );
            return Err(Failure::new(Code::Failed, why));
        }
        self.cut_end();
        Ok(true)
    }

    /// Warns once if a line is not valid text, or if it may be several lines. Its bytes are still sent as
    /// they are, because that may be intended.
    fn doubt(&mut self) {
        if std::mem::take(&mut self.returns_alone) {
            say(format!(
                "{}: its lines end with carriage returns only, so the whole input is one record; for one record per line convert it first: tr '\\r' '\\n'",
                self.name
            ));
        }
        if self.doubted {
            return;
        }
        if let Err(wrong) = text::utf8(&self.line) {
            self.doubted = true;
            let wrong = NotText { line: self.number, ..wrong };
            say(format!("{}: {wrong}; records are sent byte for byte", self.name));
        }
    }

    /// Removes the line end.
    fn cut_end(&mut self) {
        if self.line.pop_if(|last| *last == b'\n').is_none() {
            self.returns_alone = self.number == 1 && self.line.contains(&b'\r');
            return;
        }
        if self.number == 1 {
            self.carriage_returns = self.line.last() == Some(&b'\r');
        }
        if self.carriage_returns {
            self.line.pop_if(|last| *last == b'\r');
        }
    }

    /// Reads to the end of a line, but at most one byte more than the limit.
    async fn read_line(&mut self) -> std::io::Result<()> {
        if self.number == 0 {
            self.lines =
                text::in_utf8(std::mem::replace(&mut self.lines, Box::pin(tokio::io::empty()))).await?;
        }
        (&mut self.lines).take(LINE_BYTES_MAX as u64 + 1).read_until(b'\n', &mut self.line).await.map(drop)
    }
}

impl Line<'_> {
    /// Builds the record of this line. The error says why it is no record.
    pub(super) fn record(
        &self,
        shape: Shape,
        separator: Option<&str>,
        partition: Option<u32>,
        headers: &[(String, String)],
    ) -> Result<Record, String> {
        let mut record = match shape {
            Shape::Lines => of_line(&self.bytes, separator),
            Shape::Json => of_json(&self.bytes)?,
        };
        record.partition = partition.or(record.partition);
        for (key, value) in headers {
            record = record.header(key.clone(), Bytes::copy_from_slice(value.as_bytes()));
        }
        Ok(record)
    }
}

fn of_line(line: &[u8], separator: Option<&str>) -> Record {
    let at = separator.filter(|text| !text.is_empty()).and_then(|text| {
        let text = text.as_bytes();
        line.windows(text.len()).position(|window| window == text).map(|at| (at, at + text.len()))
    });
    match at {
        Some((end, start)) => {
            Record::new(Bytes::copy_from_slice(&line[start..])).key(Bytes::copy_from_slice(&line[..end]))
        }
        None => Record::new(Bytes::copy_from_slice(line)),
    }
}

fn of_json(line: &[u8]) -> Result<Record, String> {
    // The parser would also accept an array with the fields in their order.
    if line.trim_ascii_start().first() != Some(&b'{') {
        return Err("not a JSON record: expected an object, such as {\"value\":\"x\"}".to_owned());
    }
    let text =
        text::utf8(line).map_err(|wrong| format!("not a JSON record: byte {}: {}", wrong.byte, wrong.why))?;
    let json: JsonRecord =
        serde_json::from_str(text).map_err(|error| format!("not a JSON record: {}", what(&error)))?;
    if json.key.is_none() && json.value.is_none() {
        return Err("not a JSON record: it has neither key nor value".to_owned());
    }
    let bytes = |part: Option<RecordPart>| part.map(|part| part.into_bytes().map(Bytes::from)).transpose();
    let header =
        |(name, value): (RecordPart, Option<RecordPart>)| -> Result<(String, Option<Bytes>), String> {
            let why = "the name of a header must be UTF-8; `plimsoll topic export` and `topic import` copy such records";
            Ok((String::from_utf8(name.into_bytes()?).map_err(|_| why.to_owned())?, bytes(value)?))
        };
    Ok(Record {
        key: bytes(json.key)?,
        value: bytes(json.value)?,
        headers: json.headers.0.into_iter().map(header).collect::<Result<_, _>>()?,
        timestamp_ms: json.timestamp_ms,
        partition: json.partition,
    })
}

/// Removes the line number from the message. The parser sees only one record, so its line number is wrong.
fn what(error: &serde_json::Error) -> String {
    let text = error.to_string();
    let place = format!(" at line {} column {}", error.line(), error.column());
    text.strip_suffix(&place).map_or(text.clone(), |what| format!("{what}, at column {}", error.column()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(line: &[u8], separator: Option<&str>, partition: Option<u32>) -> Record {
        let line = Line { number: 1, bytes: line.into() };
        line.record(Shape::Lines, separator, partition, &[]).expect("any line is a record")
    }

    #[test]
    fn a_separator_splits_off_the_key() {
        assert_eq!(record(b"k:v:w", Some(":"), None), Record::new("v:w").key("k"));
        assert_eq!(record(b"no key", Some(":"), None), Record::new("no key"));
        assert_eq!(record(b"k:v", None, Some(2)), Record::new("k:v").partition(2));
        assert_eq!(record(b"k:v", Some(""), None), Record::new("k:v"));
        assert_eq!(record(b"k=>v", Some("=>"), None), Record::new("v").key("k"));
    }

    #[test]
    fn json_lines_are_records_and_others_are_told_apart() {
        let good =
            of_json(br#"{"version":1,"offset":7,"key":"k","value":"v","headers":[["h","x"],["n",null]]}"#);
        let expected = Record {
            headers: vec![("h".to_owned(), Some("x".into())), ("n".to_owned(), None)],
            ..Record::new("v").key("k")
        };
        assert_eq!(good.expect("JSON"), expected);
        assert_eq!(of_json(br#"{"key":"k","value":null}"#).expect("JSON"), Record::tombstone("k"));
        for bad in [
            &b"{"[..],
            b"",
            b"[]",
            b"{}",
            br#"{"value":7}"#,
            b"\xff\xfe",
            br#"{"headers":[["x"]],"value":""}"#,
            br#"["k","v"]"#,
            br#"{"value":"x","partition":-1}"#,
            br#"{"value":"x","partition":"1"}"#,
        ] {
            let why = of_json(bad).expect_err("not a record");
            assert!(why.starts_with("not a JSON record") && !why.contains("line 1"), "{why}");
        }
    }

    #[test]
    fn bytes_that_are_no_text_come_as_base64() {
        let line =
            br#"{"key":{"base64":"/w=="},"value":{"base64":"AP4="},"headers":{"base64":{"base64":"gA=="}}}"#;
        let expected = Record::new(&b"\0\xfe"[..]).key(&b"\xff"[..]).header("base64", &b"\x80"[..]);
        assert_eq!(of_json(line), Ok(expected));
        for (line, words) in [
            (r#"{"value":{"base64":"?"}}"#, "wrong base64"),
            (r#"{"value":{"base64":"/w==","more":1}}"#, "expected a string"),
            (r#"{"value":{"city":"Bern"}}"#, "expected a string"),
            (r#"{"value":"","headers":[[{"base64":"/w=="},"x"]]}"#, "name of a header"),
        ] {
            let why = of_json(line.as_bytes()).expect_err(line);
            assert!(why.contains(words), "{line}: {why}");
        }
    }

    #[test]
    fn a_json_line_names_its_partition_unless_all_go_to_one() {
        let line = Line { number: 1, bytes: br#" {"value":"v","partition":3}"#.into() };
        let record = |partition| line.record(Shape::Json, None, partition, &[]).expect("JSON");
        assert_eq!(record(None), Record::new("v").partition(3));
        assert_eq!(record(Some(0)), Record::new("v").partition(0));
        assert_eq!(of_json(br#"{"value":"v"}"#).expect("JSON").partition, None);
    }

    #[test]
    fn headers_have_a_key() {
        assert_eq!(header("a=b=c"), Ok(("a".to_owned(), "b=c".to_owned())));
        assert_eq!(header("a="), Ok(("a".to_owned(), String::new())));
        assert!(header("=b").is_err() && header("a").is_err());
    }

    #[test]
    fn headers_are_pairs_or_an_object_and_keep_their_order() {
        for headers in [r#"{"z":"1","a":null,"z":"2"}"#, r#"[["z","1"],["a",null],["z","2"]]"#] {
            let record =
                of_json(format!("{{\"value\":\"\",\"headers\":{headers}}}").as_bytes()).expect(headers);
            let found: Vec<_> =
                record.headers.iter().map(|(key, value)| (key.as_str(), value.as_deref())).collect();
            assert_eq!(found, [("z", Some(&b"1"[..])), ("a", None), ("z", Some(b"2"))]);
        }
        assert_eq!(of_json(br#"{"value":"","headers":null}"#).expect("none").headers, []);
        let why = of_json(br#"{"value":"","headers":"city"}"#).expect_err("no headers");
        assert!(why.contains(r#"headers as {"name":"text"}"#), "{why}");
    }

    async fn read(file: &[u8], shape: Shape) -> (Vec<(u64, String)>, Option<String>) {
        // Read one byte at a time: the result must not depend on the sizes in which a pipe delivers text.
        let file = BufReader::with_capacity(1, std::io::Cursor::new(file.to_vec()));
        let mut input = Input::new("f".to_owned(), Box::pin(file));
        let mut lines = Vec::new();
        loop {
            match input.next(shape).await {
                Ok(Some(line)) => {
                    lines.push((line.number, String::from_utf8_lossy(&line.bytes).into_owned()))
                }
                Ok(None) => return (lines, None),
                Err(failure) => return (lines, Some(failure.message)),
            }
        }
    }

    /// A file in UTF-16 with a byte-order mark.
    fn utf16(text: &str, bytes: impl Fn(u16) -> [u8; 2]) -> Vec<u8> {
        "\u{feff}".encode_utf16().chain(text.encode_utf16()).flat_map(bytes).collect()
    }

    #[tokio::test]
    async fn lines_are_the_same_however_a_file_was_saved() {
        // U+0A0A and U+0100 have bytes that look like the end of a line.
        let text = "Z\u{fc}rich\n\n\u{a0a}\u{100}\nlast";
        let lines = ["Z\u{fc}rich", "", "\u{a0a}\u{100}", "last"];
        let expected: Vec<_> = (1..).zip(lines.map(str::to_owned)).collect();
        for (file, saved) in [
            (text.as_bytes().to_vec(), "as it is"),
            (format!("\u{feff}{text}").into_bytes(), "with a mark"),
            (text.replace('\n', "\r\n").into_bytes(), "on Windows"),
            (utf16(text, u16::to_le_bytes), "as Unicode"),
            (utf16(&text.replace('\n', "\r\n"), u16::to_le_bytes), "as Unicode on Windows"),
            (utf16(text, u16::to_be_bytes), "in network order"),
        ] {
            assert_eq!(read(&file, Shape::Lines).await, (expected.clone(), None), "{saved}");
        }
        for empty in [&b""[..], b"\xef\xbb\xbf", b"\xff\xfe"] {
            assert_eq!(read(empty, Shape::Lines).await, (Vec::new(), None), "{empty:x?}");
        }
        // If the first line has no carriage return, one in a later line belongs to the record.
        assert_eq!(read(b"a\nb\r\n", Shape::Lines).await.0[1].1, "b\r");
    }

    #[tokio::test]
    async fn what_has_no_end_is_told_with_its_line() {
        let json = |file: &'static str| read(file.as_bytes(), Shape::Json);
        let (records, failure) = json("\u{feff}\n[{\"a\":1},\n{\"b\":2}]\n").await;
        assert_eq!((records.len(), failure), (2, None));
        let (records, failure) = json("[{\"a\":1},\n{\"b\":").await;
        let failure = failure.expect("it is cut off");
        assert!(
            records.len() == 1 && failure.contains("the record that begins in line 2 has no end"),
            "{failure}"
        );
        let cut = &utf16("ab", u16::to_le_bytes)[..5];
        assert!(read(cut, Shape::Lines).await.1.expect("half a character").contains("line 1, byte 2"));
        let damaged = [&utf16("a\nb", u16::to_le_bytes)[..], b"\x00\xdcc\0\n\0"].concat();
        let (lines, failure) = read(&damaged, Shape::Lines).await;
        assert_eq!(lines, [(1, "a".to_owned())]);
        assert!(failure.expect("half a pair").contains("line 2, byte 2: damaged UTF-16"));
    }
}
