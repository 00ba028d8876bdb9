//! A change whose form is complete. The plans and their words come from the code that the commands use.

use plimsoll_advice::alter::Alteration;
use plimsoll_advice::duty::{self, Left};
use plimsoll_advice::place::Place;
use plimsoll_advice::reclaim::{Chosen, Plan, committed_for};
use plimsoll_advice::reset::{NewOffset, Wanted, reset};
use plimsoll_advice::trim::{Records, TopicTrim};
use plimsoll_advice::typed::Typed;
use plimsoll_advice::{ChangeSummary, create, given, groups, limits, loss, moves, settings};
use plimsoll_client::{AlterTopicRequest, Client, SpuDuty, SpuId, TopicConfig, TopicId};
use plimsoll_host::config::ByteSize;
use plimsoll_proto::settings::{Kind as SettingKind, new_config};
use plimsoll_proto::topic::{altered, with_defaults, with_request};

use super::forms::{Fields, Kind};
use crate::pages::volume::chosen;
use crate::problem::Problem;
use crate::session::{Answer, Session, in_time};
use crate::text::counted;

/// Number of groups that a warning names.
const NAMED_MAX: usize = 10;

enum Action {
    Create(String, Box<TopicConfig>),
    DeleteGroup(String),
    Limit(Box<AlterTopicRequest>),
    Reclaim(Chosen, ByteSize),
    Delete(String),
    Trim(TopicTrim),
    Reset(Wanted),
    Drain(SpuId),
    BringBack(SpuId),
    /// False resumes the moves.
    Pause(bool),
}

pub(super) struct Order {
    action: Action,
    pub(super) command: Typed,
    topic_id: Option<TopicId>,
}

pub(super) struct Outcome {
    pub(super) told: ChangeSummary,
    pub(super) warnings: Vec<String>,
}

impl Outcome {
    /// True if no command takes all of the change back.
    pub(super) fn is_final(&self) -> bool {
        self.told.deletes.is_some() || self.told.undo.is_empty()
    }
}

/// Parses a field unless it is empty.
fn given<T>(text: &str, parse: impl Fn(&str) -> Result<T, String>) -> Answer<Option<T>> {
    Some(text.trim()).filter(|text| !text.is_empty()).map(parse).transpose().map_err(Problem::wrong)
}

/// Adds the flags that have a value.
fn with_flags(command: Typed, flags: &[(&str, &str)]) -> Typed {
    let given = flags.iter().filter(|(_, value)| !value.trim().is_empty());
    given.fold(command, |command, (flag, value)| command.flag(flag, value.trim()))
}

fn number(text: &str, least: u32) -> Answer<Option<u32>> {
    given(text, |text| {
        text.parse()
            .ok()
            .filter(|it| *it >= least)
            .ok_or_else(|| format!("'{text}' is not a whole number from {least}"))
    })
}

/// The settings that are filled in, as a request and as flags of `command`.
fn with_settings(mut command: Typed, fields: &Fields) -> Answer<(AlterTopicRequest, Typed)> {
    let mut request = AlterTopicRequest::default();
    for field in fields.settings() {
        let parse =
            |text: &str| settings::parse(field.setting, text).map_err(|why| format!("{}: {why}", field.flag));
        let is_switch = field.setting.kind == SettingKind::Switch;
        let Some(value) = given(field.text, parse)?.filter(|value| !is_switch || *value > 0) else {
            continue;
        };
        field.setting.request(&mut request, value);
        let flag = format!("--{}", field.flag);
        command = if is_switch {
            command.flags(&format!(" {flag}"))
        } else {
            command.flag(&flag, field.text.trim())
        };
    }
    Ok((request, command))
}

