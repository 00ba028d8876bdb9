//! One volume: its last hour, the topics that fill it, and what can make room.

use std::cmp::Reverse;
use std::sync::Arc;

use axum::extract::Query;
use axum::response::Response;
use maud::{Markup, html};
use plimsoll_advice::health::Subject;
use plimsoll_advice::reclaim::Chosen;
use plimsoll_advice::remedies::{self, Measure, Remedy};
use plimsoll_advice::savings::{self, Saving};
use plimsoll_advice::taken::{Taken, taken};
use plimsoll_advice::volume::{Volume, why};
use plimsoll_advice::words::{hex, span};
use plimsoll_client::{Client, FreeSpace, MetadataImage, NodeError, Operation, SpuId};
use plimsoll_host::Host;
use plimsoll_proto::access::Resource;
use plimsoll_proto::group::is_internal;
use serde::Deserialize;

use super::{chart, disk, findings};
use crate::expiry::{LAG_COLUMNS, RoomLimit, lag_cells};
use crate::figures::Figures;
use crate::layout::{Page, Section};
use crate::links;
use crate::parts::{Tone, UNKNOWN, figure, meter, rate, size, table, tag, warning};
use crate::problem::Problem;
use crate::session::{Answer, in_time};
use crate::stock::Stock;
use crate::text::{capital, line};
use crate::visit::Visit;

/// Rows of each table.
const SHOWN: usize = 10;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct VolumeQuery {
    spu: u32,
    id: String,
}

/// The answers of the node about one of its volumes.
pub(crate) struct Detail {
    history: Answer<Vec<FreeSpace>>,
    remedies: Answer<Vec<Remedy>>,
    savings: Vec<Saving>,
}

impl Detail {
    async fn ask(client: Client, host: Host, volume: Chosen) -> Self {
        let (node, id) = (client.node(volume.spu), &volume.volume_id);
        let history = in_time(host.clone(), node.free_space(id.clone()));
        let savings = in_time(host.clone(), async {
            let plan = node.plan_reclaim(id.clone(), 0).await?;
            Ok::<_, NodeError>(savings::find(&client, &volume, &plan.holds).await)
        });
        let remedies = in_time(host, remedies::find(&client, &volume));
        let (history, savings, remedies) = tokio::join!(history, savings, remedies);
        Self { history, remedies, savings: savings.unwrap_or_default() }
    }
}

/// Finds a volume in the metadata by its node and its id.
pub(crate) fn chosen(image: &MetadataImage, spu: u32, id: &str) -> Answer<Chosen> {
    let mut volumes = image.spus.get(&SpuId(spu)).into_iter().flat_map(|info| &info.volumes);
    let found = volumes.find(|volume| hex(&volume.volume_id) == id).ok_or_else(unknown)?;
    Ok(Chosen { spu: SpuId(spu), volume_id: found.volume_id.clone(), path: found.path.clone() })
}

fn unknown() -> Problem {
    Problem::not_found("This volume does not exist.")
}

pub(crate) async fn show(visit: Visit, Query(asked): Query<VolumeQuery>) -> Response {
    visit.show(page(&visit, &asked).await)
}

async fn detail(visit: &Visit, asked: &VolumeQuery) -> Answer<Arc<Detail>> {
    let session = &visit.session;
    let volume = chosen(&session.client.metadata(), asked.spu, &asked.id)?;
    let ask = Box::pin(Detail::ask(session.client.clone(), session.host.clone(), volume));
    Ok(session.volumes.get(&asked.id, |_| ask).await)
}

