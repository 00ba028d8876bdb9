//! Users and permissions. An administrator sees all; other users see their own permissions.

use std::collections::BTreeSet;

use axum::extract::Query;
use axum::response::Response;
use maud::{Markup, html};
use plimsoll_client::{AccessRule, ChangeAccessResponse, Enforcement, Operation};
use plimsoll_proto::access::{Resource, operation_name};

use super::Asked;
use crate::layout::{Page, Section};
use crate::links;
use crate::parts::{field, paged, table, warning};
use crate::text::{counted, line};
use crate::visit::Visit;

pub(crate) async fn show(visit: Visit, Query(asked): Query<Asked>) -> Response {
    let body = if visit.scope.allows(Operation::Admin, Resource::Cluster) {
        (*visit.session.users().await).as_ref().map(|access| all(access, &asked)).map_err(Clone::clone)
    } else {
        Ok(
            html! { h1 { "Your permissions" } div.card id="own" { (permissions(visit.scope.rules().iter())) } },
        )
    };
    visit.show(body.map(|body| Page::live(Section::Users, "Users", body)))
}

fn all(access: &ChangeAccessResponse, asked: &Asked) -> Markup {
    let search = asked.search.trim().to_lowercase();
    let names: BTreeSet<&String> =
        access.users.iter().chain(access.rules.iter().map(|rule| &rule.user)).collect();
    let names: Vec<_> = names.into_iter().filter(|name| name.to_lowercase().contains(&search)).collect();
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
            @for name in shown {
                tr id={ "user-" (links::encoded(name)) } {
                    td.name { @if *name == "*" { em { "every user" } } @else { (line(name)) } }
                    td { @if access.users.contains(name) { "yes" } @else { "no" } }
                    td.name { (permissions(access.rules.iter().filter(|rule| rule.user == **name))) }
                }
            }
        }))
        (pages)
        p.dim { "Change them with " code { "plimsoll user" } " and " code { "plimsoll acl" } "." }
    }
}

fn permissions<'a>(rules: impl Iterator<Item = &'a AccessRule>) -> Markup {
    let mut rules = rules.peekable();
    html! {
        @if rules.peek().is_none() { span.dim { "none" } }
        @for rule in rules {
            div {
                strong { (rule.allow().map(operation_name).collect::<Vec<_>>().join(", ")) } " on "
                @match Resource::from_fields(&rule.topic, &rule.group) {
                    Resource::Cluster => "the cluster",
                    Resource::Topic(name) => { "topic " (line(name)) },
                    Resource::Group(name) => { "group " (line(name)) },
                    Resource::TransactionalId(name) => { "transactional id " (line(name)) },
                }
            }
        }
    }
}
