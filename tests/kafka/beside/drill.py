"""Another program fills the disks of all nodes, while a client writes and reads."""

import json
import subprocess
import time

from testbed.disks import fill, give_back

from .servers import CLIENT_MAX_S, Result
from .sites import Input, Site

# Shares of the time of the drill: 8 s and 20 s of 55 s.
BEFORE, FULL = 8 / 55, 20 / 55


def drill(site: Site, given: Input) -> Result:
    """Kafka does not survive it, so only Plimsoll can fail."""
    topic = site.new_name()
    site.servers.create(topic, given.partitions, site.setup.nodes)
    command = site.servers.command("drill", topic=topic, seconds=given.seconds, rate=given.rate)
    with subprocess.Popen(command, stdout=subprocess.PIPE) as client:
        time.sleep(BEFORE * given.seconds)
        for disk in site.disks:
            fill(disk)
        time.sleep(FULL * given.seconds)
        for disk in site.disks:
            give_back(disk)
        counts: Result = json.loads(client.communicate(timeout=CLIENT_MAX_S)[0])
    counts["servers_ended"] = sum(process.poll() is not None for process in site.servers.processes)
    harm = (
        counts["sent"] - counts["acked"],
        counts["acked_unread"],
        counts["doubled"],
        counts["servers_ended"],
    )
    assert site.is_kafka or not any(harm), f"Plimsoll did not pass through the full disks: {counts}"
    return counts