async fn page(visit: &Visit, asked: &VolumeQuery) -> Answer<Page> {
    let figures = visit.figures()?;
    let volume = figures
        .volumes
        .iter()
        .find(|it| it.spu == asked.spu && it.volume_id == asked.id)
        .ok_or_else(unknown)?;
    let (detail, stock) = tokio::join!(detail(visit, asked), visit.session.stock());
    let detail = detail?;
    let is_old = visit.look.is_old(volume);
    let topics = taken(&stock.sizes, std::slice::from_ref(volume), &stock.image);
    let places = [Subject::Volume(volume.spu, volume.path.clone()), Subject::Node(volume.spu)];
    let title = format!("Disk of node {}", volume.spu);
    let body = html! {
        div id="title" { h1 { (title) " " (disk::level(volume, is_old)) } p.dim.path { (line(&volume.path)) } }
        (findings::about(visit, &places))
        (state(figures, volume, is_old))
        div.columns id="columns" {
            section id="history" {
                h2 { "Free space in the last hour" }
                @match &detail.history {
                    Ok(samples) => div.card { (chart::chart(volume, samples)) },
                    Err(problem) => (problem.notice()),
                }
            }
            section id="reclaim" { h2 { "Make room" } (room(visit, volume, &detail)) }
        }
        (warning("missing", &stock.sizes.missing(|spu| spu.0 == volume.spu)))
        (fillers(visit, &stock, &topics))
        (readers(figures, &topics, &visit.session.client.metadata()))
    };
    Ok(Page::live(Section::Overview, &title, body))
}

fn state(figures: &Figures, volume: &Volume, is_old: bool) -> Markup {
    let coming = if is_old || volume.level == Some("read-only") { &[][..] } else { figures.coming(volume) };
    let known = |bytes: Option<u64>| {
        html! {
            @match bytes.filter(|_| volume.level.is_some()) { Some(bytes) => (size(bytes)), None => (UNKNOWN), }
        }
    };
    html! {
        section class={ "card disk " (disk::tone(volume, is_old).class()) } id="state" {
            p { strong.outlook { (disk::outlook(volume, is_old)) } }
            (disk::bar(volume))
            (disk::legend())
            dl.figures id="sizes" {
                (figure("Free", known(Some(volume.free_bytes))))
                (figure("Used by Plimsoll", known(Some(volume.used_bytes))))
                (figure("Other files", known(volume.others_bytes)))
                (figure("Capacity", known(Some(volume.capacity_bytes))))
                (figure("Read-only below", known(Some(volume.marks.read_only_enter_bytes))))
                @let (way, pace) = disk::pace(volume);
                @if !is_old { (figure(&capital(way), pace)) }
            }
            @if !coming.is_empty() {
                p id="coming" {
                    "If the load goes on like this, the cluster "
                    @for (at, step) in coming.iter().enumerate() {
                        @if at > 0 { ", " }
                        (step.verb) " "
                        strong { @if step.in_ms == 0 { "now" } @else { "in " (span(step.in_ms)) } }
                    }
                    "."
                }
            }
            @if let Some(ms) = volume.forecast_observed_ms.filter(|ms| *ms > 0 && !is_old) {
                p.dim id="observed" { "The forecast rests on the last " (span(ms)) "." }
            }
            @if !why(volume).is_empty() { p.dim id="why" { (capital(&line(&why(volume)))) "." } }
        }
    }
}

/// The link to the dry run of a remedy, if the user may take it.
fn remedy_link(visit: &Visit, volume: &Volume, measure: &Measure) -> Option<String> {
    match measure {
        Measure::Reclaim { target_free } => visit.may_administer().then(|| {
            let spu = volume.spu.to_string();
            links::to(
                "/change/reclaim",
                &[("spu", &spu), ("volume", &volume.volume_id), ("target_free", target_free)],
            )
        }),
        Measure::Drain => visit.may_administer().then(|| links::drain(volume.spu)),
        Measure::Alter { topic, flag, value } => visit
            .may(Operation::Alter, Resource::Topic(topic))
            .then(|| links::to("/change/limit", &[("topic", topic), (&flag.replace('-', "_"), value)])),
        Measure::Delete { topic } => {
            visit.may(Operation::Delete, Resource::Topic(topic)).then(|| links::delete(topic))
        }
    }
}

