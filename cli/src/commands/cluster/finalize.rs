//! `plimsoll cluster finalize`: raises the feature level after an upgrade.

use clap::Args;
use plimsoll_client::ClusterStatusResponse;
use plimsoll_host::Host;
use plimsoll_proto::feature::{FeatureLevel, RAISE_COMMAND};
use serde::Serialize;

use crate::change::{Change, ChangeArgs};
use crate::connect::ConnectArgs;
use crate::exit::Outcome;

#[derive(Debug, Args)]
pub(crate) struct FinalizeArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Serialize)]
struct Raised {
    feature_level_before: u32,
    feature_level: u32,
    /// The features that the new level enables.
    features: Vec<String>,
}

pub(crate) async fn run(args: FinalizeArgs, host: &Host) -> Outcome {
    let client = args.connect.connect(host).await?;
    let answer = client.admin().raise_feature_level(args.change.dry_run).await?;
    let (before, level) = (FeatureLevel::from_wire(answer.before), FeatureLevel::from_wire(answer.level));
    let features: Vec<String> = before.gains(level).map(|feature| feature.to_string()).collect();
    let (would, done) = if before == level {
        (
            format!("leave the cluster at feature level {level}"),
            format!("the cluster is at feature level {level} already"),
        )
    } else {
        let listed: String = features.iter().map(|feature| format!("\n  enables {feature}")).collect();
        let of = |verb| {
            format!(
                "{verb} the feature level from {before} to {level}{listed}\nservers of level {before} can't start any more"
            )
        };
        (of("raise"), of("raised"))
    };
    let raised = Raised { feature_level_before: answer.before, feature_level: answer.level, features };
    Change::with(args.change, would, done, raised).print(args.change)
}

/// The level of a cluster, and the highest one of the controller that answered.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Levels {
    feature_level: u32,
    feature_level_available: u32,
}

impl Levels {
    pub(crate) fn of(status: &ClusterStatusResponse) -> Self {
        let feature_level = FeatureLevel::from_wire(status.feature_level).to_wire();
        Self { feature_level, feature_level_available: status.feature_level_max.max(feature_level) }
    }

    /// The levels in words.
    pub(crate) fn found(self) -> String {
        let Self { feature_level, feature_level_available } = self;
        match self.advice() {
            None => format!("the cluster is at feature level {feature_level}"),
            Some(_) => {
                format!(
                    "the cluster is at feature level {feature_level}; level {feature_level_available} is available"
                )
            }
        }
    }

    /// The next step if a higher level is available.
    pub(crate) fn advice(self) -> Option<String> {
        (self.feature_level_available > self.feature_level)
            .then(|| format!("when every server is upgraded and you will not go back, run `{RAISE_COMMAND}`"))
    }
}
