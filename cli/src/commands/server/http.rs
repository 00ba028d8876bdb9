//! The HTTP endpoint of a server process: metrics and health for machines.
//!
//! | path | answer |
//! |---|---|
//! | `/metrics` | all metrics, in the text format that the client asks for |
//! | `/livez` | 200 while the process runs |
//! | `/readyz` | 200 if clients can be served here and the next server may stop, else 503 with the reasons |

use std::sync::{Arc, Mutex, MutexGuard};

use plimsoll_controller::Controller;
use plimsoll_controller::metrics::{ControllerMetrics, not_ready};
use plimsoll_controller::raft_runtime::RaftHandle;
use plimsoll_host::metrics::{Format, Page, Process, Source};
use plimsoll_host::net::http::{self, Answer};
use plimsoll_host::{BindError, Host, Listener, Task};
use plimsoll_proto::locks::IgnorePoison as _;
use plimsoll_spu::runtime::{NodeHandle, NodeMetrics};

use super::KILLED_WAIT_MAX;
use super::keys::{Key, Kind, key};
use crate::exit::{Code, Failure};

/// Address of the endpoint if nobody chooses one.
pub(crate) const HTTP_LISTEN: &str = "127.0.0.1:7201";
/// Number of ports after the default one that are tried.
const NEXT_PORTS: u16 = 100;

pub(super) const MONITORING: Key = key(
    "monitoring",
    Kind::Switch,
    "",
    "Lets the metrics name topics, groups and users although permissions are enforced; everyone who reaches http_listen sees them",
);

/// The endpoint. It ends when it is dropped.
pub(super) struct Endpoint {
    running: Arc<Mutex<Running>>,
    url: Option<String>,
    _serving: Option<Task>,
}

/// The parts of the process that run at the moment.
struct Running {
    process: Arc<Process>,
    controller: Option<(RaftHandle, Arc<ControllerMetrics>)>,
    spu: Option<NodeHandle>,
    /// Parts that the process was started for.
    expected: &'static [Part],
    sources: Vec<Arc<dyn Source>>,
    /// True if the operator lets everyone who reaches the port see all names.
    is_monitored: bool,
}

/// A server inside a process.
#[derive(Clone, Copy)]
pub(super) enum Part {
    Controller,
    Spu,
}

impl Endpoint {
    /// Opens the endpoint at `listen`; without an address, there is none. It says "not ready" until all `expected` parts run.
    ///
    /// The default port may be taken, for example by another cluster on this machine. The endpoint then takes
    /// the next free one, because metrics are no reason to keep a server from starting.
    ///
    /// # Errors
    /// Another address can't be taken.
    pub(super) async fn open(
        host: &Host,
        expected: &'static [Part],
        listen: Option<&str>,
        is_monitored: bool,
    ) -> Result<Self, Failure> {
        let process = Arc::new(Process::new(&host.network));
        let sources: Vec<Arc<dyn Source>> = vec![process.clone()];
        let running = Running { process, controller: None, spu: None, expected, sources, is_monitored };
        let running = Arc::new(Mutex::new(running));
        let Some(listen) = listen else { return Ok(Self { running, url: None, _serving: None }) };
        let listener = bind(host, listen, listen == HTTP_LISTEN).await?;
        let url = Some(shown(host, &listener, listen));
        let seen = running.clone();
        let answers = move |path: &str, accept: &str| answer(&seen, path, accept);
        let serving = host.tasks.spawn("http", http::serve(listener, Arc::new(answers)));
        Ok(Self { running, url, _serving: Some(serving) })
    }

    /// With the real port.
    pub(super) fn url(&self) -> Option<&str> {
        self.url.as_deref()
    }

    /// True if `/readyz` answers with 200.
    pub(super) fn is_ready(&self) -> bool {
        lock(&self.running).reasons().is_empty()
    }

    /// The storage node of this process, while it runs.
    pub(super) fn node(&self) -> Option<NodeHandle> {
        lock(&self.running).spu.clone()
    }

    /// The controller of this process runs.
    pub(super) fn controller(&self, controller: &Controller) {
        self.change(|running| {
            running.controller = Some((controller.raft().clone(), Arc::new(controller.metrics())))
        });
    }

    /// The storage node of this process runs, or ends with `None`.
    pub(super) fn spu(&self, node: Option<&NodeHandle>) {
        self.change(|running| running.spu = node.cloned());
    }

