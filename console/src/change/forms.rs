//! The form of each change.

use maud::{Markup, html};
use plimsoll_advice::words::pressure_name;
use plimsoll_client::{MetadataImage, TopicConfig};
use plimsoll_host::config::{ByteSize, Span};
use serde::Deserialize;

use crate::links;
use crate::pages::volume::chosen;
use crate::parts::{choice, field};
use crate::problem::Problem;
use crate::session::Answer;
use crate::text::line;

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Kind {
    Limit,
    Reclaim,
    Delete,
    Reset,
    Drain,
    Pause,
    Resume,
}

impl Kind {
    /// The words on the button that makes the change.
    pub(super) fn verb(self) -> &'static str {
        match self {
            Self::Limit => "Change the limits",
            Self::Reclaim => "Delete these records",
            Self::Delete => "Delete the topic",
            Self::Reset => "Reset the group",
            Self::Drain => "Drain the node",
            Self::Pause => "Pause the moves",
            Self::Resume => "Resume the moves",
        }
    }
}

/// The fields of all forms. Empty ones change nothing.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Fields {
    pub(super) topic: String,
    pub(super) retention: String,
    pub(super) retention_bytes: String,
    pub(super) retention_topic_bytes: String,
    pub(super) on_pressure: String,
    pub(super) spu: u32,
    pub(super) volume: String,
    pub(super) target_free: String,
    pub(super) group: String,
    pub(super) to: String,
}

pub(super) struct ChangeForm {
    pub(super) title: String,
    /// Empty if the change needs no input.
    pub(super) inputs: Markup,
    /// The page of the thing that is changed.
    pub(super) back: String,
}

pub(super) fn form(kind: Kind, fields: &Fields, image: &MetadataImage) -> Answer<ChangeForm> {
    let Fields { topic, spu, volume, .. } = fields;
    let config =
        || image.topic_by_name(topic).map(|it| it.config.unwrap_or_default()).ok_or_else(Problem::no_topic);
    let hidden = |name: &str, value: &str| html! { input type="hidden" name=(name) value=(value); };
    let (title, inputs, back) = match kind {
        Kind::Limit => {
            let inputs = html! { (hidden("topic", topic)) (limits(fields, &config()?)) };
            (format!("Change the limits of {topic}"), Some(inputs), links::topic(topic))
        }
        Kind::Delete => config().map(|_| (format!("Delete topic {topic}"), None, links::topic(topic)))?,
        Kind::Reclaim => {
            chosen(image, *spu, volume)?;
            let inputs = html! {
                p.dim { "Reclaim deletes expired records, and the oldest records of topics that allow trimming." }
                (hidden("spu", &spu.to_string())) (hidden("volume", volume))
                (field("Delete until this much is free", "target_free", &fields.target_free, "such as 10GiB"))
            };
            let back = links::to("/volume", &[("spu", &spu.to_string()), ("id", volume)]);
            (format!("Reclaim space on node {spu}"), Some(inputs), back)
        }
        Kind::Reset => {
            let inputs = html! {
                p.dim { "Stop the members of the group first." }
                (hidden("group", &fields.group))
                (field("Continue at", "to", &fields.to, "earliest, latest, an offset, or an age such as 1h"))
                (field("Only in this topic", "topic", topic, "all that it has read"))
            };
            (format!("Reset group {}", line(&fields.group)), Some(inputs), links::group(&fields.group))
        }
        Kind::Drain => (format!("Drain node {spu}"), None, "/cluster".to_owned()),
        Kind::Pause | Kind::Resume => (kind.verb().to_owned(), None, "/cluster".to_owned()),
    };
    let inputs = html! {
        @if let Some(inputs) = inputs { form.card.stack id="inputs" { (inputs) p { button { "Show the dry run" } } } }
    };
    Ok(ChangeForm { title, inputs, back })
}

fn limits(fields: &Fields, config: &TopicConfig) -> Markup {
    let now = |limit: u64, shown: String| format!("now {}", if limit == 0 { "forever" } else { &shown });
    let size = |bytes| now(bytes, ByteSize(bytes).to_string());
    let age =
        now(config.retention_ms, Span(std::time::Duration::from_millis(config.retention_ms)).to_string());
    let unchanged = format!("as now: {}", pressure_name(config.on_pressure()));
    let policies = [
        ("", unchanged.as_str()),
        ("refuse", "refuse: keep all records, and refuse new ones"),
        ("trim", "trim: delete the oldest that groups have read"),
        ("trim-past-groups", "trim-past-groups: delete the oldest, read or not"),
    ];
    html! {
        p.dim { "Fill in what should change: a size such as 10GiB, a time such as 7d, or forever." }
        (field("Size of the whole topic", "retention_topic_bytes", &fields.retention_topic_bytes, &size(config.retention_topic_bytes)))
        (field("Size of each partition", "retention_bytes", &fields.retention_bytes, &size(config.retention_bytes)))
        (field("Age of records", "retention", &fields.retention, &age))
        (choice("When a disk fills", "on_pressure", &fields.on_pressure, &policies))
    }
}
