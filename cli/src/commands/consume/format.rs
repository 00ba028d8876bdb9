//! Formats in which records are printed: named ones, and templates as in kcat.

use std::borrow::Cow;
use std::io::{self, BufWriter, StdoutLock, Write};

use plimsoll_client::ConsumedRecord;
use plimsoll_schema::{Decoder, Warnings};
use serde::Serialize;

use crate::exit::Outcome;
use crate::given;
use crate::output::{self, Format, Versioned, quiet_pipe};
use crate::record_part::RecordPart;
use crate::yaml;

/// Format of printed records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RecordFormat {
    /// One value per line.
    Value,
    /// Key, separator, value.
    KeyValue,
    /// One JSON object per line.
    Json,
    /// One YAML document per record.
    Yaml,
    /// The template as given. No line end is added.
    Template(Vec<Piece>),
}

/// A piece of a template.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Piece {
    Text(String),
    Topic,
    Partition,
    Offset,
    Key,
    KeyBytes,
    Value,
    ValueBytes,
    TimestampMs,
    Headers,
}

/// Explains templates, in `--help` and in error messages.
pub(super) const TOKENS: &str = "%t topic, %p partition, %o offset, %k key, %K bytes of the key (-1: none), %s value, %S bytes of the value (-1: none), %T milliseconds since 1970, %h headers, %% a percent sign; \\n, \\t, \\r, \\\\";

/// Template for `-o wide`: the value, and before it the other parts of the record, in columns.
pub(super) const WIDE: &str = "%p\\t%o\\t%T\\t%k\\t%s\\n";

impl From<Format> for RecordFormat {
    fn from(format: Format) -> Self {
        match format {
            Format::Table => Self::Value,
            Format::Wide => parse(WIDE).expect("it is a template, as a test shows"),
            Format::Json => Self::Json,
            Format::Yaml => Self::Yaml,
        }
    }
}

/// Parses the value of `-f`.
pub(super) fn parse(text: &str) -> Result<RecordFormat, String> {
    match text {
        "value" => return Ok(RecordFormat::Value),
        "key-value" => return Ok(RecordFormat::KeyValue),
        "json" => return Ok(RecordFormat::Json),
        "yaml" => return Ok(RecordFormat::Yaml),
        _ => {}
    }
    if !text.contains(['%', '\\']) {
        return Err(format!("expected value, key-value, json, yaml, or a template with {TOKENS}"));
    }
    let mut pieces = Vec::new();
    let mut plain = String::new();
    let mut letters = text.chars();
    while let Some(letter) = letters.next() {
        let piece = match letter {
            '%' => match letters.next() {
                Some('t') => Piece::Topic,
                Some('p') => Piece::Partition,
                Some('o') => Piece::Offset,
                Some('k') => Piece::Key,
                Some('K') => Piece::KeyBytes,
                Some('s') => Piece::Value,
                Some('S') => Piece::ValueBytes,
                Some('T') => Piece::TimestampMs,
                Some('h') => Piece::Headers,
                Some('%') => {
                    plain.push('%');
                    continue;
                }
                Some(other) => return Err(format!("%{other} is unknown; use {TOKENS}")),
                None => return Err(format!("a % at the end has no meaning; use {TOKENS}")),
            },
            '\\' => {
                let escaped = letters.next().and_then(given::escape);
                let wrong = || format!("after \\ must come n, t, r or \\; use {TOKENS}");
                plain.push(escaped.ok_or_else(wrong)?);
                continue;
            }
            letter => {
                plain.push(letter);
                continue;
            }
        };
        if !plain.is_empty() {
            pieces.push(Piece::Text(std::mem::take(&mut plain)));
        }
        pieces.push(piece);
    }
    if !plain.is_empty() {
        pieces.push(Piece::Text(plain));
    }
    Ok(RecordFormat::Template(pieces))
}

#[derive(Serialize)]
struct Line<'a> {
    topic: &'a str,
    partition: u32,
    offset: u64,
    timestamp_ms: i64,
    leader_epoch: u32,
    key: Option<RecordPart>,
    value: Option<RecordPart>,
    headers: Vec<(RecordPart, Option<RecordPart>)>,
}

/// Prints records to standard output. On a terminal, control characters are shown as text and have no effect.
pub(super) struct Printer {
    out: BufWriter<StdoutLock<'static>>,
    way: Way,
    decoder: Option<Decoder>,
    warnings: Warnings,
    is_decoding: bool,
}

/// Turns records into bytes.
struct Way {
    format: RecordFormat,
    separator: String,
    terminal: bool,
}