    fn change(&self, change: impl FnOnce(&mut Running)) {
        let mut running = lock(&self.running);
        change(&mut running);
        let mut sources: Vec<Arc<dyn Source>> = Vec::new();
        sources.extend(running.spu.iter().map(|node| NodeMetrics::of(node) as Arc<dyn Source>));
        sources.extend(running.controller.iter().map(|(_, metrics)| metrics.clone() as Arc<dyn Source>));
        sources.push(running.process.clone());
        running.sources = sources;
    }
}

fn lock(running: &Mutex<Running>) -> MutexGuard<'_, Running> {
    running.lock().ignore_poison()
}

fn answer(running: &Mutex<Running>, path: &str, accept: &str) -> Answer {
    match path {
        "/metrics" => {
            // Making the text takes milliseconds, so do it without the lock.
            let page = lock(running).page();
            let format = Format::accepted_by(accept);
            Answer { status: 200, content_type: format.content_type(), text: page.text(format) }
        }
        "/livez" => Answer::plain(200, "live\n"),
        "/readyz" => match lock(running).reasons() {
            reasons if reasons.is_empty() => Answer::plain(200, "ready\n"),
            reasons => Answer::plain(503, format!("not ready\n{}\n", reasons.join("\n"))),
        },
        _ => Answer::plain(404, "this page does not exist; try /metrics, /livez or /readyz\n"),
    }
}

impl Running {
    /// The port has no login. So it names no topic or group while permissions are enforced, or may be.
    fn page(&self) -> Page {
        let of_controller =
            self.controller.as_ref().is_some_and(|(raft, _)| raft.view().state.access().is_on());
        let of_node = self.spu.as_ref().map(|node| node.gate().access());
        let is_protected =
            of_controller || of_node.is_some_and(|access| access.is_on() || access.is_pending());
        Page::new(self.sources.clone()).hiding_names(is_protected && !self.is_monitored)
    }

    /// Reasons for which the process is not ready.
    fn reasons(&self) -> Vec<String> {
        let of = |part: &Part| {
            let (name, reasons) = match part {
                Part::Controller => {
                    ("controller", self.controller.as_ref().map(|(raft, _)| not_ready(&raft.view())))
                }
                Part::Spu => ("storage node", self.spu.as_ref().map(NodeHandle::not_ready)),
            };
            let reasons = reasons.unwrap_or_else(|| vec!["it does not run yet".to_owned()]);
            reasons.into_iter().map(move |why| format!("{name}: {why}"))
        };
        self.expected.iter().flat_map(of).collect()
    }
}

async fn bind(host: &Host, listen: &str, is_default: bool) -> Result<Listener, Failure> {
    let ends = host.clock.now() + KILLED_WAIT_MAX;
    loop {
        match host.network.bind(listen).await {
            Ok(listener) => {
                tracing::info!("metrics and health are at {}", shown(host, &listener, listen));
                return Ok(listener);
            }
            Err(BindError::AddressInUse { .. }) if is_default => {
                let listener = bind_next(host, listen).await?;
                let url = shown(host, &listener, listen);
                tracing::warn!("{listen} is in use, so metrics and health are at {url}");
                return Ok(listener);
            }
            Err(BindError::AddressInUse { .. }) if host.clock.now() < ends => {
                host.clock.sleep(std::time::Duration::from_millis(20)).await;
            }
            Err(error) => {
                let why = format!("http_listen: {error}; stop it or give another --http-listen");
                return Err(Failure::new(Code::PortInUse, why));
            }
        }
    }
}

/// Takes the next free port after that of `listen`, or any free one if many are taken.
pub(super) async fn bind_next(host: &Host, listen: &str) -> Result<Listener, Failure> {
    let (name, port) = listen.rsplit_once(':').unwrap_or((listen, "0"));
    let port: u16 = port.parse().unwrap_or(0);
    for next in (1..=NEXT_PORTS).filter_map(|step| port.checked_add(step)) {
        if let Ok(listener) = host.network.bind(&format!("{name}:{next}")).await {
            return Ok(listener);
        }
    }
    Ok(host.network.bind(&format!("{name}:0")).await?)
}

pub(super) fn shown(host: &Host, listener: &Listener, listen: &str) -> String {
    let address = listener.local_addr().map_or_else(|_| listen.to_owned(), |address| address.to_string());
    let scheme = if host.network.tls().is_some() { "https" } else { "http" };
    format!("{scheme}://{address}")
}

#[cfg(test)]
mod tests;

#[cfg(test)]
mod page_tests;
