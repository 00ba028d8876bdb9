//! Consumer groups that are behind, and what they lose next.

use crate::lags::Lag;
use crate::output::{one_cell, table};
use crate::words;

/// Number of lags in the table. `-o wide` shows all.
const SHOWN: usize = 10;

/// The table that follows the table of topics. Empty if no group is behind.
pub(super) fn table_of(lags: &[Lag], wide: bool) -> String {
    if lags.is_empty() {
        return String::new();
    }
    let shown = if wide { lags.len() } else { SHOWN.min(lags.len()) };
    let row = |lag: &Lag| {
        let expires = match lag.expires_in_ms {
            None => "-".to_owned(),
            Some(0) => "now".to_owned(),
            Some(ms) => format!("in {}", words::span(ms)),
        };
        vec![
            one_cell(&lag.group).into(),
            lag.topic.clone(),
            words::span(lag.lag_ms),
            lag.unread().to_string(),
            expires,
            if lag.next_to_go { "unread records" } else { "read ones" }.to_owned(),
        ]
    };
    let rows: Vec<Vec<String>> = lags.iter().take(shown).map(row).collect();
    let header = ["group", "topic", "behind", "unread", "expires", "next deletion takes"];
    let more = lags.len() - shown;
    let more = if more > 0 { format!("and {more} more; -o wide shows all\n") } else { String::new() };
    format!("\n{}{more}", table(&header, &rows))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_is_shown_with_what_it_loses() {
        let lag = Lag {
            group: "billing".to_owned(),
            topic: "orders".to_owned(),
            lag_ms: 90_000,
            unread_records: 7,
            expires_in_ms: Some(30_000),
            next_to_go: true,
            is_partial: false,
        };
        let text = table_of(&vec![lag; 12], false);
        assert!(text.contains("billing  orders  1 min 30 s  7       in 30 s  unread records"), "{text}");
        assert!(text.ends_with("and 2 more; -o wide shows all\n"), "{text}");
        assert_eq!(table_of(&[], false), "");
    }
}
