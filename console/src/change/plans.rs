//! Turns the fields of a form into a plan. The plans and their words come from the code that the commands use.

use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use plimsoll_advice::alter::{Alteration, Altered};
use plimsoll_advice::events::utc;
use plimsoll_advice::place::Place;
use plimsoll_advice::reclaim::{self, committed_for};
use plimsoll_advice::reset::{self, NewOffset, Wanted};
use plimsoll_advice::trim::{Records, TopicTrim, delete_before};
use plimsoll_advice::typed::Typed;
use plimsoll_advice::{ChangeSummary, create, duty, given, groups, limits, loss, moves, settings};
use plimsoll_client::{
    AlterTopicRequest, Client, Offset, PartitionId, SpuDuty, SpuId, TopicConfig, TopicId, TopicInfo,
};
use plimsoll_host::Host;
use plimsoll_host::config::ByteSize;
use plimsoll_proto::settings::{Kind as SettingKind, new_config};
use plimsoll_proto::topic::{altered, with_defaults, with_request};
use plimsoll_proto::v1::{PlanReclaimResponse, ReclaimOfLog, ReclaimReason};

use super::forms::{Fields, Kind};
use crate::pages::volume::chosen;
use crate::problem::Problem;
use crate::session::{Answer, Session, in_time};
use crate::text::counted;

/// Number of groups that a warning names.
const NAMED_MAX: usize = 10;
/// A dry run does not wait longer for the leader of a partition, or for the leading controller.
const LEADER_WAIT_MAX: Duration = Duration::from_secs(5);

/// A dry run, and the change that it shows.
pub(super) struct Plan {
    pub(super) command: Typed,
    pub(super) told: ChangeSummary,
    pub(super) warnings: Vec<String>,
    /// Makes the change when it is awaited.
    pub(super) make: BoxFuture<'static, Answer<ChangeSummary>>,
}

impl Plan {
    fn new(
        command: Typed,
        told: ChangeSummary,
        make: impl Future<Output = Answer<ChangeSummary>> + Send + 'static,
    ) -> Self {
        Self { command, told, warnings: Vec::new(), make: make.boxed() }
    }
}

/// Changes nothing. `None` if a needed field is empty.
pub(super) async fn plan(kind: Kind, fields: &Fields, session: &Session) -> Answer<Option<Plan>> {
    let (client, host) = (session.client.clone(), session.host.clone());
    let topic = fields.topic.clone();
    let topic_id = client.topic_id(&topic);
    let is_empty = |text: &str| text.trim().is_empty();
    let planning = match kind {
        Kind::Create if topic.is_empty() => return Ok(None),
        Kind::Limit if fields.settings().all(|field| is_empty(field.text)) => return Ok(None),
        Kind::Reclaim if is_empty(&fields.target_free) => return Ok(None),
        Kind::Trim if is_empty(&fields.before) => return Ok(None),
        Kind::Reset if is_empty(&fields.to) && is_empty(&fields.shift_by) => return Ok(None),
        Kind::Create => create(client, fields).boxed(),
        Kind::Limit => limit(client, host, fields).boxed(),
        Kind::Reclaim => reclaim(client, host, fields).boxed(),
        Kind::Trim => trim(client, host, fields).boxed(),
        Kind::Reset => reset(client, host, fields).boxed(),
        Kind::Delete => delete(client, host, topic.clone()).boxed(),
        Kind::DeleteGroup => delete_group(client, host, fields.group.clone()).boxed(),
        Kind::Drain => set_duty(client, SpuId(fields.spu), SpuDuty::Draining, "spu drain").boxed(),
        Kind::BringBack => set_duty(client, SpuId(fields.spu), SpuDuty::Serving, "spu online").boxed(),
        Kind::Pause => pause(client, true, "partition pause-moves").boxed(),
        Kind::Resume => pause(client, false, "partition resume-moves").boxed(),
    };
    if !matches!(kind, Kind::Reclaim | Kind::Trim | Kind::Reset | Kind::DeleteGroup) {
        // The controllers make this change. Without them, the plan would wait long, or promise too much.
        session.client.admin().timeout_at_most(LEADER_WAIT_MAX).own_permissions().await?;
    }
    let plan = planning.await?;
    let client = session.client.clone();
    let make = async move {
        // A plan is not good for a later topic of the same name.
        check_unchanged("The topic", &topic_id, &client.topic_id(&topic))?;
        plan.make.await
    };
    Ok(Some(Plan { make: make.boxed(), ..plan }))
}

