//! Filters for records. They only look for text, so none can run code or take long.

use memchr::memmem::Finder;
use plimsoll_client::ConsumedRecord;

#[derive(Clone)]
pub(super) struct Filter {
    key: Option<Finder<'static>>,
    value: Option<Finder<'static>>,
    /// The exact name of the header, if one is given, and the text.
    header: Option<(Option<String>, Finder<'static>)>,
}

impl Filter {
    /// Empty texts match everything. `header` is `NAME=TEXT`, or a text in any name or value.
    pub(super) fn new(key: &str, value: &str, header: &str) -> Self {
        let finder = |text: &str| Finder::new(text).into_owned();
        let given = |text: &str| (!text.is_empty()).then(|| finder(text));
        let header = match header.split_once('=') {
            Some((name, text)) => Some((Some(name.to_owned()), finder(text))),
            None => given(header).map(|text| (None, text)),
        };
        Self { key: given(key), value: given(value), header }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.key.is_none() && self.value.is_none() && self.header.is_none()
    }

    pub(super) fn matches(&self, record: &ConsumedRecord) -> bool {
        let has = |text: &Finder<'_>, bytes: Option<&[u8]>| text.find(bytes.unwrap_or_default()).is_some();
        let has_header = |(name, text): &(Option<String>, Finder<'_>)| {
            record.headers.iter().any(|(key, value)| match name {
                Some(name) => key == name.as_bytes() && has(text, value.as_deref()),
                None => has(text, Some(key)) || has(text, value.as_deref()),
            })
        };
        self.key.as_ref().is_none_or(|text| has(text, record.key.as_deref()))
            && self.value.as_ref().is_none_or(|text| has(text, record.value.as_deref()))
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
}
