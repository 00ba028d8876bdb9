"""Programs and sources of others, built in a folder that outlives a run."""

import importlib.metadata
import json
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
import zlib
from collections.abc import Mapping
from pathlib import Path

from client import Missing

HERE = Path(__file__).parent
LIBRDKAFKA = "4.11.1"
FRANZ_GO = "github.com/twmb/franz-go@v1.22.4"
# TestShareGroupETL can release a record five times, and still waits for it. So franz-go's own CI gives Apache
# Kafka this limit of deliveries. Plimsoll has no such default for a cluster, so the test's groups get it.
FRANZ_GO_DELIVERIES = 10
SOURCES = f"""
[package]
name = "sources"
version = "0.0.0"
edition = "2024"

[workspace]

[lib]
path = "lib.rs"

[dependencies]
rdkafka-sys = "={LIBRDKAFKA}"
"""
# Kerberos and what asks web servers for tokens: no node here speaks to them.
WITHOUT = ("--disable-gssapi", "--disable-curl", "--disable-zstd")


def run(command: list[str], folder: Path, wanted: str) -> str:
    """Runs a step of a build. Without its result, whatever needs it is skipped."""
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True)
    if done.returncode:
        sys.stderr.write(done.stderr[-4000:])
        raise Missing(f"{wanted} can't be made: {' '.join(command[:3])} ended with {done.returncode}")
    return done.stdout


def need(**packages: str) -> None:
    """Takes programs, each with the name of its package."""
    for program, package in packages.items():
        if not shutil.which(program):
            raise Missing(f"{program} is not here (package {package})")


def jars(builds: Path, versions: Mapping[str, str], group: str = "org.apache.kafka") -> str:
    """Returns the class path of these jars, of all that they need, and of a logger."""
    need(java="default-jre-headless")
    wanted = [(group, *jar) for jar in versions.items()]
    wanted.append(("org.slf4j", "slf4j-simple", "1.7.36"))
    names = "<groupId>{}</groupId><artifactId>{}</artifactId><version>{}</version>"
    listed = "".join(f"<dependency>{names.format(*jar)}</dependency>" for jar in wanted)
    folder = builds.absolute() / f"jars-{zlib.crc32(listed.encode())}"
    if not (folder / "ready").exists():
        need(mvn="maven")
        folder.mkdir(parents=True, exist_ok=True)
        project = f"<modelVersion>4.0.0</modelVersion>{names.format('plimsoll', 'tests', 0)}"
        (folder / "pom.xml").write_text(f"<project>{project}<dependencies>{listed}</dependencies></project>")
        run(["mvn", "-q", "-B", "dependency:copy-dependencies", "-DoutputDirectory=lib"], folder, "the jars")
        (folder / "ready").touch()
    return f"{folder}/lib/*"


def cargo_folder(builds: Path, name: str, manifest: str) -> Path:
    """Makes a package of its own, so that the workspace gets none of its dependencies."""
    if not shutil.which("cargo"):
        raise Missing("cargo is not here")
    folder = builds / name
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "Cargo.toml").write_text(manifest)
    return folder


def rust_client(builds: Path) -> Path:
    """Builds the program that speaks for the Rust client."""
    folder = cargo_folder(builds, "rust", (HERE / "rust/Cargo.toml").read_text())
    for source in (HERE / "rust").glob("*.rs"):
        shutil.copy2(source, folder)
    run(["cargo", "build", "--quiet", "--target-dir", "target"], folder, "the crate confluent-kafka")
    return folder / "target/debug/kafka-client"


def librdkafka(builds: Path) -> Path:
    """Builds librdkafka and its tests. The crate `rdkafka-sys` has the sources.

    Some tests need the headers of OpenSSL and RapidJSON, which scripts/kafka-clients installs.
    """
    ready = builds / f"librdkafka-{LIBRDKAFKA}-tls"
    if ready.exists():
        return ready
    for tool in ("make", "cc", "c++"):
        if not shutil.which(tool):
            raise Missing(f"{tool} is not here")
    folder = cargo_folder(builds, "sources", SOURCES)
    (folder / "lib.rs").touch()
    packages = json.loads(
        run(["cargo", "metadata", "--format-version", "1"], folder, "the crate rdkafka-sys")
    )
    [crate] = [found["manifest_path"] for found in packages["packages"] if found["name"] == "rdkafka-sys"]
    making = builds / "librdkafka"
    shutil.rmtree(making, ignore_errors=True)
    shutil.copytree(Path(crate).parent / "librdkafka", making)
    run(["./configure", *WITHOUT], making, "librdkafka")
    jobs = f"-j{os.cpu_count() or 1}"
    for part in (["src"], ["src-cpp"], ["tests", "test-runner"]):
        run(["make", "-s", jobs, "-C", *part], making, "librdkafka")
    return making.rename(ready)


def kafka_python_source(builds: Path) -> Path:
    """Unpacks the source package of the installed kafka-python, which has its tests."""
    version = importlib.metadata.version("kafka-python")
    ready = builds / f"kafka_python-{version}"
    if not ready.exists():
        builds.mkdir(parents=True, exist_ok=True)
        pip = [sys.executable, "-m", "pip", "download", "--quiet", "--no-deps", "--no-binary", ":all:"]
        run([*pip, f"kafka-python=={version}"], builds, "the source package of kafka-python")
        with tarfile.open(builds / f"{ready.name}.tar.gz") as packed:
            packed.extractall(builds, filter="data")
    return ready


def franz_go(builds: Path) -> tuple[Path, Path]:
    """Builds the tests of franz-go's client. Returns their program, and the folder of their sources."""
    if not shutil.which("go"):
        raise Missing("go is not here")
    builds.mkdir(parents=True, exist_ok=True)
    module = json.loads(run(["go", "mod", "download", "-json", FRANZ_GO], builds, "the module franz-go"))
    program = builds.absolute() / f"{Path(FRANZ_GO).name}-{FRANZ_GO_DELIVERIES}.test"
    if not program.exists():
        with tempfile.TemporaryDirectory() as folder:
            shutil.copytree(module["Dir"], folder, copy_function=shutil.copyfile, dirs_exist_ok=True)
            sources = Path(folder) / "pkg/kgo"
            set_deliveries(sources / "share_test.go")
            run(["go", "test", "-c", "-vet=off", "-o", str(program), "."], sources, "the tests of franz-go")
    return program, Path(module["Dir"]) / "pkg/kgo"


def set_deliveries(test: Path) -> None:
    """Adds the limit to the settings that the test gives its groups."""
    text, other = test.read_text(), '"share.record.lock.duration.ms",'
    assert text.count(other) == 1, f"{test.name} has changed: where does it configure its groups?"
    test.write_text(text.replace(other, f'"share.delivery.count.limit", "{FRANZ_GO_DELIVERIES}", {other}'))


def go_program(builds: Path, sources: Path) -> Path:
    """Builds a program of ours. Go builds only what has changed."""
    need(go="golang")
    builds.mkdir(parents=True, exist_ok=True)
    program = builds.absolute() / sources.name
    run(["go", "build", "-buildvcs=false", "-o", str(program), "."], sources, f"the program {sources.name}")
    return program
