"""Libraries from Maven Central and npm, fetched once into a folder that outlives a run."""

import subprocess
import zlib
from collections.abc import Sequence
from pathlib import Path

from builds import jars, need, run
from oracle.apache import JAVA, VERSION

HERE = Path(__file__).parent
KAFKAJS = "kafkajs@2.2.4"
# The last one for Node.js 20.
PLATFORMATIC = "@platformatic/kafka@1.35.0"
# Jars of Apache Kafka with their versions. The connectors of 4.3 do not run in Connect 4.4.
LIBRARIES = {"kafka-streams": VERSION}
CONNECT = {"connect-runtime": "4.3.2", "connect-mirror": "4.3.2", "connect-file": "4.3.1"}
FLINK = {
    "flink-streaming-java": "2.2.1",
    "flink-clients": "2.2.1",
    "flink-connector-base": "2.2.1",
    "flink-connector-kafka": "5.0.0-2.2",
}
SMALL_JAVA = (*JAVA, "-Xmx256m", "-Dorg.slf4j.simpleLogger.showDateTime=true")


def java(builds: Path, command: Sequence[str] = SMALL_JAVA) -> list[str]:
    """Returns the command that runs one of the classes in this folder."""
    return [*command, "-cp", compiled(builds, HERE, jars(builds, LIBRARIES))]


def flink(builds: Path) -> list[str]:
    """Returns the command that runs a Flink job in one process. Flink brings its own Kafka client."""
    libraries = jars(builds, FLINK, "org.apache.flink")
    return [*SMALL_JAVA, "-Xmx512m", "-cp", compiled(builds, HERE / "flink", libraries)]


def compiled(builds: Path, folder: Path, libraries: str) -> str:
    """Compiles the sources in a folder, and returns their class path."""
    need(javac="default-jdk-headless")
    sources = sorted(folder.glob("*.java"))
    classes = builds.absolute() / f"classes-{zlib.crc32(b''.join(map(Path.read_bytes, sources)))}"
    if not (classes / "ready").exists():
        compiler = ["javac", "-J-XX:TieredStopAtLevel=1", "-proc:none", "-cp", libraries, "-d", str(classes)]
        # An error in our own sources must fail the run, so it raises no `Missing`.
        subprocess.run([*compiler, *sources], check=True)
        (classes / "ready").touch()
    return f"{classes}:{libraries}"


def connect_class(builds: Path, name: str) -> list[str]:
    """Returns the command that runs a class of Kafka Connect, as the scripts of Apache Kafka do."""
    return [*SMALL_JAVA, "-cp", jars(builds, CONNECT), f"org.apache.kafka.connect.{name}"]


def node_modules(builds: Path, package: str = KAFKAJS) -> Path:
    need(node="nodejs")
    folder = builds.absolute() / package.strip("@").replace("@", "-").replace("/", "-")
    if not (folder / "ready").exists():
        need(npm="npm")
        folder.mkdir(parents=True, exist_ok=True)
        install = ["npm", "install", "--prefix", ".", "--ignore-scripts", "--no-audit", "--no-fund"]
        run([*install, package], folder, package)
        (folder / "ready").touch()
    return folder / "node_modules"
