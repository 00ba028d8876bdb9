//! Writes families of metrics and their samples.

use std::fmt;
use std::time::Duration;

use plimsoll_proto::numbers::saturate;
use prometheus_client::encoding::{
    DescriptorEncoder, EncodeLabelSet, LabelSetEncoder, MetricEncoder, NoLabelSet,
};
use prometheus_client::metrics::MetricType;

use super::Histogram;

/// Labels whose values are names that permissions protect.
const NAMING_LABELS: [&str; 4] = ["topic", "group", "user", "client_id"];

/// Type of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A number that only grows while the process runs. Its samples end in `_total`.
    Counter,
    /// A number that goes up and down.
    Gauge,
    /// Durations, counted in buckets.
    Histogram,
}

/// A metric with its description.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Family {
    name: &'static str,
    /// Type of the metric.
    pub kind: Kind,
    /// Names of the labels that every sample has.
    pub labels: &'static [&'static str],
    /// Description in one sentence.
    pub help: &'static str,
}

/// A counter. `name` has no `_total` at its end.
pub const fn counter(name: &'static str, labels: &'static [&'static str], help: &'static str) -> Family {
    Family { name, kind: Kind::Counter, labels, help }
}

/// A gauge.
pub const fn gauge(name: &'static str, labels: &'static [&'static str], help: &'static str) -> Family {
    Family { name, kind: Kind::Gauge, labels, help }
}

/// A histogram of durations in seconds.
pub const fn histogram(name: &'static str, labels: &'static [&'static str], help: &'static str) -> Family {
    Family { name, kind: Kind::Histogram, labels, help }
}

impl Family {
    /// The name as it stands in queries.
    pub fn full_name(&self) -> String {
        match self.kind {
            Kind::Counter => format!("{}_total", self.name),
            Kind::Gauge | Kind::Histogram => self.name.to_owned(),
        }
    }

    fn metric_type(&self) -> MetricType {
        match self.kind {
            Kind::Counter => MetricType::Counter,
            Kind::Gauge => MetricType::Gauge,
            Kind::Histogram => MetricType::Histogram,
        }
    }
}

/// A value of a sample.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Value {
    /// A whole number.
    Whole(i64),
    /// Any number.
    Real(f64),
}

impl From<u64> for Value {
    /// No real figure is beyond the greatest `i64`, and the text formats need no more.
    fn from(value: u64) -> Self {
        Self::Whole(saturate::<i64>(value))
    }
}

impl From<u32> for Value {
    fn from(value: u32) -> Self {
        Self::Whole(value.into())
    }
}

impl From<i64> for Value {
    fn from(value: i64) -> Self {
        Self::Whole(value)
    }
}

impl From<usize> for Value {
    fn from(value: usize) -> Self {
        Self::Whole(saturate::<i64>(value))
    }
}

impl From<bool> for Value {
    fn from(value: bool) -> Self {
        Self::Whole(value.into())
    }
}

impl From<Duration> for Value {
    /// In seconds.
    fn from(value: Duration) -> Self {
        Self::Real(value.as_secs_f64())
    }
}

/// Takes the families of all sources, one after the other.
pub struct Sheet<'a> {
    /// `None` if only the families are wanted.
    text: Option<DescriptorEncoder<'a>>,
    families: Vec<Family>,
    hides_names: bool,
    written: fmt::Result,
}

impl<'a> Sheet<'a> {
    pub(super) fn new(text: DescriptorEncoder<'a>, hides_names: bool) -> Self {
        Self { text: Some(text), families: Vec::new(), hides_names, written: Ok(()) }
    }

    pub(super) fn without_text() -> Self {
        Self { text: None, families: Vec::new(), hides_names: false, written: Ok(()) }
    }

    pub(super) fn into_families(self) -> Vec<Family> {
        self.families
    }

    pub(super) fn written(&self) -> fmt::Result {
        self.written
    }

    /// True if the page must name no topic, group, user or client. The sheet leaves out the samples with such a label.
    /// A source must keep these names out of its other labels.
    pub fn hides_names(&self) -> bool {
        self.hides_names
    }

    /// Writes one family. `fill` adds its samples.
    pub fn family(&mut self, family: &Family, fill: impl FnOnce(&mut Rows<'_>)) {
        self.families.push(*family);
        let Some(text) = &mut self.text else { return };
        match text.encode_descriptor(family.name, family.help, None, family.metric_type()) {
            Ok(metric) => {
                let mut rows =
                    Rows { family: *family, metric, hides_names: self.hides_names, written: Ok(()) };
                fill(&mut rows);
                self.written = self.written.and(rows.written);
            }
            Err(error) => self.written = Err(error),
        }
    }

    /// Writes a family that has one sample and no labels.
    pub fn one(&mut self, family: &Family, value: impl Into<Value>) {
        self.family(family, |rows| rows.add(&[], value));
    }
}

/// Takes the samples of one family.
pub struct Rows<'a> {
    family: Family,
    metric: MetricEncoder<'a>,
    hides_names: bool,
    written: fmt::Result,
}

impl Rows<'_> {
    /// Adds a sample. `labels` has a value for each label of the family, in the same order.
    pub fn add(&mut self, labels: &[&str], value: impl Into<Value>) {
        let (kind, value) = (self.family.kind, value.into());
        self.sample(labels, |metric| match (kind, value) {
            (Kind::Counter, Value::Whole(value)) => {
                metric.encode_counter::<NoLabelSet, u64, u64>(&u64::try_from(value).unwrap_or(0), None)
            }
            (Kind::Counter, Value::Real(value)) => {
                metric.encode_counter::<NoLabelSet, f64, u64>(&value, None)
            }
            (Kind::Gauge | Kind::Histogram, Value::Whole(value)) => metric.encode_gauge(&value),
            (Kind::Gauge | Kind::Histogram, Value::Real(value)) => metric.encode_gauge(&value),
        });
    }

    /// Adds a histogram, with labels as for [`Rows::add`].
    pub fn histogram(&mut self, labels: &[&str], histogram: &Histogram) {
        let (sum, count, buckets) = histogram.read();
        self.sample(labels, |metric| metric.encode_histogram::<NoLabelSet>(sum, count, &buckets, None));
    }

    fn sample(&mut self, labels: &[&str], write: impl FnOnce(&mut MetricEncoder<'_>) -> fmt::Result) {
        debug_assert_eq!(labels.len(), self.family.labels.len(), "labels of {}", self.family.name);
        let is_name = |(label, value): (&&str, &&str)| NAMING_LABELS.contains(label) && !value.is_empty();
        if self.hides_names && self.family.labels.iter().zip(labels).any(is_name) {
            return;
        }
        let pairs = Pairs { names: self.family.labels, values: labels };
        let written = self.metric.encode_family(&pairs).and_then(|mut metric| write(&mut metric));
        self.written = self.written.and(written);
    }
}

struct Pairs<'a> {
    names: &'a [&'a str],
    values: &'a [&'a str],
}

impl EncodeLabelSet for Pairs<'_> {
    fn encode(&self, encoder: &mut LabelSetEncoder<'_>) -> fmt::Result {
        use prometheus_client::encoding::EncodeLabel as _;
        let mut pairs = self.names.iter().zip(self.values);
        pairs.try_for_each(|(name, value)| (*name, *value).encode(encoder.encode_label()))
    }
}
