//! Reading certificates, at the start and again.

use super::testing::{Authority, BEFORE_MS, Certificates, Issued, Wanted};
use super::*;
use crate::Host;

fn refusal(files: TlsFiles) -> String {
    Tls::load(files).expect_err("something is wrong").to_string()
}

#[test]
fn each_mistake_names_the_file_and_the_remedy() {
    let folder = Certificates::new();
    let authority = Authority::new("authority a");
    let good = folder.files("good", &authority.issue(&Wanted::server("a", &["a"])), &[&authority]);
    assert!(Tls::load(good.clone()).is_ok_and(|tls| tls.expires_ms().is_some()));
    assert!(Tls::load(TlsFiles::new(&good.ca)).is_ok_and(|tls| tls.expires_ms().is_none()));

    let other = folder.files("other", &authority.issue(&Wanted::client("b")), &[&authority]);
    let expired = folder.files("old", &authority.issue(&Wanted::client("c").expired()), &[&authority]);
    let foreign = Authority::new("authority b").issue(&Wanted::client("d"));
    let foreign = folder.files("foreign", &foreign, &[&authority]);
    let text = folder.write("text.pem", "hello");
    for (files, named) in [
        (TlsFiles { ca: folder.folder().join("absent.pem"), ..good.clone() }, "absent.pem"),
        (TlsFiles { ca: text.clone(), ..good.clone() }, "text.pem has no certificate"),
        (TlsFiles { cert: Some(text.clone()), ..good.clone() }, "text.pem has no certificate"),
        (TlsFiles { key: Some(text), ..good.clone() }, "text.pem has no private key"),
        (TlsFiles { key: None, ..good.clone() }, "belong together"),
        (TlsFiles { key: other.key, ..good }, "other-key.pem is not the key of"),
        (expired, "old.pem has expired; make a new one"),
        (foreign, "foreign.pem was signed by another authority"),
    ] {
        let said = refusal(files);
        assert!(said.contains(named), "{named}: {said}");
    }
}

#[test]
fn a_server_takes_an_ordinary_certificate_or_names_what_it_lacks() {
    use rcgen::ExtendedKeyUsagePurpose::ServerAuth;
    let (folder, root) = (Certificates::new(), Authority::new("root"));
    let (middle, old) =
        (Authority::until("middle", 3000, Some(&root)), Authority::until("old", 2001, Some(&root)));
    let listed = Servers::Named(vec!["*.log.example".parse().expect("a name")]);
    let load = |issued: &Issued, servers: &Servers| {
        Tls::load_for_server(folder.files("own", issued, &[&root]), servers.clone(), None)
    };
    let usual = || Wanted::ordinary("", &["n1.log.example"]);
    let chain = |wanted: Wanted| middle.issue(&wanted).with(&middle);
    for servers in [&listed, &Servers::Own] {
        load(&chain(usual()), servers).expect("as cert-manager issues it");
    }
    let leaf = middle.issue(&usual());
    for (issued, named) in [
        (chain(Wanted::ordinary("a", &["www.example"])), "is for www.example, but nothing marks it"),
        (chain(usual().used_for(&[ServerAuth])), "lacks the extended key usage clientAuth"),
        (chain(Wanted::client("app")), "lacks the extended key usage serverAuth"),
        (chain(Wanted::ordinary("n1.log.example", &[])), "no DNS name and no IP address"),
        (
            Issued { cert: middle.pem() + &leaf.cert, key: leaf.key.clone() },
            "is that of the authority 'middle'",
        ),
        (leaf, "the CA file lacks 'middle'"),
        (old.issue(&usual()).with(&old), "the authority 'old', whose certificate has expired"),
    ] {
        let said = load(&issued, &listed).expect_err(named).to_string();
        assert!(said.contains(named), "{named}: {said}");
    }
}

#[test]
fn a_certificate_ends_with_the_first_authority_above_it() {
    let folder = Certificates::new();
    let ends = |authority: &Authority| CertificateFacts::of_pem(authority.pem().as_bytes())[0].expires_ms;
    // It has signed nothing, although it has the name of the root.
    let unrelated = Authority::until("root", 3500, None);
    for (root_year, middle_year) in [(2900, 2800), (2800, 2900)] {
        let root = Authority::until("root", root_year, None);
        let middle = Authority::until("middle", middle_year, Some(&root));
        let issued = middle.issue(&Wanted::client("a")).with(&middle);
        let tls = folder.load("own", &issued, &[&unrelated, &root]);
        assert_eq!(tls.expires_ms(), Some(ends(&root).min(ends(&middle))));
    }
}

#[tokio::test]
async fn a_renewal_that_is_no_certificate_of_a_server_is_not_taken() {
    let (folder, authority) = (Certificates::new(), Authority::new("root"));
    let files = folder.files("own", &authority.issue(&Wanted::server("a", &["a"])), &[&authority]);
    let tls = Tls::load_for_server(files, Servers::Named(Vec::new()), None).expect("it has the URI");
    let (clock, log) = (Clock::real(), LogBudget::new());
    for (wanted, in_use) in [(Wanted::ordinary("b", &["a"]), "a"), (Wanted::server("c", &["a"]), "c")] {
        folder.files("own", &authority.issue(&wanted), &[&authority]);
        let mut seen = None;
        tls.shared.look(&mut seen, &clock, &log).await;
        tls.shared.look(&mut seen, &clock, &log).await;
        assert_eq!(tls.certificate().expect("one is in use").owner.name(), in_use);
    }
}

#[test]
fn a_server_needs_all_its_files() {
    let path = Path::new("a.pem");
    let files = TlsFiles::of_server(Some(path), Some(path), Some(path), true);
    assert!(files.is_ok_and(|files| files.is_some_and(|files| files.optional)));
    assert_eq!(TlsFiles::of_server(None, None, None, false), Ok(None));
    for (ca, cert, optional) in [(None, Some(path), false), (Some(path), None, false), (None, None, true)] {
        assert!(TlsFiles::of_server(ca, cert, None, optional).is_err(), "{ca:?} {cert:?} {optional}");
    }
}

/// Waits until the certificate in use ends at this time.
async fn until(tls: &Tls, clock: &Clock, expires_ms: Option<u64>) -> bool {
    let changed = async {
        while tls.expires_ms() != expires_ms {
            clock.sleep(Duration::from_millis(20)).await;
        }
    };
    clock.timeout(Duration::from_secs(30), changed).await.is_ok()
}

#[tokio::test(start_paused = true)]
async fn new_files_are_taken_and_broken_ones_are_not() {
    let (folder, host) = (Certificates::new(), Host::real());
    let authority = Authority::new("authority a");
    let expired = authority.issue(&Wanted::client("a").expired());
    let files = folder.files("own", &expired, &[&authority]);
    let tls = Tls::load_at(files.clone(), BEFORE_MS).expect("good in those days");
    let before = tls.expires_ms();
    tls.follow(&host.clock, &host.tasks);

    let new = authority.issue(&Wanted::client("a"));
    let after = CertificateFacts::of_pem(new.cert.as_bytes()).first().map(|facts| facts.expires_ms);
    assert!(before.is_some() && before != after);
    // The certificate alone does not fit the old key.
    folder.write("own.pem", &new.cert);
    host.clock.sleep(LOOK_PAUSE * 3).await;
    assert_eq!(tls.expires_ms(), before);
    folder.write("own-key.pem", &new.key);
    assert!(until(&tls, &host.clock, after).await, "the new certificate is not in use");
}
