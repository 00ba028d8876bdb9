//! DescribeClientQuotas and AlterClientQuotas.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::alter_client_quotas_request::{EntryData, OpData};
use kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use kafka_protocol::messages::describe_client_quotas_response::{self as described, ValueData};
use kafka_protocol::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, DescribeClientQuotasRequest,
    DescribeClientQuotasResponse, alter_client_quotas_response as altered,
};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::quota::{self, CHANGES_MAX, DEFAULT};
use plimsoll_proto::v1::{ChangeQuotasRequest, Quota};

use super::Refused;
use crate::broker::Broker;
use crate::wire::text::text;

const USER: &str = "user";
const CLIENT_ID: &str = "client-id";
/// No quota here has this kind of name.
const IP: &str = "ip";
const PRODUCE: &str = "producer_byte_rate";
const FETCH: &str = "consumer_byte_rate";
/// Limits that Apache Kafka has for the same names. Tools remove them whether they are set or not.
const OTHER_LIMITS: [&str; 2] = ["request_percentage", "controller_mutation_rate"];

/// Kinds of matches in a filter.
const EXACT: i8 = 0;
const IS_DEFAULT: i8 = 1;
const ANY: i8 = 2;

fn invalid(message: impl Into<String>) -> Refused {
    Refused::new(Code::InvalidRequest, message)
}

fn names(quota: &Quota) -> impl Iterator<Item = (&'static str, &str)> {
    [(USER, &quota.user), (CLIENT_ID, &quota.client_id)]
        .into_iter()
        .filter_map(|(kind, name)| Some((kind, name.as_deref()?)))
}

/// Kafka's protocol has no name for a default.
fn unless_default(name: &str) -> Option<&str> {
    (name != DEFAULT).then_some(name)
}

pub(crate) fn describe(
    image: &MetadataImage,
    request: &DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
    if let Err(refused) = check_filter(&request.components) {
        return not_described(refused);
    }
    let is_wanted = |quota: &&Quota| {
        let has = |wanted: &ComponentData| names(quota).any(|(kind, name)| matches(wanted, kind, name));
        request.components.iter().all(has)
            && (!request.strict || names(quota).count() == request.components.len())
    };
    let entries = image.quotas.all().iter().filter(is_wanted).map(entry).collect();
    DescribeClientQuotasResponse::default().with_error_message(None).with_entries(Some(entries))
}

pub(crate) fn not_described(refused: Refused) -> DescribeClientQuotasResponse {
    let answer = DescribeClientQuotasResponse::default().with_error_code(refused.code);
    answer.with_error_message(refused.text()).with_entries(None)
}

fn check_filter(components: &[ComponentData]) -> Result<(), Refused> {
    for (at, component) in components.iter().enumerate() {
        let kind = &*component.entity_type;
        if kind.is_empty() || components[..at].iter().any(|earlier| *earlier.entity_type == *kind) {
            return Err(invalid("each part of a filter needs an entity type of its own"));
        }
        if ![USER, CLIENT_ID, IP].contains(&kind) {
            return Err(Refused::new(Code::UnsupportedVersion, "the entity types are user and client-id"));
        }
        if !matches!((component.match_type, &component._match), (EXACT, Some(_)) | (IS_DEFAULT | ANY, None)) {
            return Err(invalid("a filter names one entity, or asks for the default or for all"));
        }
        if kind == IP && components.len() > 1 {
            return Err(invalid("a filter for an address can't have other parts"));
        }
    }
    Ok(())
}

fn matches(wanted: &ComponentData, kind: &str, name: &str) -> bool {
    *wanted.entity_type == *kind
        && (wanted.match_type == ANY || wanted._match.as_deref() == unless_default(name))
}

#[expect(clippy::cast_precision_loss, reason = "the protocol has only doubles; they are exact up to 8 PiB/s")]
fn entry(quota: &Quota) -> described::EntryData {
    let entity = names(quota).map(|(kind, name)| {
        let entity = described::EntityData::default().with_entity_type(text(kind));
        entity.with_entity_name(unless_default(name).map(text))
    });
    let limits = [(PRODUCE, quota.produce_bytes_per_s), (FETCH, quota.fetch_bytes_per_s)].into_iter();
    let values = limits
        .filter_map(|(key, limit)| Some(ValueData::default().with_key(text(key)).with_value(limit? as f64)));
    described::EntryData::default().with_entity(entity.collect()).with_values(values.collect())
}

