//! `plimsoll auth`: the settings by which the cluster finds out who calls.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use plimsoll_client::{CertificateName, Enforcement, LoginSettings, TokenIssuer};
use plimsoll_host::Host;
use serde::Serialize;

use crate::change::{Change, ChangeArgs};
use crate::commands::acl::changeable;
use crate::connect::{ConnectArgs, QueryArgs};
use crate::exit::{Code, Failure, Outcome};
use crate::given;
use crate::output::{one_cell, print, say, table};
use crate::typed::Typed;

const PARTS: [(&str, CertificateName); 3] = [
    ("common-name", CertificateName::CommonName),
    ("subject", CertificateName::Subject),
    ("uri", CertificateName::Uri),
];

#[derive(Debug, Subcommand)]
pub(crate) enum AuthCommand {
    /// Shows the settings for certificates and tokens
    Show(QueryArgs),
    /// Shows the user, the groups and the address that the cluster sees for you
    Whoami(QueryArgs),
    /// Chooses the part of a client's certificate that names its user
    Certificates(Edit<CertificateArgs>),
    /// Accepts the tokens of an identity provider, or replaces its settings
    SetIssuer(Box<Edit<IssuerArgs>>),
    /// Stops accepting the tokens of an identity provider, and ends their logins
    RemoveIssuer(Edit<UrlArgs>),
    /// Sets the addresses of consoles that may name the address of a browser
    Proxies(Edit<ProxyArgs>),
}

#[derive(Debug, Args)]
pub(crate) struct Edit<T: Args> {
    #[command(flatten)]
    wanted: T,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Debug, Args)]
