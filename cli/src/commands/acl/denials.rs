//! `plimsoll acl denials`: the requests that no permission allows. Each server knows only its own, so this asks all.

use std::collections::BTreeMap;

use futures::future::join_all;
use plimsoll_client::{AccessRule, Client, Denial, Enforcement, ListDenialsResponse, Reason};
use plimsoll_host::Host;
use plimsoll_proto::access::check_rule;
use serde::Serialize;

use super::Permission;
use crate::change::Cluster;
use crate::connect::ConnectArgs;
use crate::exit::{Code, Failure, Outcome};
use crate::output::{ShowArgs, print, table};
use crate::typed::Typed;
use crate::words;

#[derive(Debug, clap::Args)]
pub(crate) struct DenialsArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    show: ShowArgs,
    #[command(flatten)]
    cluster: Cluster,
}

/// The answers of all servers.
#[derive(Serialize)]
pub(super) struct Report {
    denials: Vec<Denied>,
    /// Servers whose lists are missing or incomplete, each with the reason.
    gaps: Vec<String>,
}

/// The requests of one user for one object.
#[derive(Serialize)]
struct Denied {
    /// The permission that would allow them. Its user is empty for clients without TLS.
    #[serde(flatten)]
    needs: Permission,
    requests: u64,
    /// Time since the latest request, and its client.
    age_ms: u64,
    address: String,
    /// False if no rule can name this user or this object.
    #[serde(skip)]
    can_be_allowed: bool,
}

pub(super) async fn list(args: DenialsArgs, host: &Host) -> Outcome {
    let client = args.connect.connect(host).await?;
    if client.admin().access().await?.enforcement() == Enforcement::Off {
        let why = "permissions are off, so the servers note no requests\nbegin with `plimsoll acl audit`";
        return Err(Failure::new(Code::Failed, why));
    }
    let report = gather(&client).await?;
    print(args.show, &report, |report| {
        report.text(|command| args.cluster.typed([command]).unwrap_or_default())
    })?;
    if report.gaps.is_empty() { Ok(()) } else { Err(Failure::silent(Code::Failed)) }
}

/// Asks every controller and every node at the same time.
pub(super) async fn gather(client: &Client) -> Result<Report, Failure> {
    let (image, admin) = (client.metadata(), &client.admin());
    let controllers = image.controllers.iter().map(|(id, address)| async move {
        (format!("controller {id}"), admin.denials_of_controller(address).await)
    });
    let nodes = image.spus.keys().map(|id| async move {
        (format!("spu {id}"), client.node(*id).denials().await.map_err(|error| error.to_string()))
    });
    let (controllers, mut answers) = tokio::join!(join_all(controllers), join_all(nodes));
    for (server, answer) in controllers {
        match answer {
            Err(error) if error.reason() == Some(Reason::PermissionDenied) => return Err(error.into()),
            answer => answers.push((server, answer.map_err(|error| error.to_string()))),
        }
    }
    Ok(Report::of(answers))
}

impl Report {
    fn of(answers: Vec<(String, Result<ListDenialsResponse, String>)>) -> Self {
        let mut by_object: BTreeMap<_, Vec<Denial>> = BTreeMap::new();
        let mut gaps = Vec::new();
        for (server, answer) in answers {
            let gap = match &answer {
                Err(why) => Some(format!("could not be asked: {why}")),
                Ok(listed) if listed.full => Some("has more denials than it can list".to_owned()),
                Ok(listed) if listed.enforcement() == Enforcement::Off => {
                    Some("does not know the permissions yet".to_owned())
                }
                Ok(_) => None,
            };
            gaps.extend(gap.map(|gap| format!("{server} {gap}")));
            for denial in answer.unwrap_or_default().denials {
                // Clients without TLS differ only in their machines.
                let machine = denial.address.rsplit_once(':').filter(|_| denial.user.is_empty());
                let machine = machine.map(|(machine, _)| machine.to_owned());
                let object = (denial.user.clone(), denial.topic.clone(), denial.group.clone(), machine);
                by_object.entry(object).or_default().push(denial);
            }
        }
        Self { denials: by_object.values().filter_map(|same| Denied::of(same)).collect(), gaps }
    }

    /// True if every server has answered, and none knows a request that it would refuse.
    pub(super) fn is_clear(&self) -> bool {
        self.denials.is_empty() && self.gaps.is_empty()
    }

