"""One machine and nobody on call: the server comes back by itself, and takes the place of a bundled Kafka."""

import json
import os
import re
import resource
import shutil
import subprocess
from functools import partial
from pathlib import Path

from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import AdminClient

from large_disks import large_disk
from testbed import disks
from testbed.ports import free_ports

from .laptop import PATIENCE_S, Laptop, Server, skip, until, write_with_kafka
from .on_disks import fill_until_refused, mounted

USER = 65532
FUSE_EXAMPLE = "usr/share/doc/libfuse3-dev/examples/passthrough_ll.c"


def succeeds(laptop: Laptop, line: str, server: Server) -> bool:
    return laptop.type(line, server, code=None).returncode == 0


def logged_at_start(server: Server, words: str) -> list[str]:
    """Another thread writes the log, so it may be behind the greeting."""
    until("the log of the start", lambda: server.logged("Kafka clients reach this node"))
    return server.logged(words)


def setting(laptop: Laptop, server: Server, topic: str, field: str) -> object:
    return json.loads(laptop.type(f"topic describe {topic} -o json", server).stdout)["topic"][field]


def read_and_commit(address: str, topic: str, count: int) -> list[bytes | None]:
    consumer = Consumer({"bootstrap.servers": address, "group.id": "sink", "auto.offset.reset": "earliest"})
    consumer.assign([TopicPartition(topic, 0)])
    values = [record.value() for record in consumer.consume(count, PATIENCE_S)]
    consumer.commit(asynchronous=False)
    consumer.close()
    return values


def defaults_come_from_the_start_and_a_change_names_the_topics(laptop: Laptop) -> None:
    (laptop.home / "settings.toml").write_text("default_batch_bytes_max = 5000000\n")
    flags = ["--free-ports", "--data-dir", "data", "--config", "settings.toml", "--create-topic", "first"]
    variables = {"PLIMSOLL_DEFAULT_RETENTION": "24h"}
    server = laptop.start(*flags, "--default-on-pressure", "trim", environment=variables).ready()
    write_with_kafka(server.at["kafka"], "asked", b"a")
    for topic in ["first", "asked"]:
        fields = ["retention_ms", "on_pressure", "batch_bytes_max"]
        assert [setting(laptop, server, topic, field) for field in fields] == [86_400_000, "trim", 5_000_000]
    laptop.type("topic create own --retention 1h", server)
    laptop.type("topic create table --cleanup-policy compact", server)
    assert not logged_at_start(server, "the default of")
    server.stop()

    variables = {"PLIMSOLL_DEFAULT_RETENTION": "48h", "PLIMSOLL_AUTO_CREATE_TOPICS": "false"}
    server = laptop.start(*flags, environment=variables).ready()
    [warning] = logged_at_start(server, "the default of")
    [command] = re.findall(r"run: plimsoll (topic alter asked first --retention \w+)", warning)
    assert setting(laptop, server, "first", "retention_ms") == 86_400_000
    laptop.type(command, server)
    assert setting(laptop, server, "first", "retention_ms") == 2 * 86_400_000
    client = AdminClient({"bootstrap.servers": server.at["kafka"], "allow.auto.create.topics": True})
    assert client.list_topics("unknown", PATIENCE_S).topics["unknown"].error
    assert "unknown" not in laptop.partitions(server)
    laptop.type("config check standalone --default-retention 7", code=2)
    laptop.type("config check standalone --default-batch-bytes-max 1GiB", code=7)


def variables_and_files_of_kafka_are_named(laptop: Laptop) -> None:
    (laptop.home / "data/orders-0").mkdir(parents=True)
    (laptop.home / "data/meta.properties").write_text("node.id=1\n")
    ours = {
        "KAFKA_LOG_RETENTION_HOURS": "PLIMSOLL_DEFAULT_RETENTION",
        "KAFKA_CFG_MESSAGE_MAX_BYTES": "PLIMSOLL_DEFAULT_BATCH_BYTES_MAX",
        "KAFKA_ADVERTISED_LISTENERS": "PLIMSOLL_KAFKA_ADVERTISE",
        "KAFKA_SSL_KEY_PASSWORD": "PLIMSOLL_TLS_KEY",
        "KAFKA_PROCESS_ROLES": "no equivalent",
    }
    variables = dict.fromkeys(ours, "a secret")
    server = laptop.start("--free-ports", "--data-dir", "data", environment=variables).ready()
    for variable, equivalent in ours.items():
        [warning] = logged_at_start(server, variable)
        assert equivalent in warning, warning
    assert not logged_at_start(server, "a secret")
    [warning] = logged_at_start(server, "files of Kafka")
    assert warning.endswith(": meta.properties orders-0"), warning


