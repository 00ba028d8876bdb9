//! One module for each page. `disk`, `chart` and `findings` have parts that several pages share.
//! `past` and `plot` show traffic and lag over time.

mod chart;
pub(crate) mod cluster;
mod disk;
pub(crate) mod events;
mod findings;
pub(crate) mod groups;
pub(crate) mod login;
pub(crate) mod overview;
mod past;
mod plot;
pub(crate) mod sign_on;
pub(crate) mod topics;
pub(crate) mod transactions;
pub(crate) mod users;
pub(crate) mod volume;

/// The query of a page that shows a list, or one thing by its name.
#[derive(Default, serde::Deserialize)]
#[serde(default)]
pub(crate) struct Asked {
    name: String,
    search: String,
    sort: String,
    page: String,
    period: String,
}
