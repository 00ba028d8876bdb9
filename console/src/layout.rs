//! The frame around every page.

use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use maud::{DOCTYPE, Markup, html};

use crate::text::line;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Section {
    None,
    Overview,
    Topics,
    Groups,
    Transactions,
    Cluster,
    Events,
    Users,
}

const SECTIONS: [(Section, &str, &str); 7] = [
    (Section::Overview, "/", "Overview"),
    (Section::Topics, "/topics", "Topics"),
    (Section::Groups, "/groups", "Groups"),
    (Section::Transactions, "/transactions", "Transactions"),
    (Section::Cluster, "/cluster", "Cluster"),
    (Section::Events, "/events", "Events"),
    (Section::Users, "/users", "Users"),
];

pub(crate) struct Page {
    pub(crate) status: StatusCode,
    pub(crate) section: Section,
    pub(crate) title: String,
    /// True if the script refreshes the page. It finds elements again by their ids, so give one to each part that may
    /// come, go or move.
    pub(crate) is_live: bool,
    pub(crate) body: Markup,
}

impl Page {
    pub(crate) fn still(section: Section, title: &str, body: Markup) -> Self {
        Self { status: StatusCode::OK, section, title: line(title), is_live: false, body }
    }

    pub(crate) fn live(section: Section, title: &str, body: Markup) -> Self {
        Self { is_live: true, ..Self::still(section, title, body) }
    }
}

#[derive(Default)]
pub(crate) struct Frame<'a> {
    pub(crate) user: Option<&'a str>,
    pub(crate) read_only: bool,
    /// True if the user may not describe the cluster.
    pub(crate) hides_cluster: bool,
    /// The reason why the figures may be old.
    pub(crate) old: Option<String>,
}

pub(crate) fn respond(frame: &Frame<'_>, page: Page) -> Response {
    let document = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (page.title) " \u{b7} Plimsoll" }
                link rel="icon" href="/icon.svg";
                link rel="stylesheet" href="/console.css";
                script src="/console.js" defer {}
            }
            body {
                a.skip href="#main" { "Skip to the content" }
                (header(frame, page.section))
                p.notice.bad id="lost" role="alert" hidden {
                    strong { "Old figures." } " The console does not answer."
                }
                main id="main" tabindex="-1" data-live[page.is_live] {
                    @if let Some(why) = &frame.old {
                        p.notice.warn id="old" role="alert" { strong { "Old figures." } " " (why) }
                    }
                    div id="page" { (page.body) }
                }
            }
        }
    };
    (page.status, document).into_response()
}

fn header(frame: &Frame<'_>, current: Section) -> Markup {
    let is_offered = |section| {
        !(frame.hides_cluster && matches!(section, Section::Overview | Section::Cluster | Section::Events))
    };
    html! {
        header {
            span.brand { img src="/icon.svg" alt="" width="24" height="24"; "Plimsoll" }
            nav aria-label="Sections" {
                @for (section, path, name) in SECTIONS.into_iter().filter(|(section, ..)| is_offered(*section)) {
                    a href=(path) aria-current=[(section == current).then_some("page")] { (name) }
                }
            }
            div.tools {
                @if frame.read_only { span.tag { "read-only" } }
                button.quiet id="pause" type="button" hidden { "Pause updates" }
                @if let Some(user) = frame.user {
                    form method="post" action="/logout" {
                        button.quiet { "Log out " (line(user)) }
                    }
                }
            }
        }
    }
}