fn room(visit: &Visit, volume: &Volume, detail: &Detail) -> Markup {
    html! {
        div.card {
            @match &detail.remedies {
                Ok(remedies) if remedies.is_empty() => p id="remedies" {
                    strong { "No single change in Plimsoll frees much here." }
                    " For more room, remove other files, grow the disk, or add a node."
                },
                Ok(remedies) => (table("remedies", &["Change", "Frees about"], html! {
                    @if let Some(bytes) = volume.others_bytes.filter(|bytes| *bytes > 0) {
                        tr { td.name { "Remove other programs' files" } td { "up to " (size(bytes)) } }
                    }
                    @for remedy in remedies {
                        tr {
                            td.name {
                                @match remedy_link(visit, volume, &remedy.measure) {
                                    Some(link) => a href=(link) { (capital(&remedy.what)) "\u{2026}" },
                                    None => (capital(&remedy.what)),
                                }
                            }
                            td { (size(remedy.frees_bytes)) }
                        }
                    }
                })),
                Err(problem) => (problem.notice()),
            }
            @for saving in &detail.savings {
                p id={ "saving-" (saving.topic) } {
                    (capital(&saving.in_words())) ". "
                    @if visit.may(Operation::Alter, Resource::Topic(&saving.topic)) {
                        a href=(links::to("/change/limit", &[("topic", &saving.topic), ("compression", "gzip")])) { "Compress\u{2026}" }
                    }
                }
            }
        }
    }
}

fn fillers(visit: &Visit, stock: &Stock, topics: &[Taken]) -> Markup {
    let mut growing: Vec<&Taken> = topics.iter().filter(|topic| topic.fill_bytes_per_s > 0).collect();
    growing.sort_by_key(|topic| Reverse(topic.fill_bytes_per_s));
    let stored: u64 = topics.iter().map(|topic| topic.disk_bytes).sum();
    let written: u64 = topics.iter().map(|topic| topic.fill_bytes_per_s).sum();
    let row = |list: &str, taken: &Taken, amount: Markup| {
        let topic = taken.topic.as_str();
        html! {
            tr id={ (list) "-" (links::encoded(topic)) } {
                td.name {
                    @if taken.is_listed { a href=(links::topic(topic)) { (topic) } } @else { (topic) }
                    @if taken.refused { " " (tag(Tone::Bad, "refused")) }
                }
                td { (amount) }
                td.end {
                    @if !is_internal(topic) && stock.topic(topic).is_some_and(|it| !it.config.is_protected) {
                        @if visit.may(Operation::Alter, Resource::Topic(topic)) { a href=(links::limit(topic)) aria-label={ "Limit " (topic) } { "Limit" } " " }
                        @if visit.may(Operation::Delete, Resource::Topic(topic)) { a href=(links::delete(topic)) aria-label={ "Delete " (topic) } { "Delete" } }
                    }
                }
            }
        }
    };
    html! {
        div.columns.even id="fillers" {
            section {
                h2 { "Largest topics" }
                (table("by-size", &["Topic", "On this disk", ""], html! {
                    @for it in topics.iter().take(SHOWN) {
                        (row("size", it, html! { (meter(it.disk_bytes, stored)) (size(it.disk_bytes)) }))
                    }
                }))
            }
            section {
                h2 { "Fastest growing" }
                (table("by-growth", &["Topic", "Writes, last minutes", ""], html! {
                    @for it in growing.iter().take(SHOWN) {
                        (row("growth", it, html! { (meter(it.fill_bytes_per_s, written)) (rate(it.fill_bytes_per_s)) }))
                    }
                    @if growing.is_empty() { tr { td.dim colspan="3" { "No topic writes here." } } }
                }))
            }
        }
    }
}

/// Groups that lose records, or hold back a trim, when room is made here.
fn readers(figures: &Figures, topics: &[Taken], image: &MetadataImage) -> Markup {
    let is_here = |name: &str| topics.iter().any(|topic| topic.topic == name);
    let lags: Vec<_> = figures.lags.each.iter().filter(|lag| is_here(&lag.topic)).take(SHOWN).collect();
    html! {
        @if !lags.is_empty() {
            section id="readers" {
                h2 { "Groups that have not read everything" }
                (table("lags", &[&["Group", "Topic"][..], &LAG_COLUMNS].concat(), html! {
                    @for lag in lags {
                        tr id={ "lag-" (links::encoded(&lag.group)) ":" (lag.topic) } {
                            td.name { a href=(links::group(&lag.group)) { (line(&lag.group)) } }
                            td.name { (lag.topic) }
                            (lag_cells(lag, RoomLimit::of(image, &lag.topic)))
                        }
                    }
                }))
            }
        }
    }
}
