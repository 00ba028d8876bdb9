//! The first page: the verdict of `cluster health` with its findings, and all disks.

use axum::extract::Query;
use axum::response::{IntoResponse as _, Redirect, Response};
use maud::{Markup, html};
use plimsoll_advice::health::{Verdict, incidents, verdict};
use plimsoll_advice::timeline::Subject;
use plimsoll_advice::volume::{Volume, why};
use plimsoll_client::SpuState;
use plimsoll_proto::access::Resource;

use super::past::Past;
use super::{Asked, cluster, disk, findings};
use crate::figures::{Figures, Trouble};
use crate::layout::{Page, Section};
use crate::links;
use crate::parts::{Tone, UNKNOWN, figure, rate, size};
use crate::session::Answer;
use crate::text::{capital, count, line};
use crate::visit::Visit;

pub(crate) async fn show(visit: Visit, Query(asked): Query<Asked>) -> Response {
    if !visit.sees_cluster() {
        return Redirect::to("/topics").into_response();
    }
    visit.show(page(&visit, &asked).await)
}

async fn page(visit: &Visit, asked: &Asked) -> Answer<Page> {
    let figures = visit.figures()?;
    let mut volumes: Vec<&Volume> = figures.volumes.iter().collect();
    volumes.sort_by_key(|volume| !disk::is_pressing(volume, visit.look.is_old(volume)));
    let past = Past::ask(visit, Subject::Cluster, Resource::Cluster, &asked.period).await;
    let firing = figures.firing().count();
    let (tone, word) = match (verdict(&figures.findings), firing) {
        _ if matches!(visit.look.trouble, Some(Trouble::Silent(_))) => (Tone::Plain, "Unknown".to_owned()),
        (Verdict::Ok, 0) => (Tone::Good, "Healthy".to_owned()),
        (Verdict::Ok, 1) => (Tone::Warn, "1 alert fires".to_owned()),
        (Verdict::Ok, _) => (Tone::Warn, format!("{firing} alerts fire")),
        (Verdict::Degraded, _) => (Tone::Warn, "Degraded".to_owned()),
        (Verdict::Critical, _) => (Tone::Bad, "Critical".to_owned()),
    };
    let body = html! {
        section class={ "verdict " (tone.class()) } id="verdict" {
            div {
                h1 { (word) }
                @match (tone, incidents(&figures.findings).first()) {
                    (Tone::Plain, _) => p { "This is the last state that the console saw." },
                    (_, Some(worst)) => p { (line(&worst.cause.title)) " " (line(&worst.cause.effect)) },
                    (Tone::Good, None) => p { "Nothing is wrong." },
                    (_, None) => {},
                }
            }
            (totals(figures))
        }
        div.columns.wide[figures.findings.is_empty()] id="columns" {
            section id="disks" {
                h2 { "Disks" }
                div.card {
                    @for volume in &volumes { (row(visit, volume)) }
                    @if volumes.is_empty() { p.dim { "No storage node is registered." } } @else { (disk::legend()) }
                }
            }
            @if !figures.findings.is_empty() {
                section.pressing[tone != Tone::Good] id="findings" {
                    h2 { @if tone == Tone::Good { "Notes" } @else { "What is wrong" } }
                    (findings::list(&figures.findings, visit.now_ms()))
                }
            }
        }
        @if firing > 0 {
            @let receivers = figures.alerts.as_ref().map_or(0, |listed| listed.receivers.len());
            section id="firing" { h2 { "Alerts that fire" } (cluster::alerts(figures.firing(), receivers, visit.now_ms())) }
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
    Ok(Page::live(Section::Overview, &word, body))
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

fn row(visit: &Visit, volume: &Volume) -> Markup {
    let is_old = visit.look.is_old(volume);
    let tone = disk::tone(volume, is_old);
    html! {
        article class={ "disk " (tone.class()) } id={ "volume-" (volume.volume_id) } {
            div.spread {
                h3 { a href=(links::volume(volume)) { "Node " (volume.spu) } " " (disk::level(volume, is_old)) }
                strong.outlook { (disk::outlook(volume, is_old)) }
            }
            (disk::bar(volume))
            div.spread.dim {
                span.path { (line(&volume.path)) }
                @if volume.level.is_some() {
                    span {
                        (size(volume.free_bytes)) " free of " (size(volume.capacity_bytes))
                        @let (way, pace) = disk::pace(volume);
                        @if !is_old && tone != Tone::Good && volume.fill_bytes_per_s != 0 { ", " (way) " " (pace) }
                    }
                }
            }
            @if !why(volume).is_empty() { p.dim { (capital(&line(&why(volume)))) "." } }
            @if disk::is_pressing(volume, is_old) { p { a.button.primary href=(links::volume(volume)) { "Make room" } } }
        }
    }
}