fn parse_trim(fields: &Fields) -> Answer<(Action, Typed)> {
    let command =
        with_flags(Typed::new("topic trim", &[&fields.topic]), &[("--partition", &fields.partition)]);
    let (records, command) = match fields.before.trim() {
        "read" => (Records::Read, command.flags(" --read")),
        "all" => (Records::Before(Place::Latest), command.flags(" --all")),
        place => (
            Records::Before(place.parse().map_err(|why: String| Problem::wrong(why))?),
            command.flag("--before", place),
        ),
    };
    let partitions = Vec::from_iter(number(&fields.partition, 0)?);
    Ok((Action::Trim(TopicTrim { topic: fields.topic.clone(), partitions, records }), command))
}

fn parse_reset(fields: &Fields) -> Answer<(Action, Typed)> {
    let shift =
        given(&fields.shift_by, |text| text.parse().map_err(|_| format!("'{text}' is not a whole number")))?;
    let to = match (given(&fields.to, str::parse)?, shift) {
        (Some(place), None) => NewOffset::At(place),
        (None, Some(by)) => NewOffset::Shifted(by),
        _ => return Err(Problem::wrong("Give a position or a shift, not both.")),
    };
    let flags = [
        ("--topic", fields.topic.as_str()),
        ("--partition", &fields.partition),
        ("--to", &fields.to),
        ("--shift-by", &fields.shift_by),
    ];
    let command = with_flags(Typed::new("group reset", &[&fields.group]), &flags);
    let topic = given(&fields.topic, |topic| Ok(topic.to_owned()))?;
    let partitions = Vec::from_iter(number(&fields.partition, 0)?);
    if topic.is_none() && !partitions.is_empty() {
        return Err(Problem::wrong("A partition needs its topic."));
    }
    Ok((Action::Reset(Wanted { group: fields.group.clone(), topic, partitions, to }), command))
}

impl Order {
    /// `None` if a needed field is empty.
    pub(super) fn parse(kind: Kind, fields: &Fields, client: &Client) -> Answer<Option<Self>> {
        let Fields { topic, spu, .. } = fields;
        let (action, command) = match kind {
            Kind::Create if topic.is_empty() => return Ok(None),
            Kind::Create => {
                let flags = [("--partitions", fields.partitions.as_str()), ("--replicas", &fields.replicas)];
                let (request, command) =
                    with_settings(with_flags(Typed::new("topic create", &[topic]), &flags), fields)?;
                let (partitions, replicas) =
                    (number(&fields.partitions, 1)?.unwrap_or(1), number(&fields.replicas, 1)?.unwrap_or(0));
                let config = new_config(partitions, replicas, &request);
                (Action::Create(topic.clone(), Box::new(config)), command)
            }
            Kind::DeleteGroup => {
                (Action::DeleteGroup(fields.group.clone()), Typed::new("group delete", &[&fields.group]))
            }
            Kind::Limit => {
                let (request, command) = with_settings(Typed::new("topic alter", &[topic]), fields)?;
                if request == AlterTopicRequest::default() {
                    return Ok(None);
                }
                (Action::Limit(Box::new(AlterTopicRequest { name: topic.clone(), ..request })), command)
            }
            Kind::Reclaim => {
                let Some(target) = given(&fields.target_free, given::size)? else { return Ok(None) };
                let volume = chosen(&client.metadata(), *spu, &fields.volume)?;
                let command =
                    Typed::new("disk reclaim", &[]).flag("--spu", spu).flag("--volume", &volume.path);
                (Action::Reclaim(volume, target), command.flag("--target-free", fields.target_free.trim()))
            }
            Kind::Delete => (Action::Delete(topic.clone()), Typed::new("topic delete", &[topic])),
            Kind::Trim if fields.before.trim().is_empty() => return Ok(None),
            Kind::Trim => parse_trim(fields)?,
            Kind::Reset if fields.to.trim().is_empty() && fields.shift_by.trim().is_empty() => {
                return Ok(None);
            }
            Kind::Reset => parse_reset(fields)?,
            Kind::Drain => (Action::Drain(SpuId(*spu)), Typed::new("spu drain", &[&spu.to_string()])),
            Kind::BringBack => {
                (Action::BringBack(SpuId(*spu)), Typed::new("spu online", &[&spu.to_string()]))
            }
            Kind::Pause => (Action::Pause(true), Typed::new("partition pause-moves", &[])),
            Kind::Resume => (Action::Pause(false), Typed::new("partition resume-moves", &[])),
        };
        Ok(Some(Self { action, command, topic_id: client.topic_id(topic) }))
    }

