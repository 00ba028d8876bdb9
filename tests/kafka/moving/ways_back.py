"""The two ways back of docs/tasks/roll-back.md and docs/tasks/standby.md."""

import dataclasses
import functools
import re

from confluent_kafka.admin import NewPartitions

from applications.downloads import connect_class
from applications.mirror import recipe
from applications.program import running, write_properties
from cases import WAIT_S, expect, until
from side import CLEANED

from .move import Move
from .sources import OtherPlimsoll

MAKER_TOPICS = (
    "offset.storage",
    "status.storage",
    "config.storage",
    "checkpoints.topic",
    "offset-syncs.topic",
)


def keys(records: list[tuple[object, ...]]) -> list[object]:
    return [record[3] for record in records]


def a_fail_back_saves_the_lost_tail_and_makes_a_standby_again(shared: Move) -> None:
    assert isinstance(shared.source, OtherPlimsoll)
    with shared.elsewhere() as there:
        back = dataclasses.replace(
            there, source=OtherPlimsoll(there.cluster), cluster=shared.source.cluster, here=shared.source
        )
        there.begin(2)
        there.copy_once()
        job = there.source.transaction(there.topic)
        there.source.write(there.topic, ["undecided"], job)
        there.source.write(there.topic, ["lost"])
        there.ask("promote", "--force")
        there.here.write(there.topic, ["later"])
        there.here.commit(there.topic, 3)

        expect(back.shortfalls("plan"), (1, {f"name-taken:{back.topic}"}))
        back.refuses("recopy", "an open transaction", "--discard")
        job.abort_transaction(WAIT_S)
        # B no longer has this record, but it once had.
        there.here.delete_records(there.topic, 1)
        until("the marker", lambda: back.here.ends(back.topic)[1] == 5)
        expect(keys(back.recopy()), [b"lost"])
        back.copy_once()
        expect(back.ask("promote")["age_ms"], 0)
        expect(keys(back.here.contents(back.topic)), [b"1", b"later"])
        expect(back.here.committed(back.topic), {(back.topic, 0): 3})

        back.here.write(back.topic, ["again"])
        expect(there.shortfalls("verify"), (1, {f"name-taken:{there.topic}"}))
        expect(there.ask("recopy")["topics"][0]["only_here"], 0)
        there.copy_once()
        there.expect_equal()


def the_check_of_the_way_back_finds_each_loss(it: Move) -> None:
    """It plays MirrorMaker by hand."""
    state = f"{it.topic}-state"
    open_ids = functools.partial(it.shortfalls, "verify", "--way-back")
    it.here.create(it.topic, 1)
    it.here.write(it.topic, "abcd")
    it.here.commit(it.topic, 2)
    expect(open_ids(), (1, {f"not-copied:{it.topic}"}))
    it.source.create(it.topic, 1, {"retention.ms": "86400000"})
    it.source.write(it.topic, "ababd")
    expect(open_ids(), (1, {f"differs:{it.topic}/0", f"limits:{it.topic}"}))
    it.source.configure("topic", it.topic, {"retention.ms": "-1"})
    it.source.write(it.topic, "cd")
    astray = (1, {f"commit:{it.topic}@{it.topic}/0"})
    expect(open_ids(), astray)
    for offset, expected in ((6, astray), (0, astray), (5, (0, set()))):
        it.source.commit(it.topic, offset)
        expect(open_ids(), expected)

    it.here.create(state, 1, {"cleanup.policy": "compact"})
    it.source.create(state, 1, {"cleanup.policy": "compact"})
    it.here.write(state, "k", value="replaced")
    for side in (it.here, it.source):
        side.write(state, "k")
    expect(open_ids(), (0, set()))
    it.source.write(state, ["deleted here"])
    expect(open_ids(), (1, {f"differs:{state}/0"}))


def write_odd_records(it: Move, topic: str) -> None:
    """Into a new partition, and behind deleted records: null keys, tombstones and an aborted transaction."""
    it.here.create(topic, 1)
    it.here.create(f"{topic}-keys", 1, CLEANED)
    it.here.admin.create_partitions([NewPartitions(topic, 2)])[topic].result()
    until("the partition", lambda: len(it.here.partitions(topic)) == 2)
    it.here.write(topic, range(10))
    it.here.delete_records(topic, 4)
    it.here.write(f"{topic}-keys", "aab")
    it.here.write(f"{topic}-keys", "a", value=None)
    aborted = it.here.transaction(topic)
    it.here.write(topic, "x", aborted)
    aborted.abort_transaction(WAIT_S)
    producer = it.here.producer()
    for value in (None, b"", b"\xff\n\t"):
        producer.produce(topic, value, None, 1, headers=[("none", None)])
    expect(producer.flush(WAIT_S), 0)


def roll_back(it: Move, odd: str) -> None:
    """The steps of the manual. `odd` names a further topic among those of the move."""
    write_odd_records(it, odd)
    expect(it.shortfalls("verify", f"--exclude={odd}.*"), (0, set()))
    chosen = f"{it.topic}.*"
    names = [name for name in it.source.admin.list_topics().topics if re.fullmatch(chosen, name)]
    for deleted in it.source.admin.delete_topics(names).values():
        deleted.result()
    until("the deletion", lambda: not any(map(it.source.partitions, names)))
    expect(it.shortfalls("verify", "--way-back")[0], 1)

    settings = recipe(it.source.addresses[0], it.cluster.servers, "plimsoll->kafka")
    settings |= {f"{name}.replication.factor": "1" for name in MAKER_TOPICS} | {"topics": chosen}
    folder = it.cluster.folder / "way-back"
    folder.mkdir()
    file = write_properties(folder / "back.properties", settings)
    with running(
        [*connect_class(it.builds, "mirror.MirrorMaker"), file, "--clusters", "kafka"], folder
    ) as maker:
        maker.until("the check", lambda: it.shortfalls("verify", "--way-back") == (0, set()), 180)
    ours, theirs = ([one[1:] for one in side.contents(odd)] for side in (it.here, it.source))
    expect((theirs, len(theirs), theirs[-3][2:4]), (ours, 9, (None, None)))
    expect(it.source.contents(f"{odd}-keys")[-1][3:5], (b"a", None))
