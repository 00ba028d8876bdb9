//! Traffic or lag over time: the answers of all storage nodes, added up.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use plimsoll_client::{Client, SpuId, SpuState, TopicId};
use plimsoll_host::Host;
use plimsoll_proto::v1::{ListTimelineRequest, ListTimelineResponse};

/// Timeout for each node.
const ANSWER_MAX: Duration = Duration::from_secs(2);

#[derive(Clone, Debug)]
pub enum Subject {
    Cluster,
    Topic(TopicId),
    Group(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Period {
    Hour,
    Day,
}

impl Period {
    /// Reads the word in the address of a page.
    pub fn named(word: &str) -> Self {
        if word == "day" { Self::Day } else { Self::Hour }
    }

    pub fn ms(self) -> u64 {
        match self {
            Self::Hour => 3_600_000,
            Self::Day => 86_400_000,
        }
    }
}

/// The reason why the sums lack a part.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lack {
    NoAnswer,
    /// The node has started later than others.
    ShortPast,
    /// The node has more topics or groups than it keeps figures for.
    Dropped,
}

/// The means of one step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Step {
    /// Bytes per second in and out, or a lag in records and in milliseconds.
    pub figures: [u64; 2],
    /// False if the part of a node is missing. The true figures may then be larger.
    pub is_complete: bool,
}

#[derive(Debug, Default)]
pub struct Timeline {
    pub step_ms: u64,
    /// The newest first. No node knows the time before the last one.
    pub steps: Vec<Step>,
    pub lacks: BTreeMap<Lack, Vec<SpuId>>,
    /// The clients that write to a topic, each with the milliseconds since its last batch.
    pub writers: BTreeMap<String, u64>,
}

impl Timeline {
    /// Asks every node at the same time.
    pub async fn ask(client: Client, host: Host, subject: Subject, period: Period) -> Self {
        let mut request = ListTimelineRequest { whole_day: period == Period::Day, ..Default::default() };
        match subject {
            Subject::Cluster => {}
            Subject::Topic(topic) => request.topic_id = topic.to_bytes(),
            Subject::Group(group) => request.group = group,
        }
        let image = client.metadata();
        let mut asked = Vec::new();
        for (spu, info) in &image.spus {
            let node = client.node(*spu);
            let request = request.clone();
            let clock = &host.clock;
            asked.push(async move {
                if info.state() == SpuState::Offline {
                    return (*spu, Err(Lack::NoAnswer));
                }
                match clock.timeout(ANSWER_MAX, Box::pin(node.timeline(request))).await {
                    Ok(Ok(answer)) => (*spu, Ok(answer)),
                    Ok(Err(_)) | Err(_) => (*spu, Err(Lack::NoAnswer)),
                }
            });
        }
        Self::sum(&futures::future::join_all(asked).await)
    }

    /// The nodes take their samples at the same moments, so their newest points belong together.
    fn sum(answers: &[(SpuId, Result<ListTimelineResponse, Lack>)]) -> Self {
        let lengths = answers.iter().map(|(_, answer)| answer.as_ref().map_or(0, length));
        let shortest = lengths.clone().min().unwrap_or(0);
        let longest = lengths.max().unwrap_or(0);
        let step = |age| Step { figures: [0, 0], is_complete: age < shortest };
        let mut timeline = Self { steps: (0..longest).map(step).collect(), ..Self::default() };
        for (spu, answer) in answers {
            let lack = match answer {
                Err(lack) => Some(*lack),
                Ok(answer) if answer.has_dropped => Some(Lack::Dropped),
                // Nodes that start together may differ by one point.
                Ok(answer) => (length(answer) + 1 < longest).then_some(Lack::ShortPast),
            };
            if let Some(lack) = lack {
                timeline.lacks.entry(lack).or_default().push(*spu);
            }
            if let Ok(answer) = answer {
                timeline.add(answer);
            }
        }
        timeline
    }

    fn add(&mut self, answer: &ListTimelineResponse) {
        self.step_ms = answer.step_ms;
        for (step, point) in self.steps.iter_mut().zip(answer.traffic.iter().rev()) {
            let [taken, given] = step.figures;
            step.figures =
                [taken.saturating_add(point.in_bytes_per_s), given.saturating_add(point.out_bytes_per_s)];
        }
        for (step, point) in self.steps.iter_mut().zip(answer.lags.iter().rev()) {
            let [records, ms] = step.figures;
            step.figures = [records.saturating_add(point.unread_records), ms.max(point.lag_ms)];
        }
        for writer in &answer.writers {
            let idle_ms = self.writers.entry(without_port(&writer.client)).or_insert(writer.idle_ms);
            *idle_ms = writer.idle_ms.min(*idle_ms);
        }
    }

    /// The time that the steps cover.
    pub fn known_ms(&self) -> u64 {
        self.step_ms.saturating_mul(self.steps.len().try_into().unwrap_or(u64::MAX))
    }
}

/// A client has a connection to each node, and each has another port.
fn without_port(client: &str) -> String {
    let shortened = client
        .split_once(' ')
        .and_then(|(address, names)| Some(format!("{} {names}", address.parse::<SocketAddr>().ok()?.ip())));
    shortened.unwrap_or_else(|| client.to_owned())
}

fn length(answer: &ListTimelineResponse) -> usize {
    answer.traffic.len().max(answer.lags.len())
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::v1::{LagPoint, TrafficPoint};

    use super::*;

    fn traffic(rates: &[u64]) -> ListTimelineResponse {
        let point = |rate: &u64| TrafficPoint { in_bytes_per_s: *rate, out_bytes_per_s: 0 };
        ListTimelineResponse { traffic: rates.iter().map(point).collect(), ..Default::default() }
    }

    #[test]
    fn the_time_before_the_start_of_a_node_is_incomplete() {
        let timeline = Timeline::sum(&[(SpuId(1), Ok(traffic(&[1, 2, 3]))), (SpuId(2), Ok(traffic(&[10])))]);
        let steps: Vec<_> = timeline.steps.iter().map(|step| (step.figures[0], step.is_complete)).collect();
        assert_eq!(steps, [(13, true), (2, false), (1, false)]);
        assert_eq!(timeline.lacks, BTreeMap::from([(Lack::ShortPast, vec![SpuId(2)])]));
    }

    #[test]
    fn lags_add_their_records_and_a_silent_node_leaves_them_incomplete() {
        let lag = |unread_records, lag_ms| {
            Ok(ListTimelineResponse { lags: vec![LagPoint { unread_records, lag_ms }], ..Default::default() })
        };
        let answers = [(SpuId(1), lag(5, 900)), (SpuId(2), lag(7, 100)), (SpuId(3), Err(Lack::NoAnswer))];
        let timeline = Timeline::sum(&answers);
        assert_eq!(timeline.steps, [Step { figures: [12, 900], is_complete: false }]);
        assert_eq!(timeline.lacks, BTreeMap::from([(Lack::NoAnswer, vec![SpuId(3)])]));
    }
}
