//! `plimsoll disk scrub`: starts scrubs, in which nodes read volumes to find damage, and shows their
//! progress.

use std::io::{self, IsTerminal as _};
use std::time::Duration;

use clap::Args;
use futures::future::join_all;
use plimsoll_client::{
    Client, MetadataImage, NodeError, ScrubFinding, ScrubResponse, ScrubbedFile, ScrubbedState, TopicId,
};
use plimsoll_host::Host;
use plimsoll_host::config::ByteSize;
use plimsoll_proto::numbers::saturate;
use serde::Serialize;
use unicode_truncate::UnicodeTruncateStr as _;
use unicode_width::UnicodeWidthStr as _;

use super::{Chosen, chosen};
use crate::change::{Change, ChangeArgs};
use crate::connect::ConnectArgs;
use crate::exit::{Code, Failure, Outcome};
use crate::interrupts::Interrupts;
use crate::output::{print, progress, progress_done, say, table};
use crate::{width, words};

/// Pause between two requests for the progress.
const LOOK_AGAIN: Duration = Duration::from_millis(300);
/// If a node does not answer for this long, the command stops waiting for it.
const SILENT_MAX: Duration = Duration::from_secs(30);
/// Time that other replicas get to repair damage before the command reports it as damage.
const MENDED_MAX: Duration = Duration::from_secs(10);
/// Assumed width of a terminal if its width is not known.
const COLUMNS: usize = 80;

#[derive(Debug, Args)]
pub(super) struct ScrubArgs {
    /// Scrubs only this storage node
    #[arg(long)]
    spu: Option<u32>,
    /// Scrubs only this volume, by its path or the beginning of its id
    #[arg(long, value_name = "PATH|ID")]
    volume: Option<String>,
    /// Starts the scrub and does not wait for its end
    #[arg(long)]
    no_wait: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

/// The scrub of one volume.
struct Scrub {
    volume: Chosen,
    told: ScrubResponse,
    answered_at: Duration,
    /// Time at which the command first saw that the scrub had ended.
    ended_at: Option<Duration>,
    failure: Option<Failure>,
}

impl Scrub {
    fn place(&self) -> String {
        format!("spu {} {}", self.volume.spu, self.volume.path)
    }

    fn hear(&mut self, answer: Result<ScrubResponse, NodeError>, now: Duration) {
        match answer {
            Ok(told) if told.number < self.told.number => {
                let why = format!(
                    "{}: the node has restarted, which ended the scrub\nstart a new scrub with `plimsoll disk scrub --spu {}`",
                    self.place(),
                    self.volume.spu
                );
                self.failure = Some(Failure::new(Code::Failed, why));
            }
            Ok(told) => {
                self.answered_at = now;
                if !told.running {
                    self.ended_at.get_or_insert(now);
                }
                self.told = told;
            }
            Err(NodeError::Unreachable { .. }) if now.saturating_sub(self.answered_at) < SILENT_MAX => {}
            Err(error) => self.failure = Some(error.into()),
        }
    }

    /// Returns whether there is nothing more to wait for.
    fn is_over(&self, now: Duration) -> bool {
        let mends = self.told.found.iter().any(|finding| finding.state() == ScrubbedState::Damaged);
        let ended = |at: Duration| !mends || now.saturating_sub(at) >= MENDED_MAX;
        self.failure.is_some() || self.ended_at.is_some_and(ended)
    }

