//! The form of each change.

use std::collections::BTreeMap;

use maud::{Markup, html};
use plimsoll_advice::settings;
use plimsoll_client::{MetadataImage, TopicConfig};
use plimsoll_proto::settings::{Choice, Kind as SettingKind, TopicSetting};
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
    pub(super) spu: u32,
    pub(super) volume: String,
    pub(super) target_free: String,
    pub(super) group: String,
    pub(super) to: String,
    /// Settings of a topic, by the [names of their fields](LimitField).
    #[serde(flatten)]
    settings: BTreeMap<String, String>,
}

/// A field of the form for limits.
pub(super) struct LimitField<'a> {
    pub(super) setting: &'static TopicSetting,
    pub(super) flag: &'static str,
    label: &'static str,
    name: String,
    /// The text that the user has typed or chosen.
    pub(super) text: &'a str,
}

impl Fields {
    /// The fields of the settings that have a label.
    pub(super) fn limits(&self) -> impl Iterator<Item = LimitField<'_>> {
        settings::with_flags().filter_map(|(flag, setting)| {
            let name = flag.replace('-', "_");
            let text = self.settings.get(&name).map_or("", String::as_str);
            Some(LimitField { setting, flag, label: setting.label?, name, text })
        })
    }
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
    html! {
        p.dim { "Fill in what should change: a size such as 10GiB, a time such as 7d, or forever." }
        @for limit in fields.limits() { (input(&limit, config)) }
    }
}

fn input(limit: &LimitField<'_>, config: &TopicConfig) -> Markup {
    let now = settings::readable(limit.setting, settings::value(limit.setting, config));
    let SettingKind::Choice(choices) = limit.setting.kind else {
        return field(limit.label, &limit.name, limit.text, &format!("now {now}"));
    };
    let option = |it: &Choice| (it.name, format!("{}: {}", it.name, it.about.to_lowercase()));
    let options: Vec<_> =
        [("", format!("as now: {now}"))].into_iter().chain(choices.iter().map(option)).collect();
    let options: Vec<_> = options.iter().map(|(value, words)| (*value, words.as_str())).collect();
    choice(limit.label, &limit.name, limit.text, &options)
}