def kills_and_deleted_log_files_keep_nothing_down(laptop: Laptop) -> None:
    server = laptop.serve("data", "--create-topic", "events")
    write_with_kafka(server.at["kafka"], "events", b"kept")
    for _ in range(6):
        server.process.kill()
        server.process.wait()
        for file in list((laptop.home / "data/controller").rglob("*.log")):
            file.unlink()
        server = laptop.serve("data")
    assert "after a hold" not in laptop.type("events", server).stdout
    laptop.type("topic create new", server)
    assert laptop.type("consume events --until-end", server).stdout == "kept\n"
    server.stop()

    shutil.rmtree(laptop.home / "data/controller/journal")
    advice = laptop.type("standalone --free-ports --data-dir data", code=None).stderr.splitlines()[-1]
    assert "docs/tasks/recovery.md" in advice and " --" not in advice, advice
    shutil.rmtree(laptop.home / "data/controller")
    advice = laptop.type("standalone --free-ports --data-dir data", code=5).stderr.splitlines()[-1]
    assert "docs/tasks/recovery.md" in advice and re.findall(r"--[a-z-]+", advice) == ["--data-dir"], advice


def a_full_disk_is_healthy_for_consumers_and_the_journal_is_no_other_file(laptop: Laptop) -> None:
    disk = mounted(laptop, disks.small_disk(laptop.home / "disk", 128))
    server = laptop.serve(disk / "data", "--create-topic", "events")
    write_with_kafka(server.at["kafka"], "events", b"kept")
    volume = json.loads(laptop.type("disk -o json", server).stdout)["volumes"][0]
    # The ballast has this size, and each file of the journal twice as much.
    assert volume["others_bytes"] < 8 << 20, volume
    until("the topic for offsets", lambda: succeeds(laptop, "topic describe __offsets", server))
    laptop.type("group list", server)
    fill_until_refused(laptop, disk, server)
    laptop.type("cluster ready --consumers", server)

    # Compose starts the consumers only after a check that follows the start.
    server.process.kill()
    server.process.wait()
    server = laptop.serve(disk / "data", "--default-retention", "1h")
    until("the check", lambda: succeeds(laptop, "cluster ready --consumers", server))
    assert read_and_commit(server.at["kafka"], "events", 1) == [b"kept"]
    assert logged_at_start(server, "topic alter events --retention 1h")


def a_partition_of_another_user_is_named_with_its_owner(laptop: Laptop) -> None:
    if os.geteuid() != 0 or not shutil.which("setpriv"):
        skip(laptop, "a file of another user needs root and setpriv")
    server = laptop.serve("data", "--create-topic", "events,other")
    write_with_kafka(server.at["kafka"], "events", b"kept")
    topic_id = setting(laptop, server, "events", "id")
    server.stop()
    [folder] = (laptop.home / "data/spu/partitions").glob(f"{topic_id}*")
    os.chown(folder, USER, USER)
    # Without these capabilities, root is a user like any other.
    laptop.wrapper = ["setpriv", "--bounding-set=-dac_override,-dac_read_search"]
    server = laptop.serve("data")
    obstacle = f"{folder.name}, which belongs to user {USER}"
    assert obstacle in laptop.type("cluster ready --consumers", server, code=1).stderr
    until("the finding", lambda: obstacle in laptop.type("health", server, code=None).stdout)
    assert laptop.type("health", server, code=None).stdout.startswith("CRITICAL")
    os.chown(folder, 0, 0)
    until("the repair", lambda: succeeds(laptop, "cluster ready --consumers", server))
    assert laptop.type("consume events --until-end", server).stdout == "kept\n"


def a_kill_is_no_power_loss_where_the_block_devices_are_hidden(laptop: Laptop) -> None:
    disk = mounted(laptop, large_disk(laptop.home / "disk", 400))
    # As podman does it, in a new mount namespace for each start.
    laptop.wrapper = [
        "unshare",
        "--mount",
        "sh",
        "-c",
        'mount -t tmpfs none /sys/dev/block && exec "$@"',
        "sh",
    ]
    server = laptop.serve(disk / "data", "--create-topic", "events")
    write_with_kafka(server.at["kafka"], "events", b"kept")
    server.process.kill()
    server.process.wait()
    assert not logged_at_start(laptop.serve(disk / "data"), "page_cache_lost=true")