impl Printer {
    pub(super) fn new(format: RecordFormat, separator: String, decoder: Option<Decoder>) -> Self {
        let out = BufWriter::with_capacity(256 * 1024, io::stdout().lock());
        let way = Way { format, separator, terminal: output::on_terminal() };
        Self { out, way, decoder, warnings: Warnings::default(), is_decoding: false }
    }

    /// Not cancel safe: see [`Self::has_dropped_record`].
    pub(super) async fn print(&mut self, topic: &str, record: &ConsumedRecord) -> Outcome {
        let Some(decoder) = &self.decoder else {
            return quiet_pipe(self.way.write(&mut self.out, topic, record));
        };
        let mut record = record.clone();
        self.is_decoding = true;
        let errors = decoder.decode(&mut record.key, &mut record.value, &record.headers).await;
        self.is_decoding = false;
        for error in errors.into_iter().filter(|error| self.warnings.add(error.clone())) {
            output::say(format!("plimsoll: warning: {error}; such records are printed as they are"));
        }
        quiet_pipe(self.way.write(&mut self.out, topic, &record))
    }

    /// True if [`Self::print`] was cancelled while it waited for the schema registry.
    pub(super) fn has_dropped_record(&self) -> bool {
        self.is_decoding
    }

    pub(super) fn flush(&mut self) -> Outcome {
        quiet_pipe(self.out.flush())
    }
}

impl Way {
    fn write(&self, out: &mut impl Write, topic: &str, record: &ConsumedRecord) -> io::Result<()> {
        match &self.format {
            RecordFormat::Value => out.write_all(&self.shown(record.value.as_deref()))?,
            RecordFormat::KeyValue => {
                out.write_all(&self.shown(record.key.as_deref()))?;
                out.write_all(self.separator.as_bytes())?;
                out.write_all(&self.shown(record.value.as_deref()))?;
            }
            RecordFormat::Json if !self.terminal => {
                serde_json::to_writer(&mut *out, &Versioned::of(&line(topic, record)))?;
            }
            RecordFormat::Json => {
                let document = serde_json::to_string(&Versioned::of(&line(topic, record)))?;
                out.write_all(output::shown_document(&document).as_bytes())?;
            }
            RecordFormat::Yaml => {
                let document = yaml::document(&serde_json::to_value(Versioned::of(&line(topic, record)))?);
                let document =
                    if self.terminal { output::shown_document(&document) } else { document.into() };
                return out.write_all(document.as_bytes());
            }
            RecordFormat::Template(pieces) => {
                return pieces.iter().try_for_each(|piece| self.write_piece(out, topic, record, piece));
            }
        }
        out.write_all(b"\n")
    }

    /// Bytes from a record, in a form that is safe to print here.
    fn shown<'a>(&self, bytes: Option<&'a [u8]>) -> Cow<'a, [u8]> {
        let bytes = bytes.unwrap_or_default();
        if self.terminal { output::shown_bytes(bytes) } else { bytes.into() }
    }

    fn write_piece(
        &self,
        out: &mut impl Write,
        topic: &str,
        record: &ConsumedRecord,
        piece: &Piece,
    ) -> io::Result<()> {
        let length =
            |bytes: Option<&[u8]>| bytes.map_or_else(|| "-1".to_owned(), |bytes| bytes.len().to_string());
        match piece {
            Piece::Text(text) => out.write_all(text.as_bytes()),
            Piece::Topic => out.write_all(topic.as_bytes()),
            Piece::Partition => write!(out, "{}", record.partition),
            Piece::Offset => write!(out, "{}", record.offset),
            Piece::Key => out.write_all(&self.shown(record.key.as_deref())),
            Piece::KeyBytes => out.write_all(length(record.key.as_deref()).as_bytes()),
            Piece::Value => out.write_all(&self.shown(record.value.as_deref())),
            Piece::ValueBytes => out.write_all(length(record.value.as_deref()).as_bytes()),
            Piece::TimestampMs => write!(out, "{}", record.timestamp_ms),
            Piece::Headers => {
                for (at, (key, value)) in record.headers.iter().enumerate() {
                    if at > 0 {
                        out.write_all(b",")?;
                    }
                    out.write_all(&self.shown(Some(key)))?;
                    out.write_all(b"=")?;
                    out.write_all(&self.shown(Some(value.as_deref().unwrap_or(b"NULL"))))?;
                }
                Ok(())
            }
        }
    }
}