/// Refuses a confirmation if a fact on which its dry run rests has changed.
fn check_unchanged<T: PartialEq>(subject: &str, shown: &T, now: &T) -> Answer<()> {
    if shown == now { Ok(()) } else { Err(Problem::overtaken(subject)) }
}

/// Parses a field unless it is empty. The error begins with the name of the field.
fn given<T>(name: &str, text: &str, parse: impl Fn(&str) -> Result<T, String>) -> Answer<Option<T>> {
    let parsed = Some(text.trim()).filter(|text| !text.is_empty()).map(parse).transpose();
    parsed.map_err(|why| Problem::wrong(format!("{name}: {why}.")))
}

fn number(name: &str, text: &str, least: u32) -> Answer<Option<u32>> {
    given(name, text, |text| {
        let number = text.parse().ok().filter(|it| *it >= least);
        number.ok_or_else(|| format!("'{text}' is not a whole number from {least}"))
    })
}

/// Adds the flags that have a value.
fn with_flags(command: Typed, flags: &[(&str, &str)]) -> Typed {
    let given = flags.iter().filter(|(_, value)| !value.trim().is_empty());
    given.fold(command, |command, (flag, value)| command.flag(flag, value.trim()))
}

/// The text of a place for a command, which would take a time without a zone for a local one.
fn for_command(place: Option<Place>, text: &str) -> String {
    match place {
        Some(Place::At(ms)) => u64::try_from(ms).map_or_else(|_| format!("@{ms}"), utc),
        _ => text.to_owned(),
    }
}

