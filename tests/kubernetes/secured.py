"""A cluster with TLS, users and load balancers."""

from authority import Authority
from client import PARTITIONS
from load import Load
from machine import Json
from parts import BALANCED, ISSUER, PASSWORD, USERS
from release import SMALL, Running, World
from services import HOSTNAME


def clients_log_in_inside_and_outside(world: World) -> None:
    external = BALANCED["external"] | {"annotations": {HOSTNAME: BALANCED["external"]["host"]}}
    values: Json = SMALL | ISSUER | {"users": USERS, "external": external}
    release, authority = Running(world, "secured"), Authority(world.folder / "authority")
    authority.issue_rendered(release, release.validated(values))
    release.add_secret("password", {"password": PASSWORD})
    try:
        # The cluster is closed although the Job that makes the users has not run yet.
        release.install(values, "--no-hooks")
        release.settle()
        assert release.ask("user", "list")["enforcement"] == "on"
        release.upgrade({})
        listed = release.ask("user", "list")
        assert listed["enforcement"] == "on"
        assert {user["name"] for user in listed["users"]} == {user["name"] for user in USERS}

        login = {
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": str(authority.certificate),
            "ssl.endpoint.identification.algorithm": "https",
            "sasl.mechanisms": "SCRAM-SHA-256",
            "sasl.username": "app",
            "sasl.password": PASSWORD,
        }
        places = {
            "inside": (world.network.inside.enter, f"{release.domain('kafka')}:9092"),
            "outside": (world.network.outside.enter, "kafka-1.outside.test:9094"),
        }
        inside, outside = (
            Load(enter, login | {"bootstrap.servers": address}, f"secured-{name}", world.folder)
            for name, (enter, address) in places.items()
        )
        for load in (inside, outside):
            release.ask("topic", "create", load.topic, "--partitions", str(PARTITIONS))
        with inside.running(), outside.running():
            outside.goes_on()
            # The hook may take its turn although permissions are enforced, and the setup can be repeated.
            pod = release.pod("spu-2")
            release.delete("spu-2")
            release.upgrade({})
            release.settle([pod])
            assert pod.stop and pod.stop.hook_code == 0, pod.container.log.read_text()
            inside.goes_on()
            outside.goes_on()
    finally:
        release.abandon()