    /// The text that the token signs. With the id, a dry run is not good for a later topic of the same name.
    pub(super) fn subject(&self) -> String {
        format!("{:?} {}", self.topic_id, self.command)
    }

    pub(super) async fn run(&self, session: &Session, dry_run: bool) -> Answer<Outcome> {
        match &self.action {
            Action::Create(name, config) => Box::pin(create(&session.client, name, **config, dry_run)).await,
            Action::DeleteGroup(name) => Ok(Outcome {
                told: Box::pin(groups::delete(&session.client, &session.host, name, None, dry_run)).await?,
                warnings: Vec::new(),
            }),
            Action::Limit(request) => Box::pin(limit(session, request, dry_run)).await,
            Action::Reclaim(volume, target) => Box::pin(reclaim(session, volume, *target, dry_run)).await,
            Action::Delete(topic) => Box::pin(delete(session, topic, dry_run)).await,
            Action::Trim(trim) => {
                let (told, _) = Box::pin(trim.run(&session.client, &session.host, dry_run)).await?;
                Ok(Outcome { told, warnings: Vec::new() })
            }
            Action::Reset(wanted) => {
                let (told, _) = Box::pin(reset(&session.client, &session.host, wanted, dry_run)).await?;
                Ok(Outcome { told, warnings: Vec::new() })
            }
            Action::Drain(spu) => Box::pin(drain(&session.client, *spu, dry_run)).await,
            Action::BringBack(spu) => {
                let told =
                    Box::pin(duty::set(&session.client, *spu, SpuDuty::Serving, false, dry_run)).await?;
                Ok(Outcome { told, warnings: Vec::new() })
            }
            Action::Pause(is_paused) => {
                let told = Box::pin(moves::pause(&session.client, *is_paused, dry_run)).await?;
                Ok(Outcome { told, warnings: Vec::new() })
            }
        }
    }
}

async fn create(client: &Client, name: &str, config: TopicConfig, dry_run: bool) -> Answer<Outcome> {
    create::check_name(&client.metadata(), name)?;
    let replicas = create::planned_replicas(&client.metadata(), config)?;
    check_supported(
        client,
        &with_defaults(config, replicas).map_err(|why| Problem::wrong(why.to_string()))?,
    )?;
    let inherited = create::Inherited::of(client, config).await?;
    if !dry_run {
        client.admin().create_topic(name, config).await?;
    }
    let what = format!(
        "topic {name} with {} of {}",
        counted(config.partitions, "partition"),
        counted(replicas, "replica")
    );
    let undo = Vec::from_iter((!config.is_protected).then(|| Typed::new("topic delete", &[name])));
    Ok(Outcome {
        told: ChangeSummary {
            would: format!("create {what}"),
            done: format!("created {what}"),
            deletes: None,
            undo,
        },
        warnings: [
            Vec::from_iter(inherited.note),
            limits::warnings(client, &[(name.to_owned(), inherited.config)]).await,
        ]
        .concat(),
    })
}

/// Refuses settings that need an object store that the cluster lacks.
fn check_supported(client: &Client, config: &TopicConfig) -> Answer<()> {
    plimsoll_proto::remote::allow(client.metadata().object_store.as_ref(), config)
        .map_err(|refusal| Problem::wrong(refusal.message))
}

