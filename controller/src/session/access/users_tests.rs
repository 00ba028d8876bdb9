//! Changes of users and permissions, without Raft.

use super::*;

fn rule(user: &str, topic: &str, allow: &[Operation]) -> v1::AccessRule {
    let allow = allow.iter().map(|operation| i32::from(*operation)).collect();
    v1::AccessRule { user: user.to_owned(), topic: topic.to_owned(), group: String::new(), allow }
}

fn with(rules: Vec<v1::AccessRule>) -> Access {
    Access::from_wire(v1::Access { rules, ..v1::Access::default() }).expect("sound")
}

fn user(name: &str, admin: bool) -> Asked {
    let verifier = Verifier::new("correct horse", [1; 16]).expect("a good password");
    Asked::SetUser(v1::SetUser { user: Some(verifier.to_wire(name)), admin })
}

#[test]
fn permissions_on_the_same_names_are_one_rule() {
    use Operation::{Consume, Produce};
    let mut access = with(Vec::new());
    for (asked, rules) in [
        (Asked::AddRule(rule("a", "t", &[Produce])), vec![rule("a", "t", &[Produce])]),
        (Asked::AddRule(rule("a", "t", &[Consume, Produce])), vec![rule("a", "t", &[Produce, Consume])]),
        (Asked::RemoveRule(rule("a", "t", &[Produce])), vec![rule("a", "t", &[Consume])]),
        (Asked::RemoveRule(rule("a", "t", &[Consume])), vec![]),
    ] {
        access = changed(&access, &asked).expect("good");
        assert_eq!(access.to_wire().rules, rules, "{}", done(&asked));
    }
    let access = with(vec![rule("a", "t", &[Produce])]);
    for (asked, named) in [
        (Asked::RemoveRule(rule("a", "t", &[Consume])), "this permission does not exist"),
        (Asked::RemoveRule(rule("a", "t", &[])), "this permission does not exist"),
        (Asked::RemoveRule(rule("b", "t", &[Produce])), "this permission does not exist"),
        (Asked::DeleteUser("b".to_owned()), "user 'b' does not exist"),
        (Asked::AddRule(rule("a", "", &[Produce])), "on topics"),
        (user("a\nb", false), "a user name"),
        (Asked::SetUser(v1::SetUser::default()), "no user"),
    ] {
        let refused = changed(&access, &asked).expect_err(named);
        assert!(refused.message.contains(named), "{}", refused.message);
    }
}

#[test]
fn a_deleted_user_leaves_no_permission() {
    let access = changed(&with(vec![rule("b", "t", &[Operation::Produce])]), &user("a", true));
    let access = access.expect("a new user");
    assert!(access.users().contains_key("a") && access.to_wire().rules.len() == 2);
    let access = changed(&access, &Asked::DeleteUser("a".to_owned())).expect("it is there");
    assert!(access.users().is_empty());
    assert_eq!(access.to_wire().rules, [rule("b", "t", &[Operation::Produce])]);
}

#[test]
fn the_salts_of_unknown_names_outlast_all_changes() {
    let after = |before: &Access, asked: Asked| {
        let access = changed(before, &asked).expect("a change");
        Access::from_wire(with_secret(access.to_wire()).expect("random numbers")).expect("sound")
    };
    let first = after(&with(Vec::new()), user("a", true));
    let salt = first.decoy_salt("nobody");
    assert_ne!(salt, first.decoy_salt("nobody2"));
    let mut later = first;
    for asked in [user("b", false), Asked::DeleteUser("b".to_owned()), Asked::DeleteUser("a".to_owned())] {
        later = after(&later, asked);
        assert_eq!(later.decoy_salt("nobody"), salt);
    }
    assert!(!later.is_on());
    let other = after(&with(Vec::new()), user("a", true));
    assert_ne!(other.decoy_salt("nobody"), salt, "each cluster has its own secret");
}

fn edits(grant: Vec<v1::AccessRule>, revoke: Vec<v1::AccessRule>) -> Asked {
    Asked::Edits(v1::AccessEdits { grant, revoke, credentials: Vec::new(), ..Default::default() })
}

#[test]
fn permissions_are_prepared_in_the_audit_mode_and_enforced_with_an_administrator() {
    use v1::Enforcement::{Audit, Off, On};
    let jane = Caller::user("Jane Doe");
    let (app, admin) = (rule("app", "t", &[Operation::Produce]), administrator("Jane Doe"));
    let mut access = with(Vec::new());
    for (asked, expected) in [
        (Asked::SetAudit(false), Err("no permissions to enforce")),
        (edits(vec![app.clone()], Vec::new()), Err("permissions are off")),
        (Asked::AuditIfOff(true), Ok(Audit)),
        (edits(vec![app.clone()], Vec::new()), Ok(Audit)),
        (edits(Vec::new(), vec![app.clone()]), Ok(Audit)),
        (Asked::AddRule(app.clone()), Ok(Audit)),
        (Asked::SetAudit(false), Err("--user 'Jane Doe' --allow admin")),
        (Asked::AddRule(admin.clone()), Ok(Audit)),
        (Asked::SetAudit(false), Ok(On)),
        (Asked::AuditIfOff(true), Ok(On)),
        (edits(Vec::new(), vec![admin.clone()]), Err("administrators")),
        (Asked::SetAudit(true), Ok(Audit)),
        (Asked::RemoveRule(admin), Ok(Audit)),
        (Asked::RemoveRule(app), Ok(Off)),
    ] {
        let after = changed(&access, &asked)
            .and_then(|after| keeps_an_administrator(&access, &after, &jane).map(|()| after));
        match (after, expected) {
            (Ok(after), Ok(expected)) if after.enforcement() == expected => access = after,
            (Err(refused), Err(words)) if refused.message.contains(words) => {}
            (found, _) => panic!("{}: {found:?}", done(&asked)),
        }
    }
}