pub(crate) async fn alter(broker: &Broker, request: AlterClientQuotasRequest) -> AlterClientQuotasResponse {
    let mut results = changes(&request.entries);
    let mut version = 0;
    for results in results.chunks_mut(CHANGES_MAX) {
        let changes: Vec<Quota> = results.iter().flatten().cloned().collect();
        if changes.is_empty() {
            continue;
        }
        match send(broker, ChangeQuotasRequest { changes, dry_run: request.validate_only }).await {
            Ok(changed) => version = changed,
            Err(refused) => {
                results.iter_mut().filter(|one| one.is_ok()).for_each(|one| *one = Err(refused.clone()))
            }
        }
    }
    broker.controllers.visible(version).await;
    altered(request.entries.into_iter().zip(results.into_iter().map(Result::err)))
}

async fn send(broker: &Broker, request: ChangeQuotasRequest) -> Result<u64, Refused> {
    let changed = broker.controllers.call(|mut admin| {
        let request = request.clone();
        async move { admin.change_quotas(request).await }
    });
    Ok(changed.await?.version)
}

/// The answer for entries, each with its refusal if it has one.
pub(crate) fn altered(
    entries: impl Iterator<Item = (EntryData, Option<Refused>)>,
) -> AlterClientQuotasResponse {
    let one = |(entry, refused): (EntryData, Option<Refused>)| {
        let entity = entry.entity.into_iter().map(|part| {
            altered::EntityData::default()
                .with_entity_type(part.entity_type)
                .with_entity_name(part.entity_name)
        });
        let answer = altered::EntryData::default().with_entity(entity.collect());
        let answer = answer.with_error_code(refused.as_ref().map_or(0, |refused| refused.code));
        answer.with_error_message(refused.and_then(Refused::text))
    };
    AlterClientQuotasResponse::default().with_entries(entries.map(one).collect())
}

fn changes(entries: &[EntryData]) -> Vec<Result<Quota, Refused>> {
    let changes: Vec<_> = entries.iter().map(change).collect();
    let key = |quota: &Quota| (quota.user.clone(), quota.client_id.clone());
    let mut counts = BTreeMap::<_, usize>::new();
    changes.iter().flatten().for_each(|quota| *counts.entry(key(quota)).or_default() += 1);
    let once = |quota| {
        if counts[&key(&quota)] == 1 { Ok(quota) } else { Err(invalid("the request has this entity twice")) }
    };
    changes.into_iter().map(|change| change.and_then(once)).collect()
}

fn change(entry: &EntryData) -> Result<Quota, Refused> {
    let mut change = Quota::default();
    for part in &entry.entity {
        let field = match &*part.entity_type {
            USER => &mut change.user,
            CLIENT_ID => &mut change.client_id,
            _ => return Err(invalid("the entity types are user and client-id")),
        };
        if part.entity_name.as_deref() == Some(DEFAULT) {
            return Err(invalid("the name * stands for the default here; ask for the default instead"));
        }
        if field.replace(part.entity_name.as_deref().unwrap_or(DEFAULT).to_owned()).is_some() {
            return Err(invalid("the entity has a type twice"));
        }
    }
    quota::check_names(&change).map_err(|error| invalid(error.to_string()))?;
    for op in &entry.ops {
        let field = match &*op.key {
            PRODUCE => &mut change.produce_bytes_per_s,
            FETCH => &mut change.fetch_bytes_per_s,
            other if op.remove && OTHER_LIMITS.contains(&other) => continue,
            _ => return Err(invalid(format!("the quotas are {PRODUCE} and {FETCH}"))),
        };
        if field.replace(limit(op)?).is_some() {
            return Err(invalid(format!("the entry has {} twice", &*op.key)));
        }
    }
    Ok(change)
}

/// In a change, 0 removes the limit.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the number is whole and in range"
)]
fn limit(op: &OpData) -> Result<u64, Refused> {
    /// The largest long of Java, as a double.
    const LARGEST: f64 = 9_223_372_036_854_775_808.0;
    match op.value {
        _ if op.remove => Ok(0),
        value if (1.0..=LARGEST).contains(&value) && value.fract() == 0.0 => Ok(value as u64),
        _ => Err(invalid(format!("{} must be a whole number from 1", &*op.key))),
    }
}
