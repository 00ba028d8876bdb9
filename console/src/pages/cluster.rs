//! The servers, and the work that is in progress: moves, mirrors and alerts.

use axum::response::Response;
use maud::{Markup, html};
use plimsoll_advice::duty::Left;
use plimsoll_advice::health::Code;
use plimsoll_advice::mirrors::{COLUMNS, MirrorStatus};
use plimsoll_advice::moves::MovePlan;
use plimsoll_advice::words::{self, hex, span};
use plimsoll_client::{
    AlertState, AlertStatus, ControllerStatus, ProcessFacts, SpuDuty, SpuId, SpuInfo, SpuState,
};
use plimsoll_host::config::ByteSize;

use crate::figures::Figures;
use crate::layout::{Page, Section};
use crate::links;
use crate::parts::{Tone, UNKNOWN, first_rows, table, tag};
use crate::session::Answer;
use crate::text::{capital, last_word, line};
use crate::visit::Visit;

const NEEDS_LEADER: &str = "Not known: only the leading controller has them.";

pub(crate) async fn show(visit: Visit) -> Response {
    visit.show(page(&visit).await)
}

async fn page(visit: &Visit) -> Answer<Page> {
    let figures = visit.figures()?;
    let plan = if figures.is_led() { Some(visit.session.moves().await) } else { None };
    let mirrored = if figures.is_led() && figures.status.mirror.is_some() {
        Some(visit.session.mirrors().await)
    } else {
        None
    };
    let body = html! {
        h1 { "Cluster" }
        p.dim.path { (hex(&figures.status.cluster_id)) " \u{b7} feature level " (figures.status.feature_level) }
        (bootstrap_servers(figures))
        section { h2 { "Storage nodes" } (nodes(visit, figures)) }
        section {
            h2 { "Controllers" }
            (table("controllers", &["Controller", "Address", "Version", "State"], html! {
                @for controller in &figures.status.controllers { (controller_row(controller, figures.is_led())) }
            }))
        }
        section {
            h2 { "Moves of replicas" }
            @match plan.as_deref() {
                Some(Ok(plan)) => (moves(visit, plan)),
                Some(Err(problem)) => (problem.notice()),
                None => p.dim { (NEEDS_LEADER) },
            }
        }
        @if let Some(mirrored) = &mirrored {
            section {
                h2 { "Mirrored topics" }
                @match &**mirrored { Ok(status) => (mirrors(status)), Err(problem) => (problem.notice()), }
            }
        }
        section {
            h2 { "Alerts" }
            @match &figures.alerts {
                Some(listed) => (alerts(listed.alerts.iter(), listed.receivers.len(), visit.now_ms())),
                None => p.dim { (NEEDS_LEADER) },
            }
        }
    };
    Ok(Page::live(Section::Cluster, "Cluster", body))
}

fn mirrors(status: &MirrorStatus) -> Markup {
    let rows = status.topics.iter().map(
        |it| html! { tr id={ "mirror-" (it.topic) } { @for cell in it.cells() { td.name[cell == it.problem] { (line(&cell)) } } } },
    );
    html! {
        (first_rows("mirrors", &COLUMNS, rows, "You may see none of them."))
        @if !status.shortfalls.is_empty() {
            h3 { "Differences from the source" }
            (table("shortfalls", &["Shortfall", "State", "Detail"], html! {
                @for shortfall in &status.shortfalls {
                    tr {
                        td.name { code { (line(&shortfall.id)) } }
                        td { @if shortfall.is_accepted { (tag(Tone::Plain, "accepted")) } @else { (tag(Tone::Warn, "open")) } }
                        td.name { (line(&shortfall.detail)) }
                    }
                }
            }))
        }
        @if status.unlisted_shortfalls > 0 {
            p.dim { (status.unlisted_shortfalls) " more differences are not listed. " code { "plimsoll mirror plan" } " lists all." }
        }
    }
}

fn nodes(visit: &Visit, figures: &Figures) -> Markup {
    let rows = html! {
        @for (spu, info) in figures.status.spus.iter().filter_map(|spu| Some((spu, spu.info.as_ref()?))) {
            @let volumes: Vec<_> = figures.volumes.iter().filter(|volume| volume.spu == info.spu_id).collect();
            @let tone = match info.state() {
                _ if !figures.is_led() => Tone::Plain,
                SpuState::Online => Tone::Good,
                SpuState::Offline => Tone::Bad,
                _ => Tone::Warn,
            };
            tr id={ "node-" (info.spu_id) } {
                td { (info.spu_id) }
                td {
                    (tag(tone, words::spu_state(info.state())))
                    @if info.duty() != SpuDuty::Serving && info.state() != SpuState::Draining { " " (tag(Tone::Plain, &format!("duty: {}", words::duty(info.duty())))) }
                }
                td { (line(&info.address)) }
                td { (kafka_addresses(info)) }
                td { (version(spu.process.as_ref())) }
                td { @if info.rack.is_empty() { (UNKNOWN) } @else { (line(&info.rack)) } }
                // The last report of a dead node still counts its leaders.
                @let leaders = volumes.iter().filter(|_| info.state() != SpuState::Offline).map(|it| it.leaders);
                td { (leaders.sum::<u32>()) " of " (volumes.iter().map(|it| it.replicas).sum::<u32>()) }
                td.path.name { @for volume in volumes { div { a href=(links::volume(volume)) { (line(&volume.path)) } } } }
                td.end { @if visit.may_administer() { (changes(info)) } }
            }
        }
    };
    let image = visit.session.client.metadata();
    let is_drained =
        |spu: &SpuId| image.spus[spu].duty() == SpuDuty::Draining && Left::of(&image, *spu).all == 0;
    html! {
        (table("nodes", &["Node (spu)", "State", "Address", "Kafka", "Version", "Rack", "Leads", "Disks", ""], rows))
        @for spu in image.spus.keys().copied().filter(is_drained) {
            p id={ "drained-" (spu.0) } {
                "Node " (spu.0) " is drained: it has no replica. To remove it, stop it and run "
                code { "plimsoll spu remove " (spu.0) (visit.console.settings.cluster_flags) } "."
            }
        }
    }
}