pub(crate) struct CertificateArgs {
    /// The part; Apache Kafka takes the subject, and SPIFFE has a URI
    #[arg(long, value_name = "PART", value_parser = PARTS.map(|(word, _)| word))]
    name: String,
    /// Rewrites that name, as Kafka's ssl.principal.mapping.rules do
    #[arg(long, value_name = "RULES")]
    mapping_rules: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct IssuerArgs {
    /// The issuer, exactly as its tokens have it in the claim iss
    url: String,
    /// Tokens must have this value in the claim aud
    #[arg(long, value_name = "NAME")]
    audience: String,
    /// Stands before the names of its users and groups; with '', a token can be any user of the cluster
    #[arg(long, value_name = "TEXT", default_value = "sso:")]
    prefix: String,
    /// Claim with the name of the user
    #[arg(long, value_name = "NAME", default_value = "sub")]
    user_claim: String,
    /// Claim with the groups of the user, such as groups or realm_access.roles
    #[arg(long, value_name = "NAME")]
    groups_claim: Option<String>,
    /// Address of its keys (JWKS) [default: the one that the issuer publishes]
    #[arg(long, value_name = "URL")]
    keys_url: Option<String>,
    /// File with its keys (JWKS), for servers that can't reach it; the cluster keeps a copy
    #[arg(long, value_name = "FILE", conflicts_with_all = ["keys_url", "ca"])]
    keys_file: Option<PathBuf>,
    /// File with the authority of its certificate; the cluster keeps a copy [default: those of each machine]
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct UrlArgs {
    /// The issuer
    url: String,
}

#[derive(Debug, Args)]
pub(crate) struct ProxyArgs {
    /// IP addresses or networks; every user who connects from there can claim any address
    #[arg(value_name = "ADDRESS", value_parser = given::network, required_unless_present = "none")]
    addresses: Vec<String>,
    /// Trusts no console
    #[arg(long, conflicts_with = "addresses")]
    none: bool,
}

/// An edit of the settings.
struct Edited {
    /// The end of a sentence that begins with "set".
    what: String,
    undo: Option<Typed>,
}

pub(crate) async fn run(command: AuthCommand, host: &Host) -> Outcome {
    match command {
        AuthCommand::Show(args) => show(args, host).await,
        AuthCommand::Whoami(args) => whoami(args, host).await,
        AuthCommand::Certificates(args) => args.make(host, certificates).await,
        AuthCommand::SetIssuer(args) => args.make(host, set_issuer).await,
        AuthCommand::RemoveIssuer(args) => args.make(host, remove_issuer).await,
        AuthCommand::Proxies(args) => args.make(host, proxies).await,
    }
}

impl<T: Args> Edit<T> {
    async fn make(self, host: &Host, edit: fn(T, &mut LoginSettings) -> Result<Edited, Failure>) -> Outcome {
        let admin = self.connect.connect(host).await?.admin();
        let before = changeable(&admin).await?.logins.unwrap_or_default();
        let mut after = before.clone();
        let Edited { what, undo } = edit(self.wanted, &mut after)?;
        let has_issuers = !after.issuers.is_empty();
        if admin.set_logins(before, after, self.change.dry_run).await?.enforcement() != Enforcement::On
            && has_issuers
        {
            say(
                "permissions are not enforced: everyone with a token may do everything; see `plimsoll acl --help`",
            );
        }
        let text = format!("set {}", one_cell(&what));
        Change::new(self.change, &text, &text).undo_all(undo).print(self.change)
    }
}

fn part(logins: &LoginSettings) -> &'static str {
    PARTS.into_iter().find(|(_, part)| *part == logins.certificate_name()).map_or("", |(word, _)| word)
}

fn listed(names: &[String]) -> String {
    if names.is_empty() { "none".to_owned() } else { names.join(", ") }
}

fn with_flags<const N: usize>(command: Typed, flags: [(&str, &str); N]) -> Typed {
    flags
        .into_iter()
        .filter(|(_, value)| !value.is_empty())
        .fold(command, |it, (flag, value)| it.flag(flag, value))
}

fn certificates(args: CertificateArgs, logins: &mut LoginSettings) -> Result<Edited, Failure> {
    let flags = [("--name", part(logins)), ("--mapping-rules", &logins.mapping_rules)];
    let undo = Some(with_flags(Typed::new("auth certificates", &[]), flags));
    logins.set_certificate_name(PARTS.into_iter().find(|(word, _)| *word == args.name).unwrap_or_default().1);
    logins.mapping_rules = args.mapping_rules.unwrap_or_default();
    Ok(Edited { what: format!("the user of a certificate to its {}", args.name), undo })
}

fn read(path: Option<&Path>) -> Result<String, Failure> {
    let Some(path) = path else { return Ok(String::new()) };
    let wrong = |why: String| Failure::new(Code::Configuration, format!("{}: {why}", path.display()));
    let text = plimsoll_host::text::read(path).map_err(|error| wrong(error.to_string()))?;
    if text.is_empty() { Err(wrong("it is empty".to_owned())) } else { Ok(text) }
}

fn take_issuer(logins: &mut LoginSettings, url: &str) -> Option<TokenIssuer> {
    logins.issuers.extract_if(.., |issuer| issuer.url == url).next()
}

/// `None` if the command would need files.
fn command_for(issuer: TokenIssuer) -> Option<Typed> {
    let command = Typed::new("auth set-issuer", &[&issuer.url]).flag("--prefix", &issuer.prefix);
    let flags = [
        ("--audience", &*issuer.audience),
        ("--user-claim", &issuer.user_claim),
        ("--groups-claim", &issuer.groups_claim),
        ("--keys-url", &issuer.keys_url),
    ];
    (issuer.keys.is_empty() && issuer.ca.is_empty()).then(|| with_flags(command, flags))
}

fn set_issuer(args: IssuerArgs, logins: &mut LoginSettings) -> Result<Edited, Failure> {
    let undo = take_issuer(logins, &args.url)
        .map_or(Some(Typed::new("auth remove-issuer", &[&args.url])), command_for);
    let what = format!("the issuer {}; its users are called {}NAME", args.url, args.prefix);
    if let Some(other) = logins.issuers.iter().find(|other| other.prefix == args.prefix) {
        say(format!(
            "{} has the same prefix, so each issuer can name the users of the other",
            one_cell(&other.url)
        ));
    }
    logins.issuers.push(TokenIssuer {
        url: args.url,
        audience: args.audience,
        keys_url: args.keys_url.unwrap_or_default(),
        keys: read(args.keys_file.as_deref())?,
        ca: read(args.ca.as_deref())?,
        user_claim: args.user_claim,
        groups_claim: args.groups_claim.unwrap_or_default(),
        prefix: args.prefix,
    });
    Ok(Edited { what, undo })
}

fn remove_issuer(args: UrlArgs, logins: &mut LoginSettings) -> Result<Edited, Failure> {
    let why = "the cluster has no such issuer\nlist the issuers with `plimsoll auth show`";
    let removed = take_issuer(logins, &args.url).ok_or_else(|| Failure::new(Code::NotFound, why))?;
    let left: Vec<String> = logins.issuers.iter().map(|issuer| issuer.url.clone()).collect();
    Ok(Edited { what: format!("the issuers to: {}", listed(&left)), undo: command_for(removed) })
}

fn proxies(args: ProxyArgs, logins: &mut LoginSettings) -> Result<Edited, Failure> {
    let before: Vec<&str> = logins.trusted_proxies.iter().map(String::as_str).collect();
    let undo = Typed::new("auth proxies", &before).flags(if before.is_empty() { " --none" } else { "" });
    logins.trusted_proxies = args.addresses;
    Ok(Edited {
        what: format!("the trusted proxies to: {}", listed(&logins.trusted_proxies)),
        undo: Some(undo),
    })
}

#[derive(Serialize)]
struct Settings {
    certificate_name: &'static str,
    mapping_rules: String,
    trusted_proxies: Vec<String>,
    issuers: Vec<Issuer>,
}

#[derive(Serialize)]
struct Issuer {
    url: String,
    audience: String,
    prefix: String,
    user_claim: String,
    groups_claim: String,
    /// A URL, `published` or `stored`.
    keys: String,
}

async fn show(args: QueryArgs, host: &Host) -> Outcome {
    let logins = args.connect.connect(host).await?.admin().access().await?.logins.unwrap_or_default();
    let issuer = |TokenIssuer { url, audience, prefix, user_claim, groups_claim, keys, keys_url, .. }| {
        let keys = match (&*keys, &*keys_url) {
            ("", "") => "published",
            ("", url) => url,
            _ => "stored",
        };
        Issuer { url, audience, prefix, user_claim, groups_claim, keys: keys.to_owned() }
    };
    let settings = Settings {
        certificate_name: part(&logins),
        mapping_rules: logins.mapping_rules,
        trusted_proxies: logins.trusted_proxies,
        issuers: logins.issuers.into_iter().map(issuer).collect(),
    };
    print(args.show, &settings, |it| {
        let row = |it: &Issuer| {
            [&it.url, &it.audience, &it.prefix, &it.user_claim, &it.groups_claim, &it.keys]
                .map(String::clone)
                .to_vec()
        };
        let issuers = match Vec::from_iter(it.issuers.iter().map(row)) {
            rows if rows.is_empty() => "issuers: none\n".to_owned(),
            rows => table(&["issuer", "audience", "prefix", "user claim", "groups claim", "keys"], &rows),
        };
        let naming = format!("{} {}", it.certificate_name, one_cell(&it.mapping_rules));
        format!(
            "user of a certificate: {}\ntrusted proxies: {}\n{issuers}",
            naming.trim_end(),
            listed(&it.trusted_proxies)
        )
    })
}

/// All fields are empty without a login.
#[derive(Serialize)]
struct OwnLogin {
    user: String,
    user_groups: Vec<String>,
    address: String,
}

async fn whoami(args: QueryArgs, host: &Host) -> Outcome {
    let own = args.connect.connect(host).await?.admin().own_permissions().await?;
    print(
        args.show,
        &OwnLogin { user: own.user, user_groups: own.user_groups, address: own.address },
        |own| {
            if own.user.is_empty() {
                return "the cluster names no user for this connection\n".to_owned();
            }
            table(
                &["user", "groups", "address"],
                &[vec![own.user.clone(), listed(&own.user_groups), own.address.clone()]],
            )
        },
    )
}