    fn percent(&self) -> u64 {
        if !self.told.running {
            return 100;
        }
        let share = u128::from(self.told.read_bytes) * 100;
        let share = share.checked_div(self.told.total_bytes.into()).unwrap_or(0);
        u64::try_from(share).unwrap_or(100).min(100)
    }
}

#[derive(Serialize)]
struct Scrubbed {
    volumes: Vec<Volume>,
}

#[derive(Serialize)]
struct Volume {
    spu: u32,
    volume: String,
    volume_id: String,
    running: bool,
    read_bytes: u64,
    total_bytes: u64,
    found: Vec<Finding>,
    /// Number of all findings. `found` may have fewer.
    found_total: u32,
    /// Reason for which the result of the scrub is not known.
    failure: Option<String>,
}

#[derive(Serialize)]
struct Finding {
    topic: String,
    partition: u32,
    file: &'static str,
    /// Offsets of records that could not be read; absent for other files.
    from: Option<u64>,
    to: Option<u64>,
    /// True if the whole file was missing.
    gone: bool,
    state: &'static str,
}

impl Finding {
    fn new(finding: &ScrubFinding, image: &MetadataImage) -> Self {
        let topic = TopicId::from_slice(&finding.topic_id).ok().and_then(|id| image.topics.get(&id));
        let records = finding.file() == ScrubbedFile::Segment;
        Self {
            topic: topic.map_or_else(|| words::hex(&finding.topic_id), |topic| topic.name.clone()),
            partition: finding.partition,
            file: match finding.file() {
                ScrubbedFile::Unspecified => "unknown",
                ScrubbedFile::Segment => "segment",
                ScrubbedFile::Index => "index",
                ScrubbedFile::Checkpoint => "checkpoint",
                ScrubbedFile::Offsets => "offsets",
            },
            from: records.then_some(finding.from),
            to: records.then_some(finding.to),
            gone: finding.gone,
            state: match finding.state() {
                ScrubbedState::Unspecified => "unknown",
                ScrubbedState::Mended => "mended",
                ScrubbedState::Damaged => "damaged",
                ScrubbedState::Lost => "lost",
            },
        }
    }

    fn what(&self) -> String {
        match (self.from, self.to) {
            (Some(from), Some(to)) if self.gone => format!("missing file of offsets {from} to {to}"),
            (Some(from), Some(to)) => format!("offsets {from} to {to}"),
            _ => self.file.to_owned(),
        }
    }

    fn became(&self) -> &'static str {
        match (self.state, self.file) {
            ("mended", "segment") => "copied from another replica",
            ("mended", _) => "written again",
            ("damaged", _) => "waits for another replica; see `plimsoll cluster health`",
            ("lost", _) => "lost: no replica has it",
            _ => "unknown",
        }
    }
}

impl Volume {
    fn new(scrub: &Scrub, image: &MetadataImage) -> Self {
        let told = &scrub.told;
        Self {
            spu: scrub.volume.spu.0,
            volume: scrub.volume.path.clone(),
            volume_id: words::hex(&scrub.volume.volume_id),
            running: told.running,
            read_bytes: told.read_bytes,
            total_bytes: told.total_bytes,
            found: told.found.iter().map(|finding| Finding::new(finding, image)).collect(),
            found_total: told.found_total,
            failure: scrub.failure.as_ref().map(|failure| failure.message.clone()),
        }
    }
}

pub(super) async fn scrub(args: ScrubArgs, host: &Host) -> Outcome {
    let client = args.connect.connect(host).await?;
    let volumes = chosen(&client.metadata(), args.spu, args.volume.as_deref())?;
    let places: Vec<String> =
        volumes.iter().map(|volume| format!("spu {} {}", volume.spu, volume.path)).collect();
    let what = format!("read {} for damage", places.join(", "));
    let mut scrubs = begin(&client, volumes, args.change.dry_run, host).await;
    if !args.no_wait && !args.change.dry_run {
        // From here on a signal ends only the command, not the scrub.
        let mut interrupts = Interrupts::listen()?;
        let shown = args.change.output.for_people();
        let watched = interrupts.unless(watch(&client, &mut scrubs, shown, host)).await;
        progress_done();
        if watched.is_none() {
            return Err(interrupts.ended("the scrub continues; `plimsoll disk scrub` shows its progress"));
        }
    }
    let image = client.metadata();
    let volumes: Vec<Volume> = scrubs.iter().map(|scrub| Volume::new(scrub, &image)).collect();
    let text = text(&volumes);
    let found = volumes.iter().any(|volume| volume.found_total > 0);
    let (done, waited) = if args.no_wait { ("began to ", false) } else { ("", !args.change.dry_run) };
    let change = Change::with(args.change, &what, format!("{done}{what}"), Scrubbed { volumes });
    if waited {
        print(args.change, &change, |_| text)?;
    } else {
        change.print(args.change)?;
    }
    for scrub in &scrubs {
        scrub.failure.iter().for_each(Failure::tell);
    }
    match scrubs.into_iter().find_map(|scrub| scrub.failure) {
        Some(failure) => Err(Failure { message: String::new(), ..failure }),
        None if found && waited => Err(Failure::silent(Code::Failed)),
        None => Ok(()),
    }
}

