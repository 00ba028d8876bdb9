//! `plimsoll cluster start --local`.

use std::path::Path;
use std::process::Child;

use clap::Args;
use plimsoll_client::Client;
use plimsoll_host::config::{ByteSize, Span};
use plimsoll_host::process::{self, Certificates, Role, ServerTemplate};
use plimsoll_host::{BindError, Host};
use plimsoll_spu::SpuSettings;
use serde::Serialize;

use super::console;
use super::local::{DirArgs, Local, Member, Process};
use crate::change::{Change, ChangeArgs};
use crate::commands::server::{HTTP_LISTEN, KAFKA_LISTEN};
use crate::connect::CONTROLLERS_DEFAULT;
use crate::exit::{Code, Failure, Outcome};
use crate::files::make_data_dir;
use crate::output::{say, write_document};
use crate::typed::quoted_path;
use crate::words::counted;

const PORT_DEFAULT: u16 = 7001;
/// Folder of the certificates, within that of the cluster.
const CERTIFICATES: &str = "certs";
const BYTE_LIMIT_DEFAULT: ByteSize = ByteSize(1 << 30);

#[derive(Debug, Args)]
pub(crate) struct StartArgs {
    /// Starts the cluster on this machine; required, so that nobody starts a cluster by mistake
    #[arg(long, required = true)]
    local: bool,
    /// Number of storage nodes
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=64))]
    spus: u32,
    /// Number of controllers: 1, 3 or 5
    #[arg(long, default_value_t = 3, value_parser = controllers)]
    controllers: u32,
    /// Port of the first controller; the others use the ports after it, storage nodes PORT+10 and up [default: 7001]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=65_000))]
    port: Option<u16>,
    /// Most bytes that each new storage node may use, even if the filesystem has more [default: 1GiB]
    #[arg(long, value_name = "SIZE")]
    byte_limit: Option<ByteSize>,
    /// Makes certificates and encrypts all connections; a cluster that has certificates keeps them
    #[arg(long)]
    tls: bool,
    /// Longest time to wait until every storage node is online
    #[arg(long, default_value = "60s")]
    timeout: Span,
    #[command(flatten)]
    dir: DirArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

/// An even number tolerates no more failures than the odd number below it.
fn controllers(text: &str) -> Result<u32, String> {
    match text {
        "1" => Ok(1),
        "3" => Ok(3),
        "5" => Ok(5),
        _ => Err("1, 3 or 5".to_owned()),
    }
}

impl StartArgs {
    fn port(&self) -> u16 {
        self.port.unwrap_or(PORT_DEFAULT)
    }

    fn byte_limit(&self) -> ByteSize {
        self.byte_limit.unwrap_or(BYTE_LIMIT_DEFAULT)
    }
}

/// Members of a local cluster, as JSON and YAML show them.
#[derive(Serialize)]
struct Started {
    dir: String,
    /// For `--controller`.
    controllers: Vec<String>,
    /// Addresses for Kafka clients, of the nodes that are online.
    kafka: Vec<String>,
    /// Address of the web console, if it runs.
    console: Option<String>,
    processes: Vec<Process>,
}

pub(crate) async fn run(args: StartArgs, host: &Host) -> Outcome {
    let dir = args.dir.path()?;
    let found = Local::load(&dir)?;
    let is_new = found.is_none();
    let local = match found {
        Some(local) => known(&args, &dir, local)?,
        None => fresh(&args)?,
    };
    let before = local.processes(&dir);
    let running = local.running(&dir).len();
    if running == local.members.len() {
        if !args.change.dry_run {
            console::start(&local, &dir, Certificates::find(&dir.join(CERTIFICATES)).as_ref());
        }
        let already = format!("the cluster in {} is running already", dir.display());
        if args.change.output.for_people() {
            say(already);
            return how_to_go_on(&local, &dir, &[]);
        }
        return told(&args, &local, &dir, (before, Vec::new()), &already, already.clone());
    }
    let missing: Vec<&Member> =
        local.members.iter().filter(|member| member.running(&dir).is_none()).collect();
    for member in &missing {
        if member.role == Role::Spu {
            check_spu(&args, &local, member, &dir)?;
        }
        check_port(host, &member.address).await?;
    }
    if args.change.dry_run {
        let names: Vec<String> = missing.iter().map(|member| member.name()).collect();
        let would = format!("start {} in {}", names.join(", "), dir.display());
        return told(&args, &local, &dir, (before, Vec::new()), &would, String::new());
    }
    if is_new {
        make(&local, &dir)?;
    }
    let certificates = certificates(&args, &dir, running)?;
    let mut children = Vec::new();
    for member in missing {
        let child = spawn(&args, &local, member, &dir, certificates.clone())?;
        member.started(&dir, child.id())?;
        children.push((member, child));
    }
    let kafka = wait_online(&args, host, &local, &dir, &mut children).await?;
    console::start(&local, &dir, certificates.as_ref());
    let started = |role| children.iter().filter(|(member, _)| member.role == role).count();
    let done = format!(
        "started {} and {} in {}",
        counted(started(Role::Controller), "controller"),
        counted(started(Role::Spu), "storage node"),
        dir.display()
    );
    let now = local.after_start(&dir, before);
    told(&args, &local, &dir, (now, kafka), &done, done.clone())
}

