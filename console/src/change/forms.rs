//! The form of each change.

use std::collections::BTreeMap;

use maud::{Markup, html};
use plimsoll_advice::settings;
use plimsoll_client::{MetadataImage, Operation, TopicConfig};
use plimsoll_proto::access::Resource;
use plimsoll_proto::settings::{Choice, Kind as SettingKind, TopicSetting};
use serde::Deserialize;

use crate::links;
use crate::pages::volume::chosen;
use crate::parts::{choice, field};
use crate::problem::Problem;
use crate::session::Answer;
use crate::text::{line, prose};
use crate::visit::Visit;

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Kind {
    Create,
    DeleteGroup,
    /// Any settings of a topic.
    Limit,
    Reclaim,
    Delete,
    Trim,
    Reset,
    Drain,
    BringBack,
    Pause,
    Resume,
}

impl Kind {
    /// Refuses the form to a user who could not make the change.
    pub(super) fn check_permission(self, visit: &Visit, fields: &Fields) -> Answer<()> {
        let (topic, group) = (Resource::Topic(&fields.topic), Resource::Group(&fields.group));
        match self {
            Self::Create if fields.topic.is_empty() && visit.may_create() => Ok(()),
            Self::Create => visit.check_may(Operation::Create, topic),
            Self::Limit => visit.check_may(Operation::Alter, topic),
            Self::Delete | Self::Trim => visit.check_may(Operation::Delete, topic),
            Self::Reset => visit.check_may(Operation::Group, group),
            Self::DeleteGroup => visit.check_may(Operation::Delete, group),
            Self::Reclaim | Self::Drain | Self::BringBack | Self::Pause | Self::Resume => {
                visit.check_may(Operation::Admin, Resource::Cluster)
            }
        }
    }

    /// The words on the button that makes the change.
    pub(super) fn verb(self) -> &'static str {
        match self {
            Self::Create => "Create the topic",
            Self::DeleteGroup => "Delete the group",
            Self::Limit => "Change the settings",
            Self::Reclaim | Self::Trim => "Delete these records",
            Self::Delete => "Delete the topic",
            Self::Reset => "Reset the group",
            Self::Drain => "Drain the node",
            Self::BringBack => "Bring the node back",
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
    pub(super) shift_by: String,
    pub(super) before: String,
    pub(super) partition: String,
    pub(super) partitions: String,
    pub(super) replicas: String,
    /// True if the user has confirmed a dry run with other fields than its own.
    pub(super) edited: bool,
    /// Settings of a topic, by the [names of their fields](SettingField).
    #[serde(flatten)]
    settings: BTreeMap<String, String>,
}

/// The field of one setting.
pub(super) struct SettingField<'a> {
    pub(super) setting: &'static TopicSetting,
    pub(super) flag: &'static str,
    name: String,
    /// The text that the user has typed or chosen.
    pub(super) text: &'a str,
}

impl SettingField<'_> {
    pub(super) fn label(&self) -> &'static str {
        self.setting.label.unwrap_or(self.flag)
    }
}

impl Fields {
    pub(super) fn settings(&self) -> impl Iterator<Item = SettingField<'_>> {
        settings::with_flags().map(|(flag, setting)| {
            let name = flag.replace('-', "_");
            let text = self.settings.get(&name).map_or("", String::as_str);
            SettingField { setting, flag, name, text }
        })
    }
}

pub(super) struct ChangeForm {
    pub(super) title: String,
    /// `None` if the change needs no input.
    pub(super) inputs: Option<Markup>,
    /// The page of the thing that is changed.
    pub(super) back: String,
}