/// Starts a scrub on each volume, or joins the running one. With `only_tell` it only asks for the state.
async fn begin(client: &Client, volumes: Vec<Chosen>, only_tell: bool, host: &Host) -> Vec<Scrub> {
    let begun = volumes.into_iter().map(async |volume| {
        let answer = client.node(volume.spu).scrub(volume.volume_id.clone(), only_tell).await;
        let (told, failure) = match answer {
            Ok(told) => (told, None),
            Err(error) => (ScrubResponse::default(), Some(error.into())),
        };
        Scrub { volume, told, answered_at: host.clock.now(), ended_at: None, failure }
    });
    join_all(begun).await
}

async fn watch(client: &Client, scrubs: &mut [Scrub], shown: bool, host: &Host) {
    let terminal = io::stderr().is_terminal();
    let mut told = None;
    loop {
        let now = host.clock.now();
        if scrubs.iter().all(|scrub| scrub.is_over(now)) {
            return;
        }
        let columns = width::columns().unwrap_or(COLUMNS);
        if shown && terminal {
            progress(&line(scrubs, columns));
        } else if shown && told != Some(tenths(scrubs)) {
            // Without a terminal the output is probably kept in a file, so write only a few lines.
            told = Some(tenths(scrubs));
            say(line(scrubs, usize::MAX));
        }
        host.clock.sleep(LOOK_AGAIN).await;
        let running = scrubs.iter_mut().filter(|scrub| !scrub.is_over(now));
        join_all(running.map(async |scrub| {
            let answer = client.node(scrub.volume.spu).scrub(scrub.volume.volume_id.clone(), true).await;
            scrub.hear(answer, host.clock.now());
        }))
        .await;
    }
}

/// Progress of all scrubs together, in tenths.
fn tenths(scrubs: &[Scrub]) -> u64 {
    let scrubs = scrubs.iter().filter(|scrub| scrub.failure.is_none());
    let (sum, count) =
        scrubs.fold((0, 0), |(sum, count), scrub| (scrub.percent().saturating_add(sum), count + 1));
    sum.checked_div(count * 10).unwrap_or(0)
}

/// Progress of each volume, in one line.
fn line(scrubs: &[Scrub], columns: usize) -> String {
    let scrubs = scrubs.iter().filter(|scrub| scrub.failure.is_none());
    let parts: Vec<String> = scrubs
        .map(|scrub| {
            let found = match scrub.told.found_total {
                0 => String::new(),
                found => format!(", {found} found"),
            };
            format!("{} {} %{found}", scrub.place(), scrub.percent())
        })
        .collect();
    let line = parts.join("; ");
    if line.width() < columns {
        return line;
    }
    // A line that wraps could not be erased again.
    format!("{}...", line.unicode_truncate(columns.saturating_sub(4)).0)
}

fn text(volumes: &[Volume]) -> String {
    let ended = volumes.iter().filter(|volume| volume.failure.is_none());
    let (count, bytes) = ended
        .fold((0u32, 0u64), |(count, bytes), volume| (count + 1, bytes.saturating_add(volume.read_bytes)));
    let found: u32 = volumes.iter().map(|volume| volume.found_total).sum();
    let verdict = if found == 0 { "nothing is damaged".to_owned() } else { format!("{found} found") };
    let volumes_read = if count == 1 { "1 volume".to_owned() } else { format!("{count} volumes") };
    let mut text = match count {
        0 => String::new(),
        _ => format!("{volumes_read}, {} read: {verdict}\n", ByteSize(bytes)),
    };
    let rows: Vec<Vec<String>> = volumes
        .iter()
        .flat_map(|volume| {
            volume.found.iter().map(|finding| {
                vec![
                    format!("{}/{}", finding.topic, finding.partition),
                    volume.spu.to_string(),
                    volume.volume.clone(),
                    finding.what(),
                    finding.became().to_owned(),
                ]
            })
        })
        .collect();
    if !rows.is_empty() {
        text.push_str(&table(&["partition", "spu", "volume", "damaged", "now"], &rows));
    }
    let named = saturate::<u32>(rows.len());
    if found > named {
        text.push_str(&format!("and {} more\n", found - named));
    }
    text
}

#[cfg(test)]
mod tests {
    use plimsoll_client::SpuId;

    use super::*;