/// Prints the next steps for people, or the new members for programs.
fn told(
    args: &StartArgs,
    local: &Local,
    dir: &Path,
    (processes, kafka): (Vec<Process>, Vec<String>),
    would: &str,
    done: String,
) -> Outcome {
    if args.change.output.for_people() && !args.change.dry_run {
        say(done);
        return how_to_go_on(local, dir, &kafka);
    }
    let controllers = local.of(Role::Controller).map(|member| member.address.clone()).collect();
    let console = console::address(local, dir);
    let started = Started { dir: dir.display().to_string(), controllers, kafka, console, processes };
    let undo = format!("plimsoll cluster stop --dir {}", quoted_path(dir));
    Change::with(args.change, would, done, started).undo(undo).print(args.change)
}

/// Uses the members of the cluster that is already in the folder, because the data belong to them.
fn known(args: &StartArgs, dir: &Path, local: Local) -> Result<Local, Failure> {
    let (spus, controllers) = (local.of(Role::Spu).count(), local.of(Role::Controller).count());
    let asked = (usize::try_from(args.spus).unwrap_or(0), usize::try_from(args.controllers).unwrap_or(0));
    if (spus, controllers) != asked {
        say(format!(
            "{} already has a cluster of {} and {}; starting it (for a new cluster, give another --dir)",
            dir.display(),
            counted(controllers, "controller"),
            counted(spus, "storage node")
        ));
    }
    let first = local.of(Role::Controller).next().and_then(|member| member.address.rsplit_once(':'));
    if let (Some(asked), Some((_, port))) = (args.port, first)
        && asked.to_string() != port
    {
        say(format!("ignoring --port {asked}: the cluster in {} uses port {port}", dir.display()));
    }
    if args.byte_limit.is_some() && local.of(Role::Spu).any(|member| member.running(dir).is_some()) {
        say("ignoring --byte-limit for storage nodes that already run");
    }
    Ok(local)
}

fn fresh(args: &StartArgs) -> Result<Local, Failure> {
    let member = |role, id: u32, first: u32| {
        let port = u32::from(args.port()) + first + id - 1;
        if port > u32::from(u16::MAX) {
            return Err(Failure::new(
                Code::Usage,
                format!("--port {} is too high: some servers would need a port above 65535", args.port()),
            ));
        }
        Ok(Member { role, id, address: format!("127.0.0.1:{port}") })
    };
    let controllers = (1..=args.controllers).map(|id| member(Role::Controller, id, 0));
    let spus = (1..=args.spus).map(|id| member(Role::Spu, id, 10));
    Ok(Local::new(controllers.chain(spus).collect::<Result<_, _>>()?))
}

/// Makes the folders of a new cluster.
fn make(local: &Local, dir: &Path) -> Outcome {
    for member in &local.members {
        make_data_dir(&dir.join(member.name()))?;
    }
    local.save(dir)
}

/// Checks the settings that the node would refuse at its start.
fn check_spu(args: &StartArgs, local: &Local, member: &Member, dir: &Path) -> Outcome {
    let settings = SpuSettings {
        id: member.id,
        data_dirs: vec![dir.join(member.name())],
        listen: member.address.clone(),
        advertise: Some(member.address.clone()),
        controllers: local.controllers(),
        byte_limit: Some(args.byte_limit()),
        ..SpuSettings::default()
    };
    Ok(settings.validate()?)
}

async fn check_port(host: &Host, address: &str) -> Outcome {
    match host.network.bind(address).await {
        Ok(listener) => {
            drop(listener);
            Ok(())
        }
        Err(error @ BindError::AddressInUse { .. }) => Err(Failure::new(
            Code::PortInUse,
            format!("{error}; stop it, or start a new cluster with another --port and --dir"),
        )),
        Err(error) => Err(Failure::new(Code::Failed, error.to_string())),
    }
}