/// The links to the other duties of a node.
fn changes(info: &SpuInfo) -> Markup {
    let spu = info.spu_id;
    html! {
        @if info.duty() != SpuDuty::Draining { a href=(links::drain(spu)) aria-label={ "Drain node " (spu) } { "Drain" } }
        @if info.duty() != SpuDuty::Serving { a href=(links::bring_back(spu)) aria-label={ "Bring back node " (spu) } { "Bring back" } }
    }
}

/// The setting with which Kafka clients find the cluster.
fn bootstrap_servers(figures: &Figures) -> Markup {
    let nodes = figures.status.spus.iter().filter_map(|spu| spu.info.as_ref());
    let listening = nodes.filter(|info| !info.kafka_address.is_empty());
    let addresses: Vec<String> = listening.map(|info| line(&info.kafka_address)).collect();
    html! {
        section id="kafka" {
            h2 { "Address for Kafka clients" }
            @if addresses.is_empty() {
                p.dim { "No node listens for Kafka clients." }
            } @else {
                pre.command { "bootstrap.servers=" (addresses.join(",")) }
            }
        }
    }
}

fn kafka_addresses(info: &SpuInfo) -> Markup {
    html! {
        @if info.kafka_address.is_empty() { (UNKNOWN) } @else { (line(&info.kafka_address)) }
        @for (listener, address) in &info.kafka_listeners { div { (line(address)) " " span.dim { (line(listener)) } } }
    }
}

/// A server that is down does not tell its version.
fn version(process: Option<&ProcessFacts>) -> String {
    let told = process.filter(|process| !process.version.is_empty());
    told.map_or_else(|| UNKNOWN.to_owned(), |process| line(&process.version))
}

fn controller_row(controller: &ControllerStatus, is_led: bool) -> Markup {
    let (tone, state) = match (controller.leader, controller.reachable) {
        _ if !controller.failure.is_empty() => (Tone::Bad, "failed"),
        // Each controller that answers tells the facts of its process.
        _ if !is_led && controller.process.is_some() => (Tone::Warn, "runs, without a leader"),
        _ if !is_led => (Tone::Bad, "does not answer"),
        (true, _) => (Tone::Good, "leads"),
        (false, true) => (Tone::Good, "follows"),
        (false, false) => (Tone::Bad, "unreachable"),
    };
    html! {
        tr id={ "controller-" (controller.controller_id) } {
            td { (controller.controller_id) }
            td { (line(&controller.address)) }
            td { (version(controller.process.as_ref())) }
            td.name { (tag(tone, state)) @if controller.disk_full { " " (tag(Tone::Warn, "disk full")) } " " (line(&controller.failure)) }
        }
    }
}

fn moves(visit: &Visit, plan: &MovePlan) -> Markup {
    let places = |places: &[String]| html! { @for place in places { div { (line(place)) } } };
    let rows = plan.rows().enumerate().map(|(number, it)| {
        html! {
            tr id={ "move-" (number) } {
                td.name { a href=(links::topic(&it.topic)) { (it.topic) "/" (it.partition) } }
                td.path { (places(&it.from)) }
                td.path { (places(&it.to)) }
                td { (ByteSize(it.bytes)) }
                td.name { (line(&it.progress())) }
                td.name { (line(&it.reason)) }
            }
        }
    });
    let (link, verb) = if plan.paused { ("/change/resume", "Resume") } else { ("/change/pause", "Pause") };
    html! {
        p id="moves-summary" {
            (capital(&plan.headline())) ". "
            @if visit.may_administer() { a href=(link) { (verb) " automatic moves" } }
        }
        @for shortfall in &plan.shortfalls { p.notice.warn { (capital(shortfall)) "." } }
        @if plan.rows().next().is_some() { (first_rows("moves", &["Partition", "From", "To", "Size", "Progress", "Why"], rows, "")) }
    }
}

pub(super) fn alerts<'a>(
    alerts: impl Iterator<Item = &'a AlertStatus>,
    receivers: usize,
    now_ms: u64,
) -> Markup {
    let rows = alerts.filter_map(|status| {
        let alert = status.alert.as_ref()?;
        let (tone, state) = match status.state() {
            // It shows receivers that notifications arrive.
            AlertState::Firing if alert.code == Code::Watchdog.name() => {
                (Tone::Plain, "always fires".to_owned())
            }
            AlertState::Firing => (Tone::Bad, "firing".to_owned()),
            state => (Tone::Plain, last_word(state.as_str_name())),
        };
        Some(html! {
            tr id={ "alert-" (links::encoded(&alert.id)) } {
                td { (tag(tone, &state)) }
                td { (line(&alert.code)) }
                td.name { (line(&alert.subject)) }
                td { (span(now_ms.saturating_sub(alert.since_ms))) " ago" }
                td { (status.sent.len()) " of " (receivers) }
            }
        })
    });
    html! {
        (first_rows("alerts", &["State", "Code", "Subject", "Began", "Receivers notified"], rows, "There is no alert."))
        @if receivers == 0 {
            p.dim id="nobody" { "Nobody is notified: the controllers have neither " code { "alertmanager" } " nor " code { "webhook" } " set." }
        }
    }
}
