"""Measures what many ACLs cost a producer. Usage: acl_bench.py BINARY

Two clusters of one node take turns. In the second, all further rules are those of the producer's own user.
"""

import contextlib
import ssl
import sys
import tempfile
import time
from pathlib import Path

from confluent_kafka import Producer

from figures import figure
from oracle.access import ALLOW, DENY, PREFIXED, TOPIC, Encrypted, acl
from secured import TOPICS, SecuredCluster
from testbed.cluster import ADMIN

ROUNDS, RECORDS, RULES, RULES_A_REQUEST = 60, 2000, 10_000, 1000


def add_rules(cluster: SecuredCluster, count: int) -> None:
    tls = ssl.create_default_context(cafile=cluster.certs / "ca.pem")
    tls.load_cert_chain(cluster.certs / f"{ADMIN}.pem", cluster.certs / f"{ADMIN}-key.pem")
    rules = [
        acl(TOPIC, f"{TOPICS}.{number}", "Write", "writer", PREFIXED)
        | {"permission_type": (ALLOW, DENY)[number % 2]}
        for number in range(count)
    ]
    with contextlib.closing(Encrypted(cluster.servers, tls)) as admin:
        for first in range(0, count, RULES_A_REQUEST):
            results = admin.ask("CreateAcls", 3, {"creations": rules[first : first + RULES_A_REQUEST]})[
                "results"
            ]
            assert not any(result["error_code"] for result in results), results[0]


def seconds(producer: Producer) -> float:
    began, errors = time.monotonic(), []
    for _ in range(RECORDS):
        producer.produce(f"{TOPICS}.x", b"x" * 100, on_delivery=lambda error, _: errors.append(error))
    assert producer.flush(60) == 0 and not any(errors), errors[0]
    return time.monotonic() - began


def main(binary: Path) -> None:
    with contextlib.ExitStack() as ends:
        folder, producers = Path(ends.enter_context(tempfile.TemporaryDirectory())), []
        for count in (0, RULES):
            cluster = ends.enter_context(SecuredCluster(binary, folder / str(count)))
            cluster.add_users()
            cluster.plimsoll("topic", "create", f"{TOPICS}.x")
            add_rules(cluster, count)
            producers.append(
                Producer(cluster.login("writer") | {"batch.num.messages": "1", "linger.ms": "0"})
            )
            seconds(producers[-1])
        ratios = [seconds(producers[0]) / seconds(producers[1]) for _ in range(ROUNDS)]
        producers.clear()
    figure("produce_rate_with_acls", ratios, at_least=0.97)


if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve())
