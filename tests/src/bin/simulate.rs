//! `simulate --seeds N --seed S`: runs the seeds S to S+N-1; a single one prints its history.
//! `simulate --repin` finds new seeds for the situations that their pinned seeds no longer reach.

use std::process::ExitCode;

use plimsoll_proto::feature::FeatureLevel;
use plimsoll_proto::v1::FlushPolicy;
use plimsoll_tests::simulation::pins::{Pins, Search, situations};
use plimsoll_tests::simulation::{
    Feature, Features, Report, run, run_aloud, run_one_machine, run_with_panic,
};

const USAGE: &str = "usage: simulate --seeds N --seed S [--plain | FEATURE...] [--from-level L] [--panic]
       simulate --seeds N --seed S --one-machine
       simulate --repin [SITUATION...] [--seed S]
  --seeds N  how many seeds to run (default 1); with 1 the history of the run is printed
  --seed S   the first of them (default 1)
  --from-level L  the cluster begins at feature level L, and is finalised during the faults
  --one-machine  a cluster of one node with default settings, through power cuts, failed syncs and wrong clocks
  --panic    a server of each run panics: shows what is told of a run that fails
  --repin    runs the pinned seed of each situation, or of these. If it no longer reaches its situation, searches
             from S on for one that does, prints its line, and writes it to tests/suite/seeds.txt
Each seed draws its features. With these flags, the runs have only those that are named:
  --plain         none
  --compacted     a compacted topic
  --transactions  programs that copy the records exactly once
  --object-store  remote storage, in a store that is slow, fails and loses answers
  --recovery      spilling, a back-up, lost objects, and a new cluster from the store
  --disaster      a second cluster is lost and recovered beside the planned path, while a program copies its records
  --adoption      a second cluster loses its controller, alone or with disks or its bucket; new ones take over the rest
  --mirrors       mirrors to a second cluster and from it, and their promotion
  --queues        a share group with dead letters
  --kafka         Kafka clients: idempotent producers, both kinds of groups, transactions
  --aging         a quiet topic whose retention is lowered
  --kept          a protected and compressed topic that keeps unread records for a slow group
  --ledger        transactions in a compacted topic, in whose files bits flip
  --limited       a topic with a size limit
  --acks-leader   producers with acks=leader
  --blackout      all storage nodes lose their power at once
  --relocations   replicas move between the volumes of a node, which crashes meanwhile
  --disk-drain    a volume is drained while producers write, and is then taken out of its node
  --memory        a leading node runs out of memory, and gets it back
  --witness       a group loses records, a replica moves, or a topic stays at its limit; health must say what is so
  --aftermath     in the end some faults stay and the disks are overfilled; partitions with room must go on";

/// Most runs in the search for one situation.
const SEARCH_RUNS_MAX: usize = 60;

fn main() -> ExitCode {
    if std::env::var_os("RUST_LOG").is_some() {
        let filter = tracing_subscriber::EnvFilter::from_default_env();
        tracing_subscriber::fmt().with_env_filter(filter).without_time().with_writer(std::io::stderr).init();
    }
    if std::env::args().any(|argument| argument == "--help") {
        println!("{USAGE}");
        return ExitCode::SUCCESS;
    }
    match arguments(std::env::args().skip(1)) {
        Ok(Wanted { repin: Some(names), first, .. }) => repin(&names, first).unwrap_or_else(|problem| {
            eprintln!("simulate: {problem}");
            ExitCode::FAILURE
        }),
        Ok(wanted) if wanted.is_one_machine => simulate_one_machine(&wanted),
        Ok(wanted) => simulate(&wanted),
        Err(problem) => {
            eprintln!("simulate: {problem}\n{USAGE}");
            ExitCode::from(2)
        }
    }
}

struct Wanted {
    seeds: u64,
    first: u64,
    panic: bool,
    is_one_machine: bool,
    /// `None` if each seed draws its own.
    features: Option<Vec<Feature>>,
    from_level: Option<FeatureLevel>,
    /// Situations to pin again; all if the list is empty.
    repin: Option<Vec<&'static str>>,
}