fn line<'a>(topic: &'a str, record: &ConsumedRecord) -> Line<'a> {
    let part = RecordPart::of;
    Line {
        topic,
        partition: record.partition,
        offset: record.offset.get(),
        timestamp_ms: record.timestamp_ms,
        leader_epoch: record.leader_epoch.0,
        key: record.key.as_deref().map(part),
        value: record.value.as_deref().map(part),
        headers: record.headers.iter().map(|(key, value)| (part(key), value.as_deref().map(part))).collect(),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use plimsoll_client::{LeaderEpoch, Offset};

    use super::*;

    fn printed(format: &str) -> String {
        printed_as(&parse(format).expect(format))
    }

    fn printed_as(format: &RecordFormat) -> String {
        let record = ConsumedRecord {
            partition: 3,
            offset: Offset::new(42).expect("small"),
            key: Some(Bytes::from_static(b"k")),
            value: Some(Bytes::from_static(b"value")),
            headers: vec![("a".into(), Some("b".into())), ("n".into(), None)],
            timestamp_ms: 1_000,
            leader_epoch: LeaderEpoch(1),
        };
        written(format, false, &record)
    }

    fn written(format: &RecordFormat, terminal: bool, record: &ConsumedRecord) -> String {
        let way = Way { format: format.clone(), separator: ":".to_owned(), terminal };
        let mut out = Vec::new();
        way.write(&mut out, "t", record).expect("memory");
        String::from_utf8(out).expect("text")
    }

    #[test]
    fn what_stands_in_a_record_is_shown_on_a_terminal_and_printed_elsewhere() {
        let evil = "\u{1b}[2Jx\ny\u{9b}31m";
        let record = ConsumedRecord {
            partition: 0,
            offset: Offset::ZERO,
            key: Some(Bytes::from_static(b"\x07\t")),
            value: Some(evil.into()),
            headers: vec![("\u{85}".into(), Some("\r".into()))],
            timestamp_ms: 0,
            leader_epoch: LeaderEpoch(1),
        };
        let shown = r"\x1b[2Jx\ny\u009b31m";
        for (format, on_terminal) in [
            ("value", format!("{shown}\n")),
            ("key-value", format!("\\x07\t:{shown}\n")),
            ("%k%s%h\\n", format!("\\x07\t{shown}\\u0085=\\r\n")),
        ] {
            assert_eq!(written(&parse(format).expect(format), true, &record), on_terminal, "{format}");
        }
        assert_eq!(written(&RecordFormat::Value, false, &record), format!("{evil}\n"));
        for (format, escaped) in [(RecordFormat::Json, r"\u009b31m"), (RecordFormat::Yaml, r"\x9B31m")] {
            let text = written(&format, true, &record);
            assert!(!text.trim_end().contains(['\u{1b}', '\u{9b}', '\u{85}']), "{text:?}");
            assert!(text.contains(escaped), "{text:?}");
        }
        let json: serde_json::Value =
            serde_json::from_str(&written(&RecordFormat::Json, true, &record)).expect("still JSON");
        assert_eq!(json["value"], evil);
    }

    #[test]
    fn records_are_printed_as_said() {
        for (format, expected) in [
            ("value", "value\n"),
            ("key-value", "k:value\n"),
            ("%t/%p@%o %k(%K)=%s(%S) %T [%h] 100%%\\n", "t/3@42 k(1)=value(5) 1000 [a=b,n=NULL] 100%\n"),
            ("%s", "value"),
            ("\\t%s\\\\", "\tvalue\\"),
        ] {
            assert_eq!(printed(format), expected, "{format}");
        }
        let json: serde_json::Value = serde_json::from_str(&printed("json")).expect("JSON");
        assert_eq!((&json["offset"], &json["topic"], &json["version"]), (&42.into(), &"t".into(), &1.into()));
    }

    #[test]
    fn the_formats_of_other_commands_are_formats_of_records() {
        let printed_as = |format: Format| printed_as(&format.into());
        assert_eq!(printed_as(Format::Table), printed("value"));
        assert_eq!(printed_as(Format::Wide), "3\t42\t1000\tk\tvalue\n");
        assert_eq!(printed_as(Format::Json), printed("json"));
        let yaml = printed_as(Format::Yaml);
        assert_eq!(yaml, printed("yaml"));
        assert!(yaml.starts_with("---\n") && yaml.contains("value: \"value\"\n"), "{yaml}");
        assert!(yaml.contains("version: 1\n"), "{yaml}");
    }

    #[test]
    fn nonsense_is_told_with_what_there_is() {
        for bad in ["values", "%", "%x", "%s\\q", "%s\\", ""] {
            assert!(parse(bad).expect_err(bad).contains("%s value"), "{bad}");
        }
    }
}