def no_early_topic_turns_await_recovery_off(laptop: Laptop) -> None:
    # The node records a store only when it can write there.
    store = laptop.home / "store"
    store.write_text("no folder yet")
    [port] = free_ports(1)
    flags = ["--object-store", f"file://{store}", "--await-recovery", "--create-topic", "events"]
    server = laptop.start("--free-ports", "--data-dir", "data", "--listen", f"127.0.0.1:{port}", *flags)
    server.at["controller"] = f"127.0.0.1:{port}"
    laptop.type("cluster wait", server)
    assert "recovery" in laptop.type("topic create early --timeout 2s", server, code=None).stderr
    store.unlink()
    store.mkdir()
    until("the wait", lambda: "RECOVERING" in laptop.type("health", server, code=None).stdout)
    laptop.type("cluster ready --consumers", server, code=1)
    assert laptop.partitions(server) == {}


def network_disk(laptop: Laptop) -> tuple[Path, Path, int]:
    """Returns the mount, the disk behind it, and the process that serves it.

    The example filesystem of libfuse, with its write-back cache, stands in for NFS.
    """
    root = Path(os.environ.get("FUSE_ROOT", "/"))
    libraries = [*root.glob("usr/lib/*/libfuse3.so.3"), *root.glob("lib/*/libfuse3.so.3")]
    if not (libraries and (root / FUSE_EXAMPLE).exists() and Path("/dev/fuse").exists()):
        skip(laptop, "it needs /dev/fuse, and the package libfuse3-dev with its examples")
    far = mounted(laptop, disks.small_disk(laptop.home / "far", 200))
    near = laptop.home / "near"
    near.mkdir()
    program = laptop.home / "share"
    flags = ["-D_FILE_OFFSET_BITS=64", f"-I{root}/usr/include/fuse3", f"-Wl,-rpath,{libraries[0].parent}"]
    subprocess.run(["cc", *flags, root / FUSE_EXAMPLE, libraries[0], "-o", program], check=True)
    # Like Python, it then ignores the signal of a file that is too large.
    share = laptop.ends.enter_context(
        subprocess.Popen([program, "-f", "-o", f"source={far},writeback", near], restore_signals=False)
    )
    laptop.ends.callback(share.kill)
    until("the mount", near.is_mount)
    laptop.ends.callback(subprocess.call, ["umount", "--lazy", str(near)])
    return near, far, share.pid


def a_network_disk_that_takes_half_a_write_is_full_and_not_failed(laptop: Laptop) -> None:
    """A limit on the size of files is invisible to the node, so it can't refuse the record in advance."""
    near, _, share = network_disk(laptop)
    server = laptop.serve(near / "data", "--create-topic", "events")
    laptop.type("produce events", server, "a\n")
    _, most = resource.prlimit(share, resource.RLIMIT_FSIZE)
    resource.prlimit(share, resource.RLIMIT_FSIZE, (600 << 10, most))
    laptop.type("produce events --on-full fail --deadline 20s", server, "x" * 900_000, code=20)
    resource.prlimit(share, resource.RLIMIT_FSIZE, (most, most))
    laptop.type("produce events", server, "b\n")
    assert laptop.type("consume events --until-end", server).stdout == "a\nb\n"
    server.stop()
    assert not server.logged("io_error") and not server.logged("sync_failed")


def a_network_disk_that_fills_is_full_and_not_failed(laptop: Laptop) -> None:
    near, far, _ = network_disk(laptop)
    server = laptop.serve(near / "data", "--create-topic", "events")
    laptop.type("produce events", server, "a\nb\n")
    assert read_and_commit(server.at["kafka"], "events", 1) == [b"a"]
    laptop.type("topic create flood --flush os --flush-interval 1min", server)
    unsynced = "x" * 100_000 + "\n"
    laptop.type("produce flood", server, unsynced)

    def is_refused() -> bool:
        disks.fill(far)
        return laptop.type("produce flood --on-full fail", server, "x" * 900_000, code=None).returncode == 20

    until("the refusal", is_refused)
    until("the finding", lambda: "DISK_FULL" in laptop.type("health", server, code=None).stdout)
    assert read_and_commit(server.at["kafka"], "events", 1) == [b"b"]
    # A stop syncs everything.
    server.stop()
    assert not server.logged("sync_failed")
    server = laptop.serve(near / "data")
    assert laptop.type("consume flood --count 1", server).stdout == unsynced
    disks.give_back(far)
    write_with_kafka(server.at["kafka"], "events", b"c")
    assert laptop.type("consume events --until-end", server).stdout == "a\nb\nc\n"
    assert not server.logged("sync_failed")