/// The certificates of the cluster, if it has some or gets some now.
fn certificates(args: &StartArgs, dir: &Path, running: usize) -> Result<Option<Certificates>, Failure> {
    let folder = dir.join(CERTIFICATES);
    let found = Certificates::find(&folder);
    if found.is_some() || !args.tls {
        return Ok(found);
    }
    if running > 0 {
        say("--tls is not used: the servers that run already are not encrypted; stop them first");
        return Ok(None);
    }
    Ok(Some(Certificates::make(&std::env::current_exe()?, &folder, &[])?))
}

fn spawn(
    args: &StartArgs,
    local: &Local,
    member: &Member,
    dir: &Path,
    certificates: Option<Certificates>,
) -> Result<Child, Failure> {
    let template = ServerTemplate {
        binary: std::env::current_exe()?,
        logs: dir.to_owned(),
        controllers: local.controllers(),
        certificates,
    };
    let data = dir.join(member.name());
    let server = template.server(member.role, member.id, &member.address, &[&data]);
    // Each server takes the next free port from these on.
    let server = server.with(["--http-listen", HTTP_LISTEN]);
    let server = match member.role {
        Role::Controller => server.with(["--bootstrap"]),
        Role::Spu => server.with([
            "--byte-limit",
            &args.byte_limit().0.to_string(),
            "--kafka-listen",
            KAFKA_LISTEN,
            "--auto-create-topics",
        ]),
    };
    // Started by its command, the server outlives this process.
    let spawned = server.command()?.spawn();
    spawned.map_err(|error| Failure::new(Code::Failed, format!("can't start {}: {error}", member.name())))
}

async fn wait_online(
    args: &StartArgs,
    host: &Host,
    local: &Local,
    dir: &Path,
    children: &mut [(&Member, Child)],
) -> Result<Vec<String>, Failure> {
    let look = || children.iter_mut().try_for_each(|(member, child)| check_alive(member, child, dir));
    let settings = Client::builder().host(host.clone()).controllers(local.controllers());
    let settings = match Certificates::find(&dir.join(CERTIFICATES)) {
        Some(certificates) => settings.tls(certificates.client()),
        None => settings,
    };
    let online = settings.build_online(local.of(Role::Spu).count(), args.timeout.0, look).await?;
    let addresses = |client: Client| {
        let image = client.metadata();
        let addresses = image.spus.values().map(|spu| spu.kafka_address.clone());
        addresses.filter(|address| !address.is_empty()).collect()
    };
    online.map(addresses).ok_or_else(|| {
        let dir = quoted_path(dir);
        let message = format!(
            "not every storage node is online after {}; see the logs in {dir}, and run `plimsoll cluster status --local --dir {dir}`",
            args.timeout
        );
        Failure::new(Code::TimedOut, message)
    })
}

fn check_alive(member: &Member, child: &mut Child, dir: &Path) -> Outcome {
    let Some(status) = child.try_wait()? else { return Ok(()) };
    member.stopped(dir)?;
    let code = status.code().and_then(|code| u8::try_from(code).ok()).filter(|code| *code != 0);
    let log = member.log(dir);
    let message = format!(
        "{} ended right after its start ({status}); last lines of {}:\n{}\nthe other servers still run; stop them with `plimsoll cluster stop --dir {}`",
        member.name(),
        log.display(),
        process::last_lines(&log, 10),
        quoted_path(dir)
    );
    Err(Failure { code: code.unwrap_or(Code::Failed as u8), message })
}

fn how_to_go_on(local: &Local, dir: &Path, kafka: &[String]) -> Outcome {
    let addresses: Vec<&str> = local.of(Role::Controller).map(|member| member.address.as_str()).collect();
    let addresses = addresses.join(",");
    let mut text = format!("controllers: {addresses}\n");
    if !kafka.is_empty() {
        text.push_str(&format!("Kafka clients: {}\n", kafka.join(",")));
    }
    text.extend(console::address(local, dir).map(|url| format!("console: {url}\n")));
    text.push('\n');
    // Clients try these by themselves.
    if !CONTROLLERS_DEFAULT.starts_with(&addresses) {
        text.push_str(&format!("  export PLIMSOLL_CONTROLLER={addresses}\n"));
    }
    let certificates = Certificates::find(&dir.join(CERTIFICATES));
    for (name, path) in certificates.iter().flat_map(Certificates::variables) {
        text.push_str(&format!("  export {name}={}\n", quoted_path(&path)));
    }
    let replicas = local.of(Role::Spu).count().min(3);
    text.push_str(&format!(
        "  plimsoll topic create hello --partitions 3 --replicas {replicas}\n  \
           seq 1 1000 | plimsoll produce hello\n  \
           plimsoll consume hello --from earliest --until-end\n  \
           plimsoll disk\n  \
           plimsoll cluster stop --dir {}\n",
        quoted_path(dir)
    ));
    write_document(&text)
}
