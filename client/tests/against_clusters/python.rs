//! Runs the Python example, which uses the protocol without the SDK.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use plimsoll_client::StartAt;
use plimsoll_host::Host;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::Command;

use super::full_disks::{fill, give_back, use_space};
use super::{LIMIT, TOPIC, cluster, next};

const EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/python");
const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// Runs a command to its end. Returns its output, or its error output if it failed.
async fn run(command: &mut Command) -> Result<String, String> {
    let output = command.stdin(Stdio::null()).output().await.map_err(|error| error.to_string())?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

/// Python with the packages that the example needs, installed only below the build folder.
struct Python {
    /// The folders of the packages and of the generated stubs.
    path: String,
}

impl Python {
    async fn install(stubs: &Path) -> Result<Self, String> {
        let packages = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("python");
        if !packages.join("bin/ruff").exists() {
            let mut pip = Command::new("python3");
            pip.args([
                "-m",
                "pip",
                "install",
                "--quiet",
                "--disable-pip-version-check",
                "--upgrade",
                "--target",
            ]);
            run(pip.arg(&packages).args(["-r", &format!("{EXAMPLE}/requirements.txt")])).await?;
        }
        let path = format!("{}:{}", packages.display(), stubs.display());
        let python = Self { path };
        std::fs::create_dir(stubs).map_err(|error| error.to_string())?;
        let files = "plimsoll/v1/*.proto";
        let protoc = format!("cd {ROOT}/proto/proto && python3 -m grpc_tools.protoc -I . {files} \"$@\"");
        let (messages, services) = ("--python_out", "--grpc_python_out");
        let out = [messages, services].map(|kind| format!("{kind}={}", stubs.display()));
        let mut generate = Command::new("sh");
        generate.args(["-c", &protoc, "protoc"]).args(out).env("PYTHONPATH", &python.path);
        run(&mut generate).await?;
        Ok(python)
    }

    /// Returns the command that runs the example with these arguments.
    fn example(&self, controllers: &[String], verb: &str, topic: &str) -> Command {
        let mut command = Command::new("python3");
        let client = format!("{EXAMPLE}/client.py");
        command.args([client.as_str(), &controllers.join(","), verb, topic]).env("PYTHONPATH", &self.path);
        command.kill_on_drop(true);
        command
    }
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_client_in_python_creates_produces_consumes_and_outlives_a_full_disk() {
        let Some((mut cluster, client)) = cluster(1, 1).await else { return };
        let python = match Python::install(&cluster.folder().join("stubs")).await {
            Ok(python) => python,
            Err(why) => {
                let why = why.lines().last().unwrap_or("it says nothing").to_owned();
                println!("SKIPPED a_client_in_python: no Python with pip and grpcio: {why}");
                return;
            }
        };
        let mut ruff = Command::new(PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("python/bin/ruff"));
        let sources = ["client/examples/python", "scripts", "chaos/data/make-flights"];
        run(ruff.args(["check", "--no-cache", "--quiet"]).args(sources).current_dir(ROOT))
            .await
            .expect("clean");

        let controllers = cluster.controller_addresses();
        // The second time the topic exists already.
        for _ in 0..2 {
            run(&mut python.example(&controllers, "create", "python")).await.expect("created");
        }
        let produce = |topic| {
            let mut command = python.example(&controllers, "produce", topic);
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
            command.spawn().expect("it runs")
        };
        let mut producing = produce("python");
        let lines: String = (0..1200).map(|number| format!("v{number}\n")).collect();
        let mut input = producing.stdin.take().expect("piped");
        input.write_all(lines.as_bytes()).await.expect("it reads");
        drop(input);
        let output = producing.wait_with_output().await.expect("it ends");
        assert_eq!(String::from_utf8_lossy(&output.stdout), "1200 acknowledged\n", "{output:?}");
        let read = run(&mut python.example(&controllers, "consume", "python")).await.expect("read");
        assert_eq!(read.lines().count(), 1200);
        for (number, line) in read.lines().enumerate() {
            let (offset, value) = (format!("{number} "), format!(" v{number}"));
            assert!(line.starts_with(&offset) && line.ends_with(&value), "{line}");
        }
        let mut consumer = client.consumer("python").start(StartAt::Last(1)).build().await.expect("built");
        assert_eq!(next(&mut consumer).await, "v1199", "the SDK reads the same");

        use_space(&client).await;
        fill(&mut cluster, 1);
        let waiting = async {
            // The node accepts records until it notices the full disk.
            loop {
                let mut producing = produce(TOPIC);
                let mut input = producing.stdin.take().expect("piped");
                input.write_all(b"patient\n").await.expect("it reads");
                drop(input);
                let mut said = BufReader::new(producing.stderr.take().expect("piped")).lines();
                if let Some(line) = said.next_line().await.expect("text") {
                    assert!(line.starts_with("DISK_FULL: ") && line.contains("of spu 1 has"), "{line}");
                    return (producing, said);
                }
            }
        };
        let (producing, said) =
            Host::real().clock.timeout(LIMIT, waiting).await.expect("it meets the full disk");
        give_back(&mut cluster, 1);
        let output = Host::real().clock.timeout(LIMIT, producing.wait_with_output()).await;
        let output = output.expect("it goes on").expect("it ends");
        assert_eq!(String::from_utf8_lossy(&output.stdout), "1 acknowledged\n");
        drop(said);
    }
}
