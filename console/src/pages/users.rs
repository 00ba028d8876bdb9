//! Users and permissions. An administrator sees all; other users see their own permissions.

use std::collections::BTreeMap;

use axum::extract::Query;
use axum::response::Response;
use maud::{Markup, html};
use plimsoll_client::{Acl, ChangeAccessResponse, Enforcement, Operation};
use plimsoll_proto::access::{Resource, operation_name};

use super::Asked;
use crate::layout::{Page, Section};
use crate::links;
use crate::parts::{field, paged, table, warning};
use crate::text::{counted, line};
use crate::visit::Visit;

/// For each user.
const RULES_SHOWN: usize = 200;

pub(crate) async fn show(visit: Visit, Query(asked): Query<Asked>) -> Response {
    let body = if visit.scope.allows(Operation::Admin, Resource::Cluster) {
        (*visit.session.users().await).as_ref().map(|access| all(access, &asked)).map_err(Clone::clone)
    } else {
        Ok(html! { h1 { "Your permissions" } div.card id="own" { (permissions(visit.scope.rules())) } })
    };
    visit.show(body.map(|body| Page::live(Section::Users, "Users", body)))
}

fn all(access: &ChangeAccessResponse, asked: &Asked) -> Markup {
    let search = asked.search.trim().to_lowercase();
    let mut owners: BTreeMap<_, Vec<Acl>> =
        access.users.iter().map(|name| ((false, name.clone()), Vec::new())).collect();
    for rule in access.all_rules() {
        owners.entry((rule.is_for_user_group, rule.user.clone())).or_default().push(rule);
    }
    let names: Vec<_> =
        owners.into_iter().filter(|((_, name), _)| name.to_lowercase().contains(&search)).collect();
    let (shown, pages) =
        paged(&names, &asked.page, |page| links::to("/users", &[("search", &asked.search), ("page", page)]));
    let unprotected = match access.enforcement() {
        Enforcement::Off => "Permissions are off: everyone who is let in may do everything.",
        Enforcement::Audit => "Permissions are only audited: everyone who is let in may do everything.",
        Enforcement::On | Enforcement::Unspecified => "",
    };
    html! {
        h1 { (counted(names.len(), "user")) }
        (warning("enforcement", unprotected))
        form.row id="search" role="search" { (field("Name contains", "search", &asked.search, "")) button { "Search" } }
        (table("users", &["User", "Has a password", "Permissions"], html! {
            @for ((is_group, name), rules) in shown {
                tr id={ (if *is_group { "group-" } else { "user-" }) (links::encoded(name)) } {
                    td.name { @if *is_group { em { "user group " } } @if name == "*" { em { "every user" } } @else { (line(name)) } }
                    td { @if !is_group && access.users.contains(name) { "yes" } @else { "no" } }
                    td.name { (permissions(rules.iter())) }
                }
            }
        }))
        (pages)
        p.dim { "Change them with " code { "plimsoll user" } " and " code { "plimsoll acl" } "." }
    }
}

fn permissions<'a>(rules: impl Iterator<Item = &'a Acl>) -> Markup {
    let mut rules = rules.peekable();
    html! {
        @if rules.peek().is_none() { span.dim { "none" } }
        @for rule in rules.by_ref().take(RULES_SHOWN) {
            div {
                strong { @if rule.denies { "denied: " } (rule.operations().map(operation_name).collect::<Vec<_>>().join(", ")) } " on "
                @match Resource::from_fields(&rule.topic, &rule.group) {
                    Resource::Cluster => "the cluster",
                    Resource::Topic(name) => { "topic " (line(name)) },
                    Resource::Group(name) => { "group " (line(name)) },
                    Resource::TransactionalId(name) => { "transactional id " (line(name)) },
                }
                @if !rule.host.is_empty() { " from " (line(&rule.host)) }
            }
        }
        @if let more @ 1.. = rules.count() { span.dim { "and " (more) " more" } }
    }
}
