//! The sections of pages that show traffic and lag over time, and the writers of a topic.

use std::sync::Arc;

use maud::{Markup, html};
use plimsoll_advice::timeline::{Lack, Period, Subject, Timeline};
use plimsoll_advice::words::span;
use plimsoll_client::{Operation, SpuId};
use plimsoll_proto::access::Resource;

use super::plot::{Line, Unit, plot};
use crate::links;
use crate::parts::{first_rows, listed};
use crate::text::line;
use crate::visit::Visit;

/// The past of one subject, as one visitor may see it.
pub(super) struct Past {
    /// `None` without the permission.
    timeline: Option<Arc<Timeline>>,
    period: Period,
}

impl Past {
    /// `resource` is the subject in the terms of permissions. `period` is the word in the address of the page.
    pub(super) async fn ask(visit: &Visit, subject: Subject, resource: Resource<'_>, period: &str) -> Self {
        let period = Period::named(period);
        // Servers count and log each refusal, so the console does not ask in vain.
        let may_see = |resource| visit.scope.allows(Operation::Describe, resource);
        if !may_see(Resource::Cluster) || !may_see(resource) {
            return Self { timeline: None, period };
        }
        Self { timeline: Some(visit.session.timeline(subject, period).await), period }
    }

    /// `path` and `name` are those of the page.
    pub(super) fn traffic(&self, path: &str, name: &str) -> Markup {
        let lines = [Line { name: "In", figure: 0 }, Line { name: "Out", figure: 1 }];
        self.section("Traffic", path, name, |timeline| {
            plot("traffic", timeline, self.period, Unit::BytesPerSecond, &lines)
        })
    }

    pub(super) fn lag(&self, group: &str) -> Markup {
        let records = [Line { name: "Unread records", figure: 0 }];
        let time = [Line { name: "Behind by", figure: 1 }];
        self.section("Lag", "/group", group, |timeline| {
            html! {
                div.columns.even {
                    (plot("records-behind", timeline, self.period, Unit::Records, &records))
                    (plot("time-behind", timeline, self.period, Unit::Milliseconds, &time))
                }
            }
        })
    }

    pub(super) fn writers(&self) -> Markup {
        let Some(timeline) = &self.timeline else { return html! {} };
        let recent = timeline.writers.iter().filter(|(_, idle_ms)| **idle_ms <= self.period.ms());
        let rows = recent.map(|(client, idle_ms)| {
            html! { tr id={ "writer-" (links::encoded(client)) } { td.name { (line(client)) } td { (span(*idle_ms)) " ago" } } }
        });
        html! {
            section id="writing" {
                h2 { "Largest writers" }
                (first_rows("writers", &["Client", "Last write"], rows, "The nodes know of no recent writer."))
            }
        }
    }

    fn section(&self, title: &str, path: &str, name: &str, charts: impl Fn(&Timeline) -> Markup) -> Markup {
        let Some(timeline) = &self.timeline else {
            return html! { p.dim id="past" { (title) " over time needs the permission " code { "describe" } " on the cluster." } };
        };
        let periods = [(Period::Hour, "", "Last hour"), (Period::Day, "day", "Last day")];
        html! {
            section id="past" {
                div.spread {
                    h2 { (title) }
                    nav.periods aria-label="Period" {
                        @for (period, word, label) in periods {
                            a href={ (links::to(path, &[("name", name), ("period", word)])) "#past" }
                                aria-current=[(period == self.period).then_some("true")] { (label) }
                        }
                    }
                }
                div.card {
                    @if !timeline.steps.is_empty() { div id="charts" { (charts(timeline)) } }
                    p.dim id="extent" { (extent(timeline, self.period)) }
                    @if !timeline.lacks.is_empty() { p.notice.plain id="lacks" { (lacks(timeline)) } }
                }
            }
        }
    }
}

/// Names the length of a step, and explains the time before the first one.
fn extent(timeline: &Timeline, period: Period) -> String {
    if timeline.steps.is_empty() {
        let wait = if timeline.lacks.is_empty() { " The first ones come within 30 s." } else { "" };
        return format!("There are no figures.{wait}");
    }
    let step = match timeline.step_ms / 1000 {
        seconds @ ..60 => format!("{seconds} s"),
        seconds => format!("{} min", seconds / 60),
    };
    let begins = if timeline.known_ms() < period.ms() {
        " The shaded time is not known: nodes keep these figures in memory, from their start on."
    } else {
        ""
    };
    format!("Each step stands for {step}.{begins}")
}

fn lacks(timeline: &Timeline) -> String {
    let sentence = |(lack, nodes): (&Lack, &Vec<SpuId>)| {
        let plural = if nodes.len() == 1 { "" } else { "s" };
        let nodes = format!("node{plural} {}", listed(nodes.iter().map(|spu| spu.0)));
        match lack {
            Lack::NoAnswer => format!("There is no answer from {nodes}."),
            Lack::ShortPast => format!("The figures of {nodes} begin later than the others."),
            Lack::Dropped => {
                format!("There are too many topics or groups on {nodes}, so small ones may be left out.")
            }
        }
    };
    let mut sentences: Vec<String> = timeline.lacks.iter().map(sentence).collect();
    if timeline.steps.iter().any(|step| !step.is_complete) {
        sentences.push("Where the line is dotted or missing, the true figure may be higher.".to_owned());
    }
    sentences.join(" ")
}
