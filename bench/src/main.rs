//! `figures NAME...` runs benchmarks.

#![allow(clippy::cast_precision_loss, clippy::cast_possible_truncation, reason = "figures for people")]

mod cluster;

use plimsoll_bench::volume;

fn main() -> cluster::Result<()> {
    // Cargo adds flags of its own, such as `--bench`.
    let wanted: Vec<String> = std::env::args().skip(1).filter(|word| !word.starts_with('-')).collect();
    for name in &wanted {
        match volume::BENCHMARKS.iter().find(|(known, _)| known == name) {
            Some((_, run)) => run(&mut volume::criterion()),
            None => cluster::run(name)?,
        }
    }
    Ok(())
}