    fn scrub(spu: u32, told: ScrubResponse) -> Scrub {
        let volume = Chosen { spu: SpuId(spu), volume_id: vec![1; 16].into(), path: "/data".to_owned() };
        Scrub { volume, told, answered_at: Duration::ZERO, ended_at: None, failure: None }
    }

    fn at(read_bytes: u64) -> ScrubResponse {
        ScrubResponse { number: 2, running: true, read_bytes, total_bytes: 200, ..Default::default() }
    }

    fn bad(file: ScrubbedFile, state: ScrubbedState) -> ScrubFinding {
        let (file, state) = (file.into(), state.into());
        ScrubFinding { topic_id: vec![9; 16].into(), file, from: 40, to: 80, state, ..Default::default() }
    }

    const S: Duration = Duration::from_secs(1);

    #[test]
    fn how_far_it_is_fits_into_a_line_and_is_said_at_most_ten_times() {
        let scrubs = [scrub(1, at(90)), scrub(2, ScrubResponse { found_total: 3, ..at(200) })];
        assert_eq!(line(&scrubs, 80), "spu 1 /data 45 %; spu 2 /data 100 %, 3 found");
        let short = line(&scrubs, 20);
        assert!(short.chars().count() < 20 && short.ends_with("..."), "{short}");
        let all = (0..=200).map(|read| tenths(&[scrub(1, at(read)), scrub(2, at(read))]));
        let mut all: Vec<u64> = all.collect();
        all.dedup();
        assert_eq!(all, (0..=10).collect::<Vec<_>>());
        // An empty volume, before and after its scrub.
        assert_eq!(scrub(1, ScrubResponse { total_bytes: 0, ..at(0) }).percent(), 0);
        assert_eq!(scrub(1, ScrubResponse::default()).percent(), 100);
    }

    #[test]
    fn it_is_over_when_what_it_found_is_filled_or_was_waited_for() {
        let mut scrub = scrub(1, at(0));
        scrub.hear(Ok(at(100)), S);
        assert!(!scrub.is_over(S));
        let ended = |state| {
            let found = vec![bad(ScrubbedFile::Segment, state)];
            Ok(ScrubResponse { running: false, found, found_total: 1, ..at(200) })
        };
        scrub.hear(ended(ScrubbedState::Damaged), 2 * S);
        assert!(!scrub.is_over(2 * S) && scrub.is_over(2 * S + MENDED_MAX));
        scrub.hear(ended(ScrubbedState::Mended), 3 * S);
        assert!(scrub.is_over(3 * S));
    }

    #[test]
    fn a_node_may_be_silent_for_a_while_but_not_forget_its_scrub() {
        let silent = || {
            let (spu, address) = (SpuId(1), "s:1".to_owned());
            Err(NodeError::Unreachable { spu, address, why: "gone".to_owned() })
        };
        let mut one = scrub(1, at(0));
        one.hear(silent(), SILENT_MAX - S);
        assert!(one.failure.is_none());
        one.hear(silent(), SILENT_MAX);
        assert_eq!(one.failure.as_ref().map(|failure| failure.code), Some(3));
        let mut other = scrub(1, at(0));
        other.hear(Ok(ScrubResponse::default()), S);
        let why = other.failure.expect("it began anew").message;
        assert!(why.contains("restarted"), "{why}");
    }

    #[test]
    fn what_was_found_is_named_with_what_became_of_it() {
        let found = vec![
            bad(ScrubbedFile::Segment, ScrubbedState::Mended),
            ScrubFinding { gone: true, ..bad(ScrubbedFile::Segment, ScrubbedState::Lost) },
            bad(ScrubbedFile::Index, ScrubbedState::Mended),
        ];
        let told = ScrubResponse { running: false, found, found_total: 5, ..at(200) };
        let volume = |told| Volume::new(&scrub(2, told), &MetadataImage::empty());
        let shown = text(&[volume(at(200)), volume(told)]);
        for words in [
            "2 volumes, 400B read: 5 found\n",
            "offsets 40 to 80                  copied from another replica\n",
            "missing file of offsets 40 to 80  lost: no replica has it\n",
            "index                             written again\n",
            "and 2 more\n",
        ] {
            assert!(shown.contains(words), "{words:?} in\n{shown}");
        }
        assert_eq!(text(&[volume(at(200))]), "1 volume, 200B read: nothing is damaged\n");
    }
}
