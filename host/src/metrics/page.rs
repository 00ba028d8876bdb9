//! All metrics of a process as one text.

use std::fmt;
use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, prometheus_text, text};
use prometheus_client::registry::Registry;

use super::{Sheet, Source};

/// Text format of a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// The text format of Prometheus, version 0.0.4.
    Prometheus,
    /// OpenMetrics, version 1.0.0.
    OpenMetrics,
}

impl Format {
    /// The format that a client asks for with its `Accept` header.
    pub fn accepted_by(accept: &str) -> Self {
        if accept.contains("application/openmetrics-text") { Self::OpenMetrics } else { Self::Prometheus }
    }

    /// The media type of the answer.
    pub fn content_type(self) -> &'static str {
        match self {
            Self::Prometheus => "text/plain; version=0.0.4; charset=utf-8",
            Self::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
        }
    }
}

/// The metrics of several sources. No two sources may have a family of the same name.
#[derive(Clone, Debug)]
pub struct Page {
    sources: Vec<Arc<dyn Source>>,
    hides_names: bool,
}

impl Page {
    /// A page with these sources, in this order.
    pub fn new(sources: Vec<Arc<dyn Source>>) -> Self {
        Self { sources, hides_names: false }
    }

    /// With `true`, the page names no topic, group, user or client.
    #[must_use]
    pub fn hiding_names(self, hides_names: bool) -> Self {
        Self { hides_names, ..self }
    }

    /// Asks every source, and writes the answers.
    pub fn text(&self, format: Format) -> String {
        let mut registry = Registry::default();
        registry.register_collector(Box::new(self.clone()));
        let mut page = String::new();
        let written = match format {
            Format::Prometheus => prometheus_text::encode(&mut page, &registry),
            Format::OpenMetrics => text::encode(&mut page, &registry),
        };
        if written.is_err() {
            tracing::error!("some metrics could not be written");
        }
        page
    }
}

impl Collector for Page {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut sheet = Sheet::new(encoder, self.hides_names);
        self.sources.iter().for_each(|source| source.write(&mut sheet));
        sheet.written()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::{Family, Histogram, counter, families, gauge, histogram};
    use super::*;

    const READ: Family = counter("read_bytes", &["from"], "Bytes that were read.");
    const LEFT: Family = gauge("left", &[], "What is left.");
    const TOOK: Family = histogram("took_seconds", &[], "How long it took.");

    #[derive(Debug)]
    struct Example;

    impl Source for Example {
        fn write(&self, sheet: &mut Sheet<'_>) {
            sheet.family(&READ, |rows| rows.add(&["a \"b\" \\c\nd"], 7_u64));
            sheet.one(&LEFT, Duration::from_millis(1500));
            let took = Histogram::default();
            took.observe(Duration::from_secs(3));
            sheet.family(&TOOK, |rows| rows.histogram(&[], &took));
        }
    }

    #[test]
    fn both_formats_have_the_same_samples_with_escaped_labels() {
        let page = Page::new(vec![Arc::new(Example)]);
        let (plain, open) = (page.text(Format::Prometheus), page.text(Format::OpenMetrics));
        for text in [&plain, &open] {
            for line in [
                r#"read_bytes_total{from="a \"b\" \\c\nd"} 7"#,
                "left 1.5",
                r#"took_seconds_bucket{le="+Inf"} 1"#,
                "took_seconds_count 1",
            ] {
                assert!(text.lines().any(|found| found == line), "{line} in\n{text}");
            }
        }
        assert!(plain.contains("# TYPE read_bytes_total counter\n"), "{plain}");
        assert!(open.contains("# TYPE read_bytes counter\n") && open.ends_with("# EOF\n"), "{open}");
    }

    #[test]
    fn the_documentation_has_every_family() {
        let names: Vec<_> = families(&Example).iter().map(Family::full_name).collect();
        assert_eq!(names, ["read_bytes_total", "left", "took_seconds"]);
    }

    #[test]
    fn clients_get_the_format_that_they_ask_for() {
        let prometheus = "application/openmetrics-text;version=1.0.0;q=0.5,text/plain;version=0.0.4;q=0.2";
        assert_eq!(Format::accepted_by(prometheus), Format::OpenMetrics);
        assert_eq!(Format::accepted_by("*/*"), Format::Prometheus);
    }
}