async fn limit(session: &Session, request: &AlterTopicRequest, dry_run: bool) -> Answer<Outcome> {
    let Session { client, host, .. } = session;
    // The controllers would refuse it only after the dry run.
    if let Some(config) =
        client.metadata().topic_by_name(&request.name).and_then(|topic| topic.shown_config())
    {
        altered(&config, request).map_err(|why| Problem::wrong(why.to_string()))?;
    }
    check_supported(client, &with_request(&TopicConfig::default(), request))?;
    let done = Alteration::plan(client, host, request.clone()).await?.run(client, dry_run).await?;
    let (said, losses) = (done.said(), done.losses());
    let told = ChangeSummary {
        would: format!("alter {said}"),
        done: format!("altered {said}"),
        deletes: (!losses.is_empty()).then(|| losses.join("; ")),
        undo: done.undo().into_iter().collect(),
    };
    Ok(Outcome { told, warnings: limits::warnings(client, &[(request.name.clone(), done.after)]).await })
}

async fn reclaim(session: &Session, volume: &Chosen, target: ByteSize, dry_run: bool) -> Answer<Outcome> {
    let (client, mut warnings) = (&session.client, Vec::new());
    let (node, id) = (client.node(volume.spu), volume.volume_id.clone());
    let (answer, committed) = if dry_run {
        let answer = node.plan_reclaim(id, target.0).await?;
        let committed =
            in_time(session.host.clone(), committed_for(client, std::iter::once(&answer))).await.ok();
        warnings.extend(
            committed.is_none().then(|| "It is not known which groups would lose records.".to_owned()),
        );
        (answer, committed)
    } else {
        // The deletion must not wait for consumer groups: the full disk may be blocking them.
        (node.reclaim(id, target.0).await?, None)
    };
    let plan = Plan::new(volume, answer, &client.metadata(), committed.as_ref());
    let readers =
        plan.logs.iter().flat_map(|log| log.groups.iter().flatten().map(move |reader| (log, reader)));
    for (at, (log, reader)) in readers.enumerate().take(NAMED_MAX + 1) {
        let unread = counted(reader.unread_records, "unread record");
        warnings.push(match at {
            NAMED_MAX => "Further groups or partitions lose unread records, too.".to_owned(),
            _ => format!("Group {} loses {unread} of {}/{}.", reader.group, log.topic, log.partition),
        });
    }
    if plan.missing_bytes > 0 {
        let missing = ByteSize(plan.missing_bytes);
        warnings.push(format!(
            "The target needs {missing} more, but nothing else may be deleted. Limit or delete a topic."
        ));
    }
    let what = plan.deletes();
    let (would, done) = (format!("delete {what}"), format!("began to delete {what}"));
    Ok(Outcome { told: ChangeSummary { would, done, deletes: None, undo: Vec::new() }, warnings })
}

async fn delete(session: &Session, topic: &str, dry_run: bool) -> Answer<Outcome> {
    session.client.metadata().topic_by_name(topic).map(loss::check_unprotected).transpose()?;
    let loss = loss::loss(&session.client, &session.host, topic, None).await;
    if !dry_run {
        session.client.admin().delete_topic(topic).await?;
    }
    let (would, done) = (format!("delete topic {topic}"), format!("deleted topic {topic}"));
    Ok(Outcome {
        told: ChangeSummary {
            would,
            done,
            deletes: Some(format!("{}{}", loss.lost, loss.groups_in_words())),
            undo: Vec::new(),
        },
        warnings: Vec::new(),
    })
}

async fn drain(client: &Client, spu: SpuId, dry_run: bool) -> Answer<Outcome> {
    let left = Left::of(&client.metadata(), spu);
    let mut told = duty::set(client, spu, SpuDuty::Draining, false, dry_run).await?;
    let (first, lacking) =
        told.would.split_once("; ").map_or((told.would.as_str(), None), |(first, rest)| (first, Some(rest)));
    let lacking = lacking.map(|text| format!("{}.", crate::text::capital(text)));
    told.would =
        format!("{first}, and move {} to other nodes", counted(left.all - left.stuck.len(), "replica"));
    let stuck = counted(left.stuck.len(), "replica");
    let stuck =
        (!left.stuck.is_empty()).then(|| format!("No other node can take {stuck}. Add a node to move them."));
    Ok(Outcome { told, warnings: stuck.into_iter().chain(lacking).collect() })
}
