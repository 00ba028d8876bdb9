//! The web console: pages that show which disk fills, why, and what to do.
//!
//! ```text
//!   browser --> guard --> visit: its session --> page --> session: recent answers --> advice, SDK --> cluster
//! ```
//!
//! The console decides nothing. Health and plans come from `plimsoll_advice`, and the servers decide what a user may do. It
//! writes no file, and asks the cluster nothing while nobody looks.
//!
//! Start at [`Console`].

mod change;
mod expiry;
mod figures;
mod guard;
mod layout;
mod links;
mod once;
mod pages;
mod parts;
mod problem;
mod recent;
mod records;
mod session;
mod sessions;
mod sign_on;
mod stock;
mod text;
mod visit;

use std::sync::Arc;

use axum::extract::DefaultBodyLimit;
use axum::http::header::CONTENT_TYPE;
use axum::routing::{MethodRouter, get, post};
use axum::{Router, middleware};
use plimsoll_client::{ClientBuilder, Invalid};
use plimsoll_host::net::web;
use plimsoll_host::{Host, Listener};

use crate::pages::{cluster, groups, login, overview, topics, transactions, users, volume};
use crate::records::Searches;
use crate::sessions::Sessions;
pub use crate::sign_on::SignOn;

/// Settings of a console.
#[derive(Debug)]
pub struct Settings {
    /// The way to the cluster. With `needs_login` it must have no certificate and no password of its own.
    pub cluster: ClientBuilder,
    /// Flags with which a command reaches the same cluster, each after a space.
    pub cluster_flags: String,
    /// True if people log in as users of the cluster. Otherwise every visitor may do what `cluster` may.
    pub needs_login: bool,
    /// Lets people log in at an identity provider, too.
    pub sign_on: Option<Arc<SignOn>>,
    /// Refuses changes, and sends no records.
    pub read_only: bool,
    /// Names under which browsers may reach the console, besides `localhost` and IP addresses.
    pub hosts: Vec<String>,
    /// True if the listener has TLS.
    pub is_encrypted: bool,
    /// Shows records through a schema registry.
    pub decoder: Option<plimsoll_schema::Decoder>,
}

/// A console that is ready to serve.
pub struct Console {
    host: Host,
    settings: Settings,
    sessions: Sessions,
    searches: Searches,
}

impl Console {
    /// Connects to nothing yet.
    ///
    /// # Errors
    /// The system gives no random numbers.
    pub fn new(settings: Settings, host: &Host) -> Result<Self, Invalid> {
        let sessions = Sessions::new(settings.cluster.clone(), host)?;
        Ok(Self { host: host.clone(), settings, sessions, searches: Searches::default() })
    }

    /// Serves browsers until the future is dropped.
    pub async fn serve(self, listener: Listener) {
        let console = Arc::new(self);
        tokio::join!(web::serve(listener, router(console.clone())), console.sessions.expire());
    }
}

fn router(console: Arc<Console>) -> Router {
    Router::new()
        .route("/", get(overview::show))
        .route("/volume", get(volume::show))
        .route("/topics", get(topics::list))
        .route("/topic", get(topics::one))
        .route("/records", get(records::list::show))
        .route("/record", get(records::one::show))
        .route("/download", get(records::one::download))
        .route(
            "/send",
            get(records::send::form)
                .post(records::send::send)
                .layer(DefaultBodyLimit::max(records::send::FORM_BYTES_MAX)),
        )
        .route("/groups", get(groups::list))
        .route("/group", get(groups::one))
        .route("/cluster", get(cluster::show))
        .route("/transactions", get(transactions::show))
        .route("/events", get(pages::events::show))
        .route("/users", get(users::show))
        .route("/change/{kind}", get(change::preview).post(change::confirm))
        .route("/done", get(change::done))
        .route("/login", get(login::form).post(login::log_in))
        .route("/sso", get(pages::sign_on::begin))
        .route("/sso/done", get(pages::sign_on::finish))
        .route("/logout", post(login::log_out))
        .route("/console.css", asset("text/css; charset=utf-8", include_str!("../assets/console.css")))
        .route("/console.js", asset("text/javascript; charset=utf-8", include_str!("../assets/console.js")))
        .route("/icon.svg", asset("image/svg+xml", include_str!("../assets/icon.svg")))
        .fallback(async || problem::Problem::not_found("This page does not exist."))
        .layer(middleware::from_fn_with_state(console.clone(), guard::guard))
        // Behind the guard's layer, so that it answers for any `Host`. It tells nothing about the cluster.
        .route("/livez", get(async || "live\n"))
        .with_state(console)
}

fn asset(kind: &'static str, text: &'static str) -> MethodRouter<Arc<Console>> {
    get(move || async move { ([(CONTENT_TYPE, kind)], text) })
}
