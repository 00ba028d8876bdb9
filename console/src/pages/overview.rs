//! The first page: is all well, and if not, which disk fills, why, and what to do.

use axum::extract::Query;
use axum::response::{IntoResponse as _, Redirect, Response};
use maud::{Markup, html};
use plimsoll_advice::health::{Verdict, verdict};
use plimsoll_advice::taken::taken;
use plimsoll_advice::volume::{Volume, why};
use plimsoll_client::SpuState;
use plimsoll_proto::access::Resource;

use super::past::Past;
use super::{Asked, disk, findings};
use crate::figures::{Figures, Trouble};
use crate::layout::{Page, Section};
use crate::links;
use crate::parts::{Tone, UNKNOWN, figure, rate, size};
use crate::session::Answer;
use crate::stock::Stock;
use crate::text::{count, line};
use crate::timeline::Subject;
use crate::visit::Visit;

/// Number of volumes that get a sentence about what fills them. Each costs a pass over all replicas.
const EXPLAINED_MAX: usize = 4;

pub(crate) async fn show(visit: Visit, Query(asked): Query<Asked>) -> Response {
    if !visit.sees_cluster() {
        return Redirect::to("/topics").into_response();
    }
    visit.show(page(&visit, &asked).await)
}

async fn page(visit: &Visit, asked: &Asked) -> Answer<Page> {
    let figures = visit.figures()?;
    let is_pressing = |volume: &Volume| disk::is_pressing(volume, visit.look.is_old(volume));
    let mut volumes: Vec<&Volume> = figures.volumes.iter().collect();
    volumes.sort_by_key(|volume| !is_pressing(volume));
    let pressing = volumes.iter().copied().filter(|volume| is_pressing(volume));
    let worst = pressing.min_by_key(|volume| {
        (disk::tone(volume, false) != Tone::Bad, volume.time_to_full_ms.unwrap_or(u64::MAX))
    });
    let stock = if worst.is_some() { Some(visit.session.stock().await) } else { None };
    let past = Past::ask(visit, Subject::Cluster, Resource::Cluster, &asked.period).await;
    let (tone, word) = match verdict(&figures.findings) {
        _ if matches!(visit.look.trouble, Some(Trouble::Silent(_))) => (Tone::Plain, "Unknown"),
        Verdict::Ok if worst.is_some() => (Tone::Warn, "Filling"),
        Verdict::Ok => (Tone::Good, "Healthy"),
        Verdict::Degraded => (Tone::Warn, "Degraded"),
        Verdict::Critical => (Tone::Bad, "Critical"),
    };
    let body = html! {
        section class={ "verdict " (tone.class()) } id="verdict" {
            div {
                h1 { (word) }
                p { (headline(figures, tone, worst)) }
            }
            (totals(figures))
        }
        div.columns.wide[figures.findings.is_empty()] id="columns" {
            section id="disks" {
                h2 { "Disks" }
                div.card {
                    @for (at, volume) in volumes.iter().enumerate() {
                        (row(visit, volume, stock.as_deref().filter(|_| at < EXPLAINED_MAX && is_pressing(volume))))
                    }
                    @if volumes.is_empty() { p.dim { "No storage node is registered." } } @else { (disk::legend()) }
                }
            }
            @if !figures.findings.is_empty() {
                section.pressing[tone != Tone::Good] id="findings" {
                    h2 { @if tone == Tone::Good { "Notes" } @else { "What is wrong" } }
                    (findings::list(figures.findings.iter(), &figures.volumes, visit.now_ms()))
                }
            }
        }
        (past.traffic("/", ""))
        @if !figures.events.is_empty() {
            section id="recent" {
                h2 { "Recent events" }
                (super::events::list(&figures.events, visit.now_ms()))
                p { a href="/events" { "All events" } }
            }
        }
    };
    Ok(Page::live(Section::Overview, word, body))
}

fn headline(figures: &Figures, tone: Tone, worst: Option<&Volume>) -> Markup {
    html! {
        @match (tone, worst, figures.findings.first()) {
            (Tone::Plain, _, _) => "This is the last state that the console saw.",
            (_, Some(volume), _) => {
                "The "
                a href=(links::volume(volume)) { "disk of node " (volume.spu) }
                " " (disk::outlook(volume, false).1) "."
            },
            (Tone::Warn | Tone::Bad, None, Some(finding)) => (findings::short(&finding.summary, &figures.volumes)),
            _ if figures.volumes.iter().any(|volume| !volume.forecast_known) => "Nothing is wrong. It is not known yet how long the disks last.",
            _ => "Nothing is wrong, and no disk is about to fill.",
        }
    }
}

fn totals(figures: &Figures) -> Markup {
    let nodes = &figures.status.spus;
    let online = nodes.iter().filter_map(|spu| spu.info.as_ref());
    let online = online.filter(|info| matches!(info.state(), SpuState::Online | SpuState::Draining)).count();
    let shown = |bytes: Option<u64>| bytes.map_or_else(|| UNKNOWN.to_owned(), rate);
    html! {
        dl.figures id="totals" {
            (figure("Bytes in", shown(figures.traffic.map(|(taken, _)| taken))))
            (figure("Bytes out", shown(figures.traffic.map(|(_, given)| given))))
            (figure("Nodes up", format!("{online} of {}", nodes.len())))
            (figure("Topics", count(figures.status.topics.into())))
        }
    }
}

fn row(visit: &Visit, volume: &Volume, stock: Option<&Stock>) -> Markup {
    let is_old = visit.look.is_old(volume);
    let tone = disk::tone(volume, is_old);
    html! {
        article class={ "disk " (tone.class()) } id={ "volume-" (volume.volume_id) } {
            div.spread {
                h3 { a href=(links::volume(volume)) { "Node " (volume.spu) } " " (disk::level(volume, is_old)) }
                strong.outlook { (disk::outlook(volume, is_old).0) }
            }
            (disk::bar(volume))
            div.spread.dim {
                span.path { (line(&disk::name(volume))) }
                @if volume.level.is_some() {
                    span {
                        (size(volume.free_bytes)) " free of " (size(volume.capacity_bytes))
                        @let (way, pace) = disk::pace(volume);
                        @if !is_old && tone != Tone::Good && volume.fill_bytes_per_s != 0 { ", " (way) " " (pace) }
                    }
                }
            }
            @if let Some(stock) = stock {
                p.spread {
                    (disk::cause(volume, &taken(&stock.sizes, std::slice::from_ref(volume), &stock.image)))
                    a.button.primary href=(links::volume(volume)) { "Make room" }
                }
            } @else if !why(volume).is_empty() {
                p.dim { (line(&why(volume))) }
            }
        }
    }
}
