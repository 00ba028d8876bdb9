"""Kafka Streams writes ten times the size of a disk to the changelog of its state store."""

import json

from cases import expect

from .streams import streams
from .trial import PARTITIONS, TOPIC, Place, Trial

DISK_BYTES = 64 << 20
STATE_BYTES = 64 << 10
# The results of these numbers must come within the usual time.
STEP = 1000


def lost_state(place: Place) -> None:
    """No disk refuses a record. An instance without its state directory restores the exact counts."""
    place.observer.create(TOPIC, PARTITIONS)
    with streams(place, STATE_BYTES) as application:
        trial = Trial(place, application)
        while trial.count * STATE_BYTES < 10 * DISK_BYTES:
            for _ in range(STEP):
                trial.put()
            trial.has_done(trial.count, f"of {trial.count} numbers")
        assert any((place.folder / "state").rglob("rocksdb")), "the store is not on the disk"
        application.check(trial)
        volumes = json.loads(place.cluster.plimsoll("disk", "-o", "json"))["volumes"]
        expect([(one["capacity_bytes"], one["refused_total"]) for one in volumes], [(DISK_BYTES, 0)] * 3)
