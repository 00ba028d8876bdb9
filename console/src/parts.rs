//! Small parts that several pages have.

use maud::{Markup, html};
use plimsoll_host::config::ByteSize;

use crate::text::prose;

/// Rows of a table on one page.
pub(crate) const ROWS_MAX: usize = 100;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tone {
    Good,
    Plain,
    Warn,
    Bad,
}

impl Tone {
    pub(crate) fn class(self) -> &'static str {
        match self {
            Self::Good => "good",
            Self::Plain => "plain",
            Self::Warn => "warn",
            Self::Bad => "bad",
        }
    }
}

/// A state in words. The colour only repeats them.
pub(crate) fn tag(tone: Tone, words: &str) -> Markup {
    html! { span class={ "tag " (tone.class()) } { (words) } }
}

/// A size, with the exact number for programs.
pub(crate) fn size(bytes: u64) -> Markup {
    html! { data value=(bytes) { (ByteSize(bytes).to_string()) } }
}

pub(crate) fn rate(bytes_per_s: u64) -> String {
    format!("{}/s", ByteSize(bytes_per_s))
}

/// For a figure that is not known.
pub(crate) const UNKNOWN: &str = "\u{2013}";

/// A part of `whole` in thousandths, at most all of it.
pub(crate) fn per_mille(part: u64, whole: u64) -> u64 {
    let share = (u128::from(part.min(whole)) * 1000).checked_div(whole.into());
    share.and_then(|share| share.try_into().ok()).unwrap_or(0)
}

/// The same as a length in SVG. Styles in attributes are forbidden by our content security policy.
pub(crate) fn percent(part: u64, whole: u64) -> String {
    let share = per_mille(part, whole);
    format!("{}.{}%", share / 10, share % 10)
}

/// A thin bar beside a figure that says the same.
pub(crate) fn meter(part: u64, whole: u64) -> Markup {
    html! { svg.meter aria-hidden="true" { rect width=(percent(part, whole)) height="100%" {} } }
}

/// A figure with its name, for a `dl`.
pub(crate) fn figure(name: &str, value: impl maud::Render) -> Markup {
    html! { div { dt { (name) } dd { (value) } } }
}

pub(crate) fn table(id: &str, columns: &[&str], rows: Markup) -> Markup {
    html! {
        div.scroll id=(id) {
            table {
                thead { tr { @for column in columns { th scope="col" { (column) } } } }
                tbody { (rows) }
            }
        }
    }
}

/// A table of the first rows, or a sentence if there are none.
pub(crate) fn first_rows(
    id: &str,
    columns: &[&str],
    mut rows: impl Iterator<Item = Markup>,
    none: &str,
) -> Markup {
    let shown: Vec<Markup> = rows.by_ref().take(ROWS_MAX).collect();
    html! {
        @if shown.is_empty() { p.dim { (none) } } @else { (table(id, columns, html! { @for row in shown { (row) } })) }
        @if rows.next().is_some() { p.dim { "Only the first " (ROWS_MAX) " are shown." } }
    }
}

/// A text field with its label.
pub(crate) fn field(label: &str, name: &str, value: &str, hint: &str) -> Markup {
    html! {
        label { (label) input name=(name) value=(value) placeholder=(hint) autocomplete="off" spellcheck="false"; }
    }
}

/// A list to choose from: pairs of value and words.
pub(crate) fn choice(label: &str, name: &str, chosen: &str, options: &[(&str, &str)]) -> Markup {
    html! {
        label { (label) select name=(name) {
            @for (value, words) in options { option value=(value) selected[*value == chosen] { (words) } }
        } }
    }
}

/// A warning, unless it is empty.
pub(crate) fn warning(id: &str, text: &str) -> Markup {
    html! { @if !text.is_empty() { p.notice.warn id=(id) { (prose(text.trim_end())) } } }
}

/// The rows of one page, counted from 1, and the links to its neighbours.
pub(crate) fn paged<'a, T>(all: &'a [T], page: &str, link: impl Fn(&str) -> String) -> (&'a [T], Markup) {
    let pages = all.len().div_ceil(ROWS_MAX).max(1);
    let page = page.parse().unwrap_or(1).clamp(1, pages);
    let links = html! {
        @if pages > 1 {
            nav.row id="pages" aria-label="Pages" {
                @if page > 1 { a.button id="previous" href=(link(&(page - 1).to_string())) { "Previous" } }
                span.dim { "Page " (page) " of " (pages) }
                @if page < pages { a.button id="next" href=(link(&(page + 1).to_string())) { "Next" } }
            }
        }
    };
    (all.chunks(ROWS_MAX).nth(page - 1).unwrap_or_default(), links)
}

/// Numbers with commas between them.
pub(crate) fn listed(ids: impl IntoIterator<Item = u32>) -> String {
    ids.into_iter().map(|id| id.to_string()).collect::<Vec<_>>().join(", ")
}