/// The settings that are filled in, as a request and as flags of `command`.
fn with_settings(mut command: Typed, fields: &Fields) -> Answer<(AlterTopicRequest, Typed)> {
    let mut request = AlterTopicRequest::default();
    for field in fields.settings() {
        let value = given(field.label(), field.text, |text| settings::parse(field.setting, text))?;
        let is_switch = field.setting.kind == SettingKind::Switch;
        let Some(value) = value.filter(|value| !is_switch || *value > 0) else { continue };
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

/// Refuses settings that need an object store that the cluster lacks.
fn check_supported(client: &Client, config: &TopicConfig) -> Answer<()> {
    plimsoll_proto::remote::allow(client.metadata().object_store.as_ref(), config)
        .map_err(|refusal| Problem::wrong(refusal.message))
}

async fn create(client: Client, fields: &Fields) -> Answer<Plan> {
    let name = fields.topic.clone();
    let flags = [("--partitions", fields.partitions.as_str()), ("--replicas", &fields.replicas)];
    let (request, command) = with_settings(with_flags(Typed::new("topic create", &[&name]), &flags), fields)?;
    let partitions = number("Partitions", &fields.partitions, 1)?.unwrap_or(1);
    let config = new_config(partitions, number("Replicas", &fields.replicas, 1)?.unwrap_or(0), &request);
    create::check_name(&client.metadata(), &name)?;
    let replicas = create::planned_replicas(&client.metadata(), config)?;
    check_supported(
        &client,
        &with_defaults(config, replicas).map_err(|why| Problem::wrong(why.to_string()))?,
    )?;
    let create::Inherited { config: shown, note } = create::Inherited::of(&client, config).await?;
    let mut warnings = Vec::from_iter(note);
    warnings.extend(limits::warnings(&client, &[(name.clone(), shown)]).await);
    let what =
        format!("topic {name} with {} of {}", counted(partitions, "partition"), counted(replicas, "replica"));
    let undo = Vec::from_iter((!shown.is_protected).then(|| Typed::new("topic delete", &[&name])));
    let told = ChangeSummary {
        would: format!("create {what}"),
        done: format!("created {what}"),
        deletes: None,
        undo,
    };
    let plan = Plan::new(command, told.clone(), async move {
        let now = (
            create::planned_replicas(&client.metadata(), config)?,
            create::Inherited::of(&client, config).await?.config,
        );
        check_unchanged("A default of the cluster", &(replicas, shown), &now)?;
        client.admin().create_topic(name, config).await?;
        Ok(told)
    });
    Ok(Plan { warnings, ..plan })
}

async fn limit(client: Client, host: Host, fields: &Fields) -> Answer<Plan> {
    let (request, command) = with_settings(Typed::new("topic alter", &[&fields.topic]), fields)?;
    let request = AlterTopicRequest { name: fields.topic.clone(), ..request };
    // The controllers would refuse it only after the dry run.
    if let Some(config) =
        client.metadata().topic_by_name(&request.name).and_then(|topic| topic.shown_config())
    {
        altered(&config, &request).map_err(|why| Problem::wrong(why.to_string()))?;
    }
    check_supported(&client, &with_request(&TopicConfig::default(), &request))?;
    let alteration = Alteration::plan(&client, &host, request.clone()).await?;
    let before = alteration.before;
    let shown = alteration.run(&client, true).await?;
    let warnings = limits::warnings(&client, &[(request.name.clone(), shown.after)]).await;
    let plan = Plan::new(command, summary_of(&shown), async move {
        let alteration = Alteration::plan(&client, &host, request).await?;
        check_unchanged("The topic", &before, &alteration.before)?;
        Ok(summary_of(&alteration.run(&client, false).await?))
    });
    Ok(Plan { warnings, ..plan })
}

fn summary_of(altered: &Altered) -> ChangeSummary {
    let (said, losses) = (altered.said(), altered.losses());
    ChangeSummary {
        would: format!("alter {said}"),
        done: format!("altered {said}"),
        deletes: (!losses.is_empty()).then(|| losses.join("; ")),
        undo: altered.undo().into_iter().collect(),
    }
}

async fn trim(client: Client, host: Host, fields: &Fields) -> Answer<Plan> {
    let command =
        with_flags(Typed::new("topic trim", &[&fields.topic]), &[("--partition", &fields.partition)]);
    let (records, command) = match fields.before.trim() {
        "read" => (Records::Read, command.flags(" --read")),
        "all" => (Records::Before(Place::Latest), command.flags(" --all")),
        text => {
            let place = Place::in_utc(text).map_err(|why| Problem::wrong(format!("Before: {why}.")))?;
            (Records::Before(place), command.flag("--before", for_command(Some(place), text)))
        }
    };
    let partitions = Vec::from_iter(number("Partition", &fields.partition, 0)?);
    let trim = TopicTrim { topic: fields.topic.clone(), partitions, records };
    let planned = trim.plan(&client, &host, LEADER_WAIT_MAX).await?;
    Ok(Plan::new(command, planned.told.clone(), async move {
        planned.make(&client).await?;
        Ok(planned.told)
    }))
}

async fn reset(client: Client, host: Host, fields: &Fields) -> Answer<Plan> {
    let place = given("Continue at", &fields.to, Place::in_utc)?;
    let whole = |text: &str| text.parse::<i64>().map_err(|_| format!("'{text}' is not a whole number"));
    let to = match (place, given("Shift by", &fields.shift_by, whole)?) {
        (Some(place), None) => NewOffset::At(place),
        (None, Some(by)) => NewOffset::Shifted(by),
        _ => return Err(Problem::wrong("Give a position or a shift, not both.")),
    };
    let flags = [
        ("--topic", fields.topic.as_str()),
        ("--partition", &fields.partition),
        ("--to", &for_command(place, &fields.to)),
        ("--shift-by", &fields.shift_by),
    ];
    let command = with_flags(Typed::new("group reset", &[&fields.group]), &flags);
    let topic = given("Topic", &fields.topic, |topic| Ok(topic.to_owned()))?;
    let partitions = Vec::from_iter(number("Partition", &fields.partition, 0)?);
    if topic.is_none() && !partitions.is_empty() {
        return Err(Problem::wrong("A partition needs its topic."));
    }
    let wanted = Wanted { group: fields.group.clone(), topic, partitions, to };
    let planned = reset::plan(&client, &host, &wanted, LEADER_WAIT_MAX).await?;
    Ok(Plan::new(command, planned.told.clone(), async move {
        planned.make(&client).await?;
        Ok(planned.told)
    }))
}

async fn reclaim(client: Client, host: Host, fields: &Fields) -> Answer<Plan> {
    let target = given("Free space", &fields.target_free, given::size)?.map_or(0, |size| size.0);
    let volume = chosen(&client.metadata(), fields.spu, &fields.volume)?;
    let command = Typed::new("disk reclaim", &[]).flag("--spu", fields.spu).flag("--volume", &volume.path);
    let command = command.flag("--target-free", fields.target_free.trim());
    let shown = client.node(volume.spu).plan_reclaim(volume.volume_id.clone(), target).await?;
    let committed = in_time(host, committed_for(&client, std::iter::once(&shown))).await.ok();
    let planned = reclaim::Plan::new(&volume, shown.clone(), &client.metadata(), committed.as_ref());
    let mut warnings = reclaim_warnings(&planned);
    warnings
        .extend(committed.is_none().then(|| "It is not known which groups would lose records.".to_owned()));
    let (trims, image) = (trims_of(&shown), client.metadata());
    if trims.iter().any(|(it, _)| image.topics.get(&it.topic_id).is_some_and(TopicInfo::is_mirrored)) {
        return Err(Problem::wrong(format!("The console can't trim a mirrored topic. Run `{command}`.")));
    }
    let what = planned.deletes();
    let told = ChangeSummary {
        would: format!("delete {what}"),
        done: format!("began to delete {what}"),
        deletes: None,
        undo: Vec::new(),
    };
    let plan = Plan::new(command, told.clone(), async move {
        let (node, id) = (client.node(volume.spu), volume.volume_id);
        // The node would choose other records if the disk has filled since. So it gets no target that needs a trim.
        let needs_trim = !trims_of(&node.plan_reclaim(id.clone(), target).await?).is_empty();
        node.reclaim(id, if needs_trim { 0 } else { target }).await?;
        delete_before(&client, trims, "this disk").await?;
        Ok(told)
    });
    Ok(Plan { warnings, ..plan })
}

/// The new starts of the logs that lose unexpired records.
fn trims_of(plan: &PlanReclaimResponse) -> Vec<(PartitionId, Offset)> {
    let start = |log: &ReclaimOfLog| {
        let partition =
            PartitionId { topic_id: TopicId::from_slice(&log.topic_id).ok()?, index: log.partition };
        Some((partition, Offset::new(log.log_start_after).ok()?))
    };
    plan.logs.iter().filter(|log| log.reason() == ReclaimReason::Pressure).filter_map(start).collect()
}

fn reclaim_warnings(plan: &reclaim::Plan) -> Vec<String> {
    let mut warnings = Vec::new();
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
    warnings
}

async fn delete(client: Client, host: Host, topic: String) -> Answer<Plan> {
    client.metadata().topic_by_name(&topic).map(loss::check_unprotected).transpose()?;
    let told = summary_of_deletion(&client, &host, &topic).await;
    let plan = Plan::new(Typed::new("topic delete", &[&topic]), told, async move {
        let told = summary_of_deletion(&client, &host, &topic).await;
        client.admin().delete_topic(topic).await?;
        Ok(told)
    });
    // Otherwise nobody could delete a topic that floods a disk.
    Ok(Plan { warnings: vec!["Records that arrive after this dry run are deleted, too.".to_owned()], ..plan })
}

async fn summary_of_deletion(client: &Client, host: &Host, topic: &str) -> ChangeSummary {
    let loss = loss::loss(client, host, topic, None).await;
    ChangeSummary {
        would: format!("delete topic {topic}"),
        done: format!("deleted topic {topic}"),
        deletes: Some(format!("{}{}", loss.lost, loss.groups_in_words())),
        undo: Vec::new(),
    }
}

async fn delete_group(client: Client, host: Host, group: String) -> Answer<Plan> {
    let told = groups::delete(&client, &host, &group, None, true).await?;
    let shown = client.group(&group).committed().await?;
    Ok(Plan::new(Typed::new("group delete", &[&group]), told, async move {
        check_unchanged("The group", &shown, &client.group(&group).committed().await?)?;
        Ok(groups::delete(&client, &host, &group, None, false).await?)
    }))
}

async fn set_duty(client: Client, spu: SpuId, new: SpuDuty, command: &str) -> Answer<Plan> {
    let told = duty::set(&client, spu, new, false, true).await?;
    let command = Typed::new(command, &[&spu.to_string()]);
    Ok(Plan::new(command, told, async move { Ok(duty::set(&client, spu, new, false, false).await?) }))
}

async fn pause(client: Client, is_paused: bool, command: &str) -> Answer<Plan> {
    let told = moves::pause(&client, is_paused, true).await?;
    Ok(Plan::new(Typed::new(command, &[]), told, async move {
        Ok(moves::pause(&client, is_paused, false).await?)
    }))
}
