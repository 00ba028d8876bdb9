//! Filters for records. They only look for text, so none can run code or take long.

use memchr::memmem::Finder;
use plimsoll_client::ConsumedRecord;

#[derive(Clone)]
pub(super) struct Filter {
    key: Option<Text>,
    value: Option<Text>,
    /// The exact name of the header, if one is given, and the text.
    header: Option<(Option<String>, Text)>,
}

#[derive(Clone)]
struct Text {
    exact: Finder<'static>,
    /// The pages lay JSON out, so a text that is copied from them has other spaces than the record.
    compact: Option<Finder<'static>>,
}

impl Text {
    fn new(text: &str) -> Self {
        let compact = Some(without_layout(text.as_bytes())).filter(|it| (1..text.len()).contains(&it.len()));
        Self {
            exact: Finder::new(text).into_owned(),
            compact: compact.map(|it| Finder::new(&it).into_owned()),
        }
    }

    fn is_in(&self, bytes: Option<&[u8]>) -> bool {
        let bytes = bytes.unwrap_or_default();
        let is_json = matches!(bytes.trim_ascii_start().first(), Some(b'{' | b'['));
        self.exact.find(bytes).is_some()
            || is_json && self.compact.as_ref().is_some_and(|it| it.find(&without_layout(bytes)).is_some())
    }
}

/// Drops the white space around the punctuation of JSON.
fn without_layout(json: &[u8]) -> Vec<u8> {
    let is_text = |byte: &u8| !b"{}[],:".contains(byte);
    json.chunk_by(|a, b| is_text(a) && is_text(b)).flat_map(<[u8]>::trim_ascii).copied().collect()
}

impl Filter {
    /// Empty texts match everything. `header` is `NAME=TEXT`, or a text in any name or value.
    pub(super) fn new(key: &str, value: &str, header: &str) -> Self {
        let given = |text: &str| (!text.is_empty()).then(|| Text::new(text));
        let header = match header.split_once('=') {
            Some((name, text)) => Some((Some(name.to_owned()), Text::new(text))),
            None => given(header).map(|text| (None, text)),
        };
        Self { key: given(key), value: given(value), header }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.key.is_none() && self.value.is_none() && self.header.is_none()
    }

    pub(super) fn matches(&self, record: &ConsumedRecord) -> bool {
        let has_header = |(name, text): &(Option<String>, Text)| {
            record.headers.iter().any(|(key, value)| match name {
                Some(name) => key == name.as_bytes() && text.is_in(value.as_deref()),
                None => text.is_in(Some(key)) || text.is_in(value.as_deref()),
            })
        };
        self.key.as_ref().is_none_or(|text| text.is_in(record.key.as_deref()))
            && self.value.as_ref().is_none_or(|text| text.is_in(record.value.as_deref()))
            && self.header.as_ref().is_none_or(has_header)
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_client::{LeaderEpoch, Offset};

    use super::*;

    #[test]
    fn all_given_texts_must_be_found() {
        let record = ConsumedRecord {
            partition: 0,
            offset: Offset::ZERO,
            key: None,
            value: Some("on time".into()),
            headers: vec![("origin".into(), Some("EWR".into()))],
            timestamp_ms: 0,
            leader_epoch: LeaderEpoch(0),
        };
        for (key, value, header, matches) in [
            ("", "", "", true),
            ("", "time", "origin=EW", true),
            ("", "", "rig", true),
            ("", "", "WR", true),
            ("k", "time", "", false),
            ("", "Time", "", false),
            ("", "", "orig=EWR", false),
            ("", ".*", "", false),
        ] {
            assert_eq!(Filter::new(key, value, header).matches(&record), matches, "{key} {value} {header}");
        }
    }

    #[test]
    fn a_text_from_laid_out_json_finds_its_record() {
        for (text, record, is_found) in [
            (r#"  "id": 17,   "note": "on time""#, r#"{"id":17,"note":"on time"}"#, true),
            ("[   1,   2 ]", r#"{"items": [1, 2]}"#, true),
            ("on time", r#"{"note":"ontime"}"#, false),
            ("a, b", "a,b", false),
            (" ", "{}", false),
        ] {
            assert_eq!(Text::new(text).is_in(Some(record.as_bytes())), is_found, "{text}");
        }
    }
}