#[test]
fn an_edit_may_be_repeated_and_takes_only_what_it_names() {
    use Operation::{AddPartitions, Alter, AlterConfigs, Consume, Produce};
    let mut access = with(vec![administrator("ops"), rule("a", "t", &[Produce, Alter])]);
    for (asked, left) in [
        (edits(vec![rule("a", "t", &[Consume])], vec![rule("a", "t", &[Produce])]), &[Consume, Alter][..]),
        (edits(Vec::new(), vec![rule("a", "t", &[AlterConfigs])]), &[Consume, AddPartitions]),
    ] {
        for _ in 0..2 {
            access = changed(&access, &asked).expect("good");
            assert_eq!(access.to_wire().rules[0], rule("a", "t", left));
        }
    }
    access = changed(&access, &user("a", false)).expect("a user");
    for (mechanism, left) in
        [(Mechanism::Sha256, Some(1)), (Mechanism::Sha256, Some(1)), (Mechanism::Sha512, None)]
    {
        let edit = v1::CredentialEdit { user: "a".to_owned(), edit: Some(Edit::Delete(mechanism.to_wire())) };
        let asked = Asked::Edits(v1::AccessEdits { credentials: vec![edit], ..v1::AccessEdits::default() });
        access = changed(&access, &asked).expect("good");
        assert_eq!(access.users().get("a").map(|verifier| verifier.credentials().len()), left);
        assert_eq!(access.to_wire().rules.len(), 2, "its permissions stay");
    }
}

#[test]
fn nobody_locks_the_cluster_or_himself_out() {
    let admin = |name: &str| rule(name, "", &[Operation::Admin]);
    let (none, alice) = (with(Vec::new()), with(vec![admin("alice")]));
    let two = with(vec![admin("alice"), admin("bob")]);
    let app = || rule("app", "t", &[Operation::Produce]);
    let with_app = with(vec![admin("alice"), app()]);
    let by = |name: &str| Caller::user(name);
    let server = Caller::Server("c1".to_owned());
    let gone = |name: &str| Asked::DeleteUser(name.to_owned());
    for (before, asked, caller, refused) in [
        (&none, Asked::AddRule(app()), by("alice"), Some("--user alice --allow admin")),
        (&none, user("app", false), by("alice"), Some("--user alice --allow admin")),
        (&none, Asked::AddRule(admin("bob")), by("alice"), Some("--user alice --allow admin")),
        (&none, Asked::AddRule(admin("alice")), by("alice"), None),
        (&none, Asked::AddRule(admin("bob")), server.clone(), None),
        // The certificate of alice would be worth nothing for the next command.
        (&none, user("bob", true), by("alice"), Some("--user alice --allow admin")),
        (&none, user("alice", true), by("alice"), None),
        (&none, user("bob", true), server.clone(), None),
        (&none, user("bob", false), server.clone(), Some("--admin")),
        (&alice, user("bob", true), by("alice"), None),
        (&alice, Asked::AddRule(app()), by("alice"), None),
        (&with_app, gone("alice"), by("alice"), Some("last administrator")),
        (&with_app, gone("alice"), server, Some("last administrator")),
        (&two, gone("alice"), by("alice"), Some("another administrator")),
        (&two, gone("bob"), by("alice"), None),
        // Without any user or rule, permissions are off.
        (&alice, gone("alice"), by("alice"), None),
    ] {
        let after = changed(before, &asked).expect("a change");
        let found = keeps_an_administrator(before, &after, &caller).err();
        let text = found.map(|detail| detail.message);
        assert_eq!(text.is_some(), refused.is_some(), "{caller} {}: {text:?}", done(&asked));
        assert!(text.unwrap_or_default().contains(refused.unwrap_or_default()));
    }
}

#[test]
fn fifty_thousand_rules_fit_and_a_change_names_only_its_own() {
    let one = |n: u32| {
        rule(
            &format!("CN=service-{},OU=prod,O=Example", n % 500),
            &format!("orders.europe.{n}"),
            &[Operation::Produce],
        )
    };
    let before = with((1..50_000).map(one).collect());
    let full = changed(&before, &Asked::AddRule(one(0))).expect("the last one");
    assert_eq!(full.rules().changes_since(before.rules()), [one(0).into()]);
    assert!(changed(&full, &Asked::AddRule(one(50_000))).expect_err("too many").message.contains("50,000"));
}

#[test]
fn a_deleted_user_keeps_its_denials() {
    let denial = v1::Acl::from(rule("a", "t", &[Operation::Produce])).denying();
    let access = changed(&with(vec![rule("a", "*", &[Operation::All])]), &Asked::AddAcl(denial.clone()));
    let access = changed(&access.expect("sound"), &Asked::DeleteUser("a".to_owned())).expect("it is there");
    assert!(access.rules().iter().eq([&denial]));
}