pub(super) fn form(kind: Kind, fields: &Fields, image: &MetadataImage) -> Answer<ChangeForm> {
    let Fields { topic, spu, volume, .. } = fields;
    let config = || {
        image
            .topic_by_name(topic)
            .map(|topic| topic.shown_config().unwrap_or_default())
            .ok_or_else(Problem::no_topic)
    };
    let hidden = |name: &str, value: &str| html! { input type="hidden" name=(name) value=(value); };
    let (title, inputs, back) = match kind {
        Kind::Create => {
            let inputs = html! {
                (field("Name", "topic", topic, "such as orders"))
                (field("Partitions", "partitions", &fields.partitions, "default: 1"))
                (field("Replicas", "replicas", &fields.replicas, "default: one for each node, at most 3"))
                (setting_inputs(fields, None))
            };
            ("Create a topic".to_owned(), Some(inputs), "/topics".to_owned())
        }
        Kind::DeleteGroup => {
            (format!("Delete group {}", line(&fields.group)), None, links::group(&fields.group))
        }
        Kind::Limit => {
            let inputs = html! { (hidden("topic", topic)) (setting_inputs(fields, Some(&config()?))) };
            (format!("Change the settings of {topic}"), Some(inputs), links::topic(topic))
        }
        Kind::Delete => config().map(|_| (format!("Delete topic {topic}"), None, links::topic(topic)))?,
        Kind::Trim => {
            config()?;
            let inputs = html! {
                p.dim { "Write " code { "read" } " for the records that all groups have read, or " code { "all" } "." }
                (hidden("topic", topic))
                (field("Delete the records before", "before", &fields.before, "an age such as 7d, a time in UTC, or an offset"))
                (field("Only in this partition", "partition", &fields.partition, "all"))
            };
            (format!("Trim topic {topic}"), Some(inputs), links::topic(topic))
        }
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
                (field("Continue at", "to", &fields.to, "earliest, latest, an offset, an age, or a time in UTC"))
                (field("Or shift by", "shift_by", &fields.shift_by, "a number of records; negative to go back"))
                (field("Only in this topic", "topic", topic, "all that it has read"))
                (field("Only in this partition", "partition", &fields.partition, "all"))
            };
            (format!("Reset group {}", line(&fields.group)), Some(inputs), links::group(&fields.group))
        }
        Kind::Drain => (format!("Drain node {spu}"), None, "/cluster".to_owned()),
        Kind::BringBack => (format!("Bring back node {spu}"), None, "/cluster".to_owned()),
        Kind::Pause | Kind::Resume => (kind.verb().to_owned(), None, "/cluster".to_owned()),
    };
    Ok(ChangeForm { title, inputs, back })
}

/// The limits, and folded away, all other settings. A new topic has no `config`.
fn setting_inputs(fields: &Fields, config: Option<&TopicConfig>) -> Markup {
    let (limits, others): (Vec<_>, Vec<_>) = fields.settings().partition(|it| it.setting.label.is_some());
    html! {
        p.dim { "Fill in only what should differ: a size such as 10GiB, a time such as 7d, or forever for no limit. " "The age of a record counts from its append, whatever time it carries." }
        @for limit in &limits { (input(limit, config)) }
        details id="others" open[others.iter().any(|it| !it.text.is_empty())] {
            summary { "All other settings" }
            div.stack { @for other in &others { div { (input(other, config)) small.dim { (prose(other.setting.about)) } } } }
        }
    }
}

fn input(given: &SettingField<'_>, config: Option<&TopicConfig>) -> Markup {
    let SettingField { setting, name, text, .. } = given;
    let label = given.label();
    let unchanged = match config {
        Some(config) => format!("now {}", settings::readable(setting, settings::value(setting, config))),
        None => format!("default: the cluster's, or {}", settings::default(setting)),
    };
    let is_size = matches!(setting.kind, SettingKind::Size(_));
    let unchanged = if is_size { unchanged.replace("forever", "no limit") } else { unchanged };
    let option = |it: &Choice| (it.name, format!("{}: {}", it.name, it.about.to_lowercase()));
    let options = match setting.kind {
        SettingKind::Choice(choices) => choices.iter().map(option).collect(),
        SettingKind::Switch => vec![("true", "turn it on".to_owned())],
        _ => return field(label, name, text, &unchanged),
    };
    let options = options.iter().map(|(value, words)| (*value, words.as_str()));
    choice(label, name, text, &[("", unchanged.as_str())].into_iter().chain(options).collect::<Vec<_>>())
}
