//! The line of a result: `FIGURE name value=... bar=... ok|missed min=... max=... runs=...`.

/// The goal of a figure.
#[derive(Clone, Copy, Debug)]
pub enum Bar {
    /// The figure is printed for orientation.
    None,
    /// The largest good value.
    AtMost(f64),
    /// The smallest good value.
    AtLeast(f64),
}

/// As [`plimsoll_host::percentile`], but NaN without values.
pub fn percentile(values: &[f64], percent: usize) -> f64 {
    plimsoll_host::percentile(values, percent).unwrap_or(f64::NAN)
}

/// The 50th [`percentile`].
pub fn median(values: &[f64]) -> f64 {
    percentile(values, 50)
}

/// Returns our value divided by the other one, for each round that has both.
pub fn ratios(ours: &[f64], others: &[f64]) -> Vec<f64> {
    ours.iter().zip(others).map(|(ours, other)| ours / other).collect()
}

/// Prints the median of the runs and their spread. Prints nothing without runs, as for a server that was skipped.
pub fn figure(name: &str, values: &[f64], bar: Bar) {
    if !values.is_empty() {
        figure_with(name, values, bar, "");
    }
}

/// As [`figure`], with further words at the end of the line. A figure without runs counts as skipped.
pub fn figure_with(name: &str, values: &[f64], bar: Bar, detail: &str) {
    if values.is_empty() {
        return println!("SKIPPED figure-{name}: nothing was measured");
    }
    let [least, value, most] = [0, 50, 100].map(|percent| percentile(values, percent));
    let word = |met| if met { "ok" } else { "missed" };
    let verdict = match bar {
        Bar::None => "none ok".to_owned(),
        Bar::AtMost(bar) => format!("<={bar} {}", word(value <= bar)),
        Bar::AtLeast(bar) => format!(">={bar} {}", word(value >= bar)),
    };
    let runs = values.len();
    let line = format!(
        "FIGURE {name} value={value:.2} bar={verdict} min={least:.2} max={most:.2} runs={runs} {detail}"
    );
    println!("{}", line.trim_end());
}