def has_three_copies(laptop: Laptop, server: Server) -> bool:
    topics = json.loads(laptop.type("topic describe events __offsets -o json", server).stdout)["topics"]
    return all(len(partition["in_sync"]) == 3 for topic in topics for partition in topic["partitions"])


def three_machines_keep_the_records_the_creation_of_topics_and_the_marks(laptop: Laptop) -> None:
    disk = mounted(laptop, large_disk(laptop.home / "disk", 400))
    disks.fill(disk, leave_bytes=8 << 30)
    addresses = [f"127.0.0.1:{port}" for port in free_ports(9)]
    controllers, nodes, kafkas = addresses[:3], addresses[3:6], addresses[6:]
    places = ["--listen", controllers[0], "--spu-listen", nodes[0], "--kafka-listen", kafkas[0]]
    first = laptop.serve(disk / "data", *places, "--default-partitions", "2", "--create-topic", "events:1")
    laptop.type("produce events", first, "a\nb\n")
    assert read_and_commit(kafkas[0], "events", 1) == [b"a"]

    def run(role: str, number: int, data: str | Path, *flags: str) -> None:
        listen = (controllers if role == "controller" else nodes)[number - 1]
        members = ",".join(f"{at}@{address}" for at, address in enumerate(controllers, 1))
        words = ["--id", str(number), "--data-dir", data, "--listen", listen, "--controller", members]
        laptop.run(role, "run", *words, *flags)

    for number in [2, 3]:
        run("controller", number, f"controller-{number}", "--join")
        add = f"controller add {number}@{controllers[number - 1]}"
        until(add, partial(succeeds, laptop, add, first))
        run("spu", number, f"spu-{number}", "--kafka-listen", kafkas[number - 1], "--byte-limit", "256MiB")
    laptop.type("cluster wait --spus 3", first)
    laptop.type("topic add-replicas --all --to 3", first)
    until("three copies", lambda: has_three_copies(laptop, first))

    first.stop()
    first = laptop.serve(disk / "data", *places, "--default-partitions", "2")
    until("three copies after a restart", lambda: has_three_copies(laptop, first))
    first.stop()
    run("controller", 1, disk / "data/controller")
    run("spu", 1, disk / "data/spu", "--kafka-listen", kafkas[0])
    laptop.type("cluster wait --spus 3 --up-to-date", first)
    for number, kafka in enumerate(kafkas):
        write_with_kafka(kafka, f"asked-{number}", b"new")
    assert laptop.partitions(first) == {"events": 1, "asked-0": 2, "asked-1": 2, "asked-2": 2}
    assert read_and_commit(kafkas[2], "events", 1) == [b"b"]
    volumes = json.loads(laptop.type("disk -o json", first).stdout)["volumes"]
    assert [volume["level"] for volume in volumes] == ["normal"] * 3, volumes

    laptop.type("topic defaults set --auto-create off", first)
    client = AdminClient({"bootstrap.servers": kafkas[0], "allow.auto.create.topics": True})
    assert client.list_topics("unknown", PATIENCE_S).topics["unknown"].error
    assert "unknown" not in laptop.partitions(first)


CASES = [
    defaults_come_from_the_start_and_a_change_names_the_topics,
    variables_and_files_of_kafka_are_named,
    kills_and_deleted_log_files_keep_nothing_down,
    a_full_disk_is_healthy_for_consumers_and_the_journal_is_no_other_file,
    a_partition_of_another_user_is_named_with_its_owner,
    a_kill_is_no_power_loss_where_the_block_devices_are_hidden,
    no_early_topic_turns_await_recovery_off,
    a_network_disk_that_takes_half_a_write_is_full_and_not_failed,
    a_network_disk_that_fills_is_full_and_not_failed,
    three_machines_keep_the_records_the_creation_of_topics_and_the_marks,
]