    /// `for_cluster` adds the flags that chose the cluster to a command.
    pub(super) fn text(&self, for_cluster: impl Fn(Typed) -> String) -> String {
        if self.is_clear() {
            return "the permissions allow every request that the servers have noted\n".to_owned();
        }
        let mut text = String::new();
        if !self.denials.is_empty() {
            let rows: Vec<Vec<String>> = self.denials.iter().map(Denied::row).collect();
            text = table(&["user", "lacks", "requests", "latest", "from"], &rows);
        }
        text.extend(self.gaps.iter().map(|gap| format!("{gap}\n")));
        let allowable = self.denials.iter().filter(|denied| denied.can_be_allowed);
        let commands: String =
            allowable.map(|denied| format!("  {}\n", for_cluster(denied.needs.command("add")))).collect();
        if !commands.is_empty() {
            text.push_str(&format!("\nallow those that you expect:\n{commands}"));
        }
        text
    }
}

impl Denied {
    fn of(same: &[Denial]) -> Option<Self> {
        let Denial { user, topic, group, address, age_ms, .. } =
            same.iter().min_by_key(|denial| denial.age_ms)?.clone();
        let mut allow: Vec<i32> =
            same.iter().map(|denial| denial.operation).filter(|number| *number != 0).collect();
        allow.sort_unstable();
        allow.dedup();
        // Clients choose these names. In a rule, a '*' would stand for others, too.
        let is_literal = [&user, &topic, &group].iter().all(|name| !name.contains('*'));
        let rule = AccessRule { user, topic, group, allow }.into();
        Some(Self {
            can_be_allowed: is_literal && check_rule(&rule).is_ok(),
            needs: Permission::from(&rule),
            requests: same.iter().map(|denial| denial.count).fold(0, u64::saturating_add),
            age_ms,
            address,
        })
    }

    fn row(&self) -> Vec<String> {
        let (user, lacks) = match self.needs.user.as_str() {
            "" => ("-", "TLS and a login".to_owned()),
            user => (user, self.needs.text()),
        };
        let latest = format!("{} ago", words::span(self.age_ms));
        vec![user.to_owned(), lacks, self.requests.to_string(), latest, self.address.clone()]
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_client::Operation;

    use super::*;

    fn answer(denials: Vec<Denial>) -> (String, Result<ListDenialsResponse, String>) {
        (
            "spu 1".to_owned(),
            Ok(ListDenialsResponse { denials, full: false, enforcement: Enforcement::Audit.into() }),
        )
    }

    #[test]
    fn the_lists_of_all_servers_are_one_and_no_suggestion_allows_more_than_was_asked() {
        let denial = |group: &str, operation: Operation, age_ms| Denial {
            user: "Jane Doe".to_owned(),
            operation: operation.into(),
            group: group.to_owned(),
            address: format!("10.0.0.1:{age_ms}"),
            count: 2,
            age_ms,
            ..Denial::default()
        };
        let first = vec![denial("g", Operation::Group, 9), denial("*", Operation::Group, 1)];
        let report = Report::of(vec![answer(first), answer(vec![denial("g", Operation::Describe, 5)])]);
        let merged = &report.denials[1];
        assert_eq!((report.denials.len(), merged.requests, merged.address.as_str()), (2, 4, "10.0.0.1:5"));
        let text = report.text(|command| command.to_string());
        assert!(
            text.ends_with(
                "expect:\n  plimsoll acl add --user 'Jane Doe' --group g --allow describe,group\n"
            ),
            "{text}"
        );
    }

    #[test]
    fn a_server_that_may_know_more_is_no_good_news() {
        assert!(Report::of(vec![answer(Vec::new())]).is_clear());
        let listed = |full, enforcement: Enforcement| ListDenialsResponse {
            full,
            enforcement: enforcement.into(),
            denials: Vec::new(),
        };
        for unsure in [
            Err("no answer".to_owned()),
            Ok(listed(true, Enforcement::Audit)),
            Ok(listed(false, Enforcement::Off)),
        ] {
            let report = Report::of(vec![answer(Vec::new()), ("spu 2".to_owned(), unsure)]);
            assert!(!report.is_clear() && report.text(|command| command.to_string()).starts_with("spu 2 "));
        }
    }
}