fn arguments(mut given: impl Iterator<Item = String>) -> Result<Wanted, String> {
    let mut wanted = Wanted {
        seeds: 1,
        first: 1,
        panic: false,
        is_one_machine: false,
        features: None,
        from_level: None,
        repin: None,
    };
    while let Some(name) = given.next() {
        let feature = Feature::of_flag(&name);
        if feature.is_some() || name == "--plain" {
            wanted.features.get_or_insert_default().extend(feature);
            continue;
        }
        let target = match name.as_str() {
            "--seeds" => &mut wanted.seeds,
            "--seed" => &mut wanted.first,
            "--from-level" => {
                let level = given.next().and_then(|value| value.parse().ok()).map(FeatureLevel::from_wire);
                let level =
                    level.filter(|level| (FeatureLevel::RELEASED..=FeatureLevel::NEWEST).contains(level));
                wanted.from_level = Some(level.ok_or_else(|| {
                    format!(
                        "--from-level needs a level from {} to {}",
                        FeatureLevel::RELEASED,
                        FeatureLevel::NEWEST
                    )
                })?);
                continue;
            }
            "--panic" => {
                wanted.panic = true;
                continue;
            }
            "--one-machine" => {
                wanted.is_one_machine = true;
                continue;
            }
            "--repin" => {
                wanted.repin = Some(Vec::new());
                continue;
            }
            other => {
                let names = wanted.repin.as_mut().ok_or_else(|| format!("unknown argument {other:?}"))?;
                let known = situations().find(|known| *known == other);
                names.push(
                    known.ok_or_else(|| format!("{other:?} is no situation in tests/suite/seeds.txt"))?,
                );
                continue;
            }
        };
        let value = given.next().ok_or_else(|| format!("{name} needs a number"))?;
        *target = value.parse().map_err(|_| format!("{name} needs a number, not {value:?}"))?;
    }
    if wanted.seeds == 0 {
        return Err("--seeds must be at least 1".to_owned());
    }
    Ok(wanted)
}

fn simulate(wanted: &Wanted) -> ExitCode {
    let Wanted { seeds, first, panic, .. } = *wanted;
    let (mut failed, mut steps, mut faults, mut excused) = (0u64, 0u64, 0u64, 0u64);
    for seed in first..first.saturating_add(seeds) {
        let features = wanted.features.clone().map_or_else(|| Features::drawn(seed), Features::of);
        let features = wanted.from_level.into_iter().fold(features, Features::upgrading_from);
        let report = match (panic, seeds) {
            (true, _) => run_with_panic(seed),
            (false, 1) => run_aloud(seed, &features),
            (false, _) => run(seed, &features),
        };
        steps += report.steps;
        excused += u64::from(report.excused);
        faults += report.faults;
        println!("{}", summary(&report));
        if seeds == 1 {
            println!("situations: {:?}", report.situations);
        }
        if !report.violations.is_empty() {
            failed += 1;
            print_violations(&report);
        }
    }
    println!(
        "{excused} of {seeds} runs were whole later than in 10 s because volumes or nodes were held back"
    );
    println!("SIMULATION seeds={seeds} failed={failed} steps={steps} faults={faults}");
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn simulate_one_machine(wanted: &Wanted) -> ExitCode {
    let mut failed = 0;
    for seed in wanted.first..wanted.first.saturating_add(wanted.seeds) {
        let report = run_one_machine(seed, FlushPolicy::Unspecified);
        if wanted.seeds == 1 {
            println!("{}", report.lines.join("\n"));
        }
        match report.violation {
            None => println!("seed {seed}: ok, {} acknowledged", report.acked),
            Some(violation) => {
                failed += 1;
                println!("seed {seed}: FAILED, {violation}");
                println!("  replay with: scripts/simulate --seeds 1 --seed {seed} --one-machine");
            }
        }
    }
    println!("SIMULATION seeds={} failed={failed}", wanted.seeds);
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn print_violations(report: &Report) {
    report.violations.iter().take(5).for_each(|violation| println!("  {violation}"));
    println!("  {}", report.replay());
}

/// Fails if a situation stays without a seed, or if a run breaks a promise.
fn repin(names: &[&'static str], first: u64) -> Result<ExitCode, String> {
    let mut pins = Pins::load()?;
    let (mut failed, mut missing) = (0, 0);
    let mut search = Search::new(|seed| {
        let report = run(seed, &Features::default());
        eprintln!("seed {seed} reaches {:?}", report.situations);
        if !report.violations.is_empty() {
            failed += 1;
            println!("{}", summary(&report));
            print_violations(&report);
        }
        report
    });
    let wanted = situations().filter(|name| names.is_empty() || names.contains(name));
    let lost: Vec<_> =
        wanted.filter(|name| !pins.0.get(name).is_some_and(|seed| search.reaches(*seed, name))).collect();
    for name in lost {
        if let Some(seed) = search.find(name, first, SEARCH_RUNS_MAX) {
            println!("{name} {seed}");
            pins.0.insert(name, seed);
            pins.save()?;
        } else {
            println!("no seed found for {name}: try another --seed, or check whether it can still happen");
            missing += 1;
        }
    }
    Ok(if failed + missing == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn summary(report: &Report) -> String {
    format!(
        "seed {}: {}, {}, {} acknowledged, {} unknown, {} commits, refused {:?}, {} faults, relieved {}, called off {}, damaged {}, healed after {} ms{}, events {:016x}, disks {:016x}, network {:016x}",
        report.seed,
        if report.violations.is_empty() { "ok" } else { "FAILED" },
        report.features,
        report.acked,
        report.unknown,
        report.commits,
        report.refused,
        report.faults,
        report.relieved,
        report.called_off,
        report.damaged,
        report.healed_after.as_millis(),
        if report.excused { " (held back)" } else { "" },
        report.events_digest,
        report.disks_digest,
        report.network_digest,
    )
}
