"""Probes of ACLs, SCRAM credentials, logins, and of the requests that each ACL allows.

They need servers with permissions, so they have servers and recorded answers of their own. Plimsoll's
administrator stands for Kafka's super user.
"""

import base64
import contextlib
import hashlib
import hmac
import random
import socket
import ssl
import subprocess
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from kafka.protocol import sasl

from secured import SecuredCluster
from testbed.cluster import ADMIN
from testbed.ports import free_ports

from . import apache
from .answers import Answers
from .session import WITH_IDS, Session, Versions, produce, until
from .wire import Connection, Fields, batch, plain

RECORDED = Path(__file__).with_name("access.txt")

ANY, MATCH, LITERAL, PREFIXED = 1, 2, 3, 4
DENY, ALLOW = 2, 3
TOPIC, GROUP, CLUSTER, TRANSACTIONAL_ID = 2, 3, 4, 5
OPERATIONS = {
    **{"All": 2, "Read": 3, "Write": 4, "Create": 5, "Delete": 6, "Alter": 7, "Describe": 8},
    **{"ClusterAction": 9, "DescribeConfigs": 10, "AlterConfigs": 11, "IdempotentWrite": 12},
}
SHA_256, SHA_512 = 1, 2
HASHES = {SHA_256: "sha256", SHA_512: "sha512"}
PASSWORD = "Grüße 🔑!"
AUTHORIZATION_FAILED = {29, 30, 31}


@dataclass(frozen=True)
class Server:
    """One node. The first connection may do everything, the second has to log in."""

    as_admin: Callable[[], Connection]
    as_nobody: Callable[[], Connection]


class Encrypted(Connection):
    def __init__(self, address: str, context: ssl.SSLContext) -> None:
        super().__init__(address)
        self.file.close()
        self.socket: socket.socket = context.wrap_socket(self.socket, server_hostname="127.0.0.1")
        self.file = self.socket.makefile("rb")


@contextlib.contextmanager
def plimsoll(binary: Path, folder: Path) -> Iterator[Server]:
    with SecuredCluster(binary, folder, auto_create=False) as cluster:
        cluster.plimsoll("acl", "add", "--user", ADMIN, "--allow", "admin")
        nobody, admin = (ssl.create_default_context(cafile=cluster.certs / "ca.pem") for _ in range(2))
        admin.load_cert_chain(cluster.certs / f"{ADMIN}.pem", cluster.certs / f"{ADMIN}-key.pem")
        server = Server(lambda: Encrypted(cluster.servers, admin), lambda: Encrypted(cluster.servers, nobody))
        yield server


@contextlib.contextmanager
def apache_kafka(builds: Path, folder: Path) -> Iterator[Server]:
    """One broker with the standard authorizer."""
    java = [*apache.JAVA, "-cp", apache.class_path(builds)]
    folder.mkdir()
    controller, admins, users = free_ports(3)
    listeners = f"PLAINTEXT://127.0.0.1:{admins},USERS://127.0.0.1:{users}"
    login = "org.apache.kafka.common.security.scram.ScramLoginModule required;"
    lines = {
        "listeners": f"{listeners},CONTROLLER://127.0.0.1:{controller}",
        "advertised.listeners": listeners,
        "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,USERS:SASL_PLAINTEXT",
        "sasl.enabled.mechanisms": "SCRAM-SHA-256,SCRAM-SHA-512",
        **{f"listener.name.users.scram-sha-{bits}.sasl.jaas.config": login for bits in (256, 512)},
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:ANONYMOUS",
        "default.replication.factor": 1,
        "offsets.topic.replication.factor": 1,
    }
    file = folder / "1.properties"
    # Of two lines with the same key, the later one counts.
    own = "".join(f"{key}={value}\n" for key, value in lines.items())
    file.write_text(apache.settings(1, folder, admins, controller) + own)
    with (folder / "1.log").open("wb") as log:
        storage = ["kafka.tools.StorageTool", "format", "-t", apache.CLUSTER_ID, "-c", str(file)]
        subprocess.run([*java, *storage], stdout=log, stderr=log, check=True)
        with subprocess.Popen([*java, "kafka.Kafka", file], stdout=log, stderr=log) as process:
            try:
                apache.wait_for_port(admins, process, folder)
                yield Server(
                    lambda: Connection(f"127.0.0.1:{admins}"), lambda: Connection(f"127.0.0.1:{users}")
                )
            finally:
                process.kill()


def acl(kind: int, name: str, operation: str, user: str = "app", pattern: int = LITERAL) -> Fields:
    resource = {"resource_type": kind, "resource_name": name, "resource_pattern_type": pattern}
    entry = {"principal": f"User:{user}", "host": "*", "operation": OPERATIONS[operation]}
    return resource | entry | {"permission_type": ALLOW}


def chosen(**fields: object) -> Fields:
    """A filter. Without fields it matches every ACL."""
    numbers = dict.fromkeys(
        ("resource_type_filter", "pattern_type_filter", "operation", "permission_type"), ANY
    )
    return numbers | dict.fromkeys(("resource_name_filter", "principal_filter", "host_filter")) | fields


def lines(acls: list[Fields]) -> list[str]:
    """Servers list ACLs in any order."""
    names = (
        "resource_type",
        "resource_name",
        "pattern_type",
        "principal",
        "host",
        "operation",
        "permission_type",
    )
    return [" ".join(str(one[name]) for name in names) for one in acls]


def described(session: Session, fields: Fields, version: int | None = None) -> Fields:
    answer = session.ask("DescribeAcls", fields, version=version)
    acls = [resource | one for resource in answer["resources"] for one in resource["acls"]]
    return {"error_code": answer["error_code"], "acls": lines(acls)}


def until_acls(session: Session, count: int, **fields: object) -> None:
    until(f"{count} ACLs", lambda: len(described(session, chosen(**fields))["acls"]) == count)


def acls(session: Session) -> None:
    good = [
        *(acl(TOPIC, "orders", name) for name in ("Write", "Describe", "Create", "Alter", "AlterConfigs")),
        acl(TOPIC, "ord", "Read", pattern=PREFIXED),
        acl(TOPIC, "*", "DescribeConfigs", user="*"),
        acl(GROUP, "orders", "Read", user="Jane Doe"),
        acl(GROUP, "*", "All"),
        acl(CLUSTER, "kafka-cluster", "IdempotentWrite"),
    ]
    session.probe("good, also again", "CreateAcls", {"creations": good})
    until_acls(session, len(good))
    orders = {"resource_name_filter": "orders"}
    for name, fields in [
        ("all", chosen()),
        ("a name", chosen(**orders)),
        ("what covers a topic", chosen(**orders, resource_type_filter=TOPIC, pattern_type_filter=MATCH)),
        ("literal *", chosen(resource_name_filter="*", pattern_type_filter=LITERAL)),
        ("prefixed", chosen(pattern_type_filter=PREFIXED)),
        ("a user", chosen(principal_filter="User:Jane Doe", host_filter="*")),
        ("an operation", chosen(operation=OPERATIONS["Read"])),
        ("a host", chosen(host_filter="10.0.0.1")),
        ("denying", chosen(permission_type=DENY)),
        ("transactional ids", chosen(resource_type_filter=TRANSACTIONAL_ID)),
    ]:
        for version in session.versions("DescribeAcls"):
            session.note(f"DescribeAcls: {name}", version, described(session, fields, version))

    left = len(good)
    filters = [chosen(operation=OPERATIONS["Alter"]), chosen(resource_type_filter=GROUP), chosen(**orders)]
    for version, fields in zip(session.versions("DeleteAcls"), filters, strict=True):
        results = session.ask("DeleteAcls", {"filters": [fields, chosen(host_filter="x")]}, version=version)
        for name, result in zip(("some", "none"), results["filter_results"], strict=True):
            found = {"error_code": result["error_code"], "acls": lines(result["matching_acls"])}
            session.note(f"DeleteAcls: {name}", version, found)
            left -= len(result["matching_acls"])
        until_acls(session, left)
        session.note("DeleteAcls: what is left", version, described(session, chosen()))

    read = acl(TOPIC, "other", "Read")
    for name, creations in [
        ("no name", [read | {"resource_name": ""}]),
        ("another name of the cluster", [acl(CLUSTER, "mine", "Describe")]),
        ("principal without a type", [read | {"principal": "app"}]),
        ("deny", [read, read | {"permission_type": DENY}]),
        ("host", [read | {"host": "10.0.0.1"}, read | {"host": "10.0.0.0/8"}]),
        ("group of users", [read | {"principal": "Group:ops"}]),
        ("settings of a group", [acl(GROUP, "g", "AlterConfigs")]),
        ("only Kafka has: name of a host", [read | {"host": "db.example"}]),
        ("only Kafka has: * in a name", [acl(TOPIC, "other*", "Read")]),
        ("only Kafka has: distinguished name", [read | {"principal": "User:CN=app,O=Example"}]),
        ("transactional id", [acl(TRANSACTIONAL_ID, "id", "Write")]),
        ("only Kafka has: ClusterAction", [acl(CLUSTER, "kafka-cluster", "ClusterAction")]),
    ]:
        session.probe_once(name, "CreateAcls", {"creations": creations})
    session.ask("DeleteAcls", {"filters": [chosen()]})
    until_acls(session, 0)


def upsertion(user: str, mechanism: int = SHA_512, iterations: int = 4096) -> Fields:
    salt = f"salt of {user}".encode()
    salted = hashlib.pbkdf2_hmac(HASHES.get(mechanism, "sha256"), PASSWORD.encode(), salt, iterations)
    return {
        "name": user,
        "mechanism": mechanism,
        "iterations": iterations,
        "salt": salt,
        "salted_password": salted,
    }


def log_in(connection: Connection, user: str, mechanism: int = SHA_512, password: str = PASSWORD) -> int:
    """Returns the error code of a login by SCRAM. Checks that the server knows the password, too."""
    algorithm = HASHES[mechanism]

    def ask(request: sasl.ApiMessage) -> Fields:
        request.API_VERSION = 1
        request.with_header(client_id="oracle")
        connection.socket.sendall(request.encode(header=True, framed=True))
        answer = connection.file.read(int.from_bytes(connection.file.read(4)))
        kind = getattr(sasl, type(request).__name__.replace("Request", "Response"))
        return plain(kind.decode(answer, version=1, header=True), 1)

    ask(sasl.SaslHandshakeRequest(mechanism=f"SCRAM-SHA-{algorithm[3:]}"))
    first = f"n={user.replace('=', '=3D').replace(',', '=2C')},r=nonce"
    answer = ask(sasl.SaslAuthenticateRequest(auth_bytes=f"n,,{first}".encode()))
    if answer["error_code"]:
        return int(answer["error_code"])
    challenge = answer["auth_bytes"].decode()
    given = dict(part.split("=", 1) for part in challenge.split(","))
    salted = hashlib.pbkdf2_hmac(algorithm, password.encode(), base64.b64decode(given["s"]), int(given["i"]))
    last = f"c=biws,r={given['r']}"
    exchange = f"{first},{challenge},{last}".encode()
    key = hmac.digest(salted, b"Client Key", algorithm)
    signature = hmac.digest(hashlib.new(algorithm, key).digest(), exchange, algorithm)
    proof = base64.b64encode(bytes(a ^ b for a, b in zip(key, signature, strict=True)))
    answer = ask(sasl.SaslAuthenticateRequest(auth_bytes=f"{last},p=".encode() + proof))
    of_server = hmac.digest(hmac.digest(salted, b"Server Key", algorithm), exchange, algorithm)
    assert answer["error_code"] or answer["auth_bytes"] == b"v=" + base64.b64encode(of_server), answer
    return int(answer["error_code"])


def credentials(session: Session, server: Server) -> None:
    def alter(name: str, upsertions: list[Fields], deletions: list[Fields] | None = None) -> None:
        fields = {"upsertions": upsertions, "deletions": deletions or []}
        session.probe(name, "AlterUserScramCredentials", fields)

    def describe(*users: str) -> Fields:
        answer = session.ask(
            "DescribeUserScramCredentials", {"users": [{"name": user} for user in users] or None}
        )
        for result in answer["results"]:
            result["credential_infos"].sort(key=lambda info: info["mechanism"])
        return answer | {"results": sorted(answer["results"], key=lambda result: result["user"])}

    def until_has(count: int) -> None:
        until("credentials", lambda: len(describe(jane)["results"][0]["credential_infos"]) == count)

    def logins(name: str) -> None:
        codes = {}
        for case, user, mechanism, password in [
            ("sha256", jane, SHA_256, PASSWORD),
            ("sha512", jane, SHA_512, PASSWORD),
            ("wrong_password", jane, SHA_512, "another one"),
            ("unknown_user", "missing", SHA_512, PASSWORD),
        ]:
            with contextlib.closing(server.as_nobody()) as connection:
                codes[case] = log_in(connection, user, mechanism, password)
        session.note(f"SaslAuthenticate: {name}", 1, codes)

    jane = "Doe, Jane"
    alter("SHA-512", [upsertion(jane, SHA_512, 8192)])
    alter("SHA-256", [upsertion(jane, SHA_256)])
    until_has(2)
    logins("both mechanisms")
    for name, users in [("all", ()), ("some", (jane, "missing")), ("twice", (jane, jane))]:
        session.note(f"DescribeUserScramCredentials: {name}", 0, describe(*users))
    alter("delete", [], [{"name": jane, "mechanism": SHA_256}])
    until_has(1)
    logins("one mechanism")
    alter("delete again", [], [{"name": jane, "mechanism": SHA_256}])
    alter("no name", [upsertion("")])
    alter("unknown mechanism", [upsertion("new", 3)])
    alter("few iterations", [upsertion("new", iterations=4095)])
    alter("many iterations", [upsertion("new", iterations=16385)])
    alter("twice", [upsertion("new"), upsertion("new")])
    alter("both mechanisms at once", [upsertion("new", SHA_256), upsertion("new", SHA_512)])


def requests() -> Iterator[tuple[str, str, Fields]]:
    """Requests that change nothing of interest, with their names."""
    topic, wait = {"name": "guarded"}, {"timeout_ms": 10_000}
    check = wait | {"validate_only": True}
    yield "Metadata", "Metadata", {"topics": [topic], "allow_auto_topic_creation": False}
    yield "Produce", "Produce", produce("guarded", batch([b"a"]))
    partitions = [{"partition": 0, "fetch_offset": 0, "partition_max_bytes": 100}]
    yield "Fetch", "Fetch", {"replica_id": -1, "topics": [{"topic": "guarded", "partitions": partitions}]}
    deleted = topic | {"partitions": [{"partition_index": 0, "offset": 0}]}
    yield "DeleteRecords", "DeleteRecords", wait | {"topics": [deleted]}
    new = {"name": "guarded.new", "num_partitions": 1, "replication_factor": 1}
    yield "CreateTopics", "CreateTopics", check | {"topics": [new]}
    yield (
        "CreatePartitions",
        "CreatePartitions",
        check | {"topics": [topic | {"count": 2, "assignments": None}]},
    )
    for name, kind, resource in [("topic", 2, "guarded"), ("broker", 4, "1")]:
        of = {"resource_type": kind, "resource_name": resource}
        yield f"read_{name}_settings", "DescribeConfigs", {"resources": [of | {"configuration_keys": None}]}
        altered = {"resources": [of | {"configs": []}], "validate_only": True}
        yield f"change_{name}_settings", "IncrementalAlterConfigs", altered
    yield "DescribeGroups", "DescribeGroups", {"groups": ["guarded"]}
    yield "Heartbeat", "Heartbeat", {"group_id": "guarded", "member_id": "nobody"}
    yield "DeleteGroups", "DeleteGroups", {"groups_names": ["guarded"]}
    yield "DescribeAcls", "DescribeAcls", chosen(host_filter="x")
    yield "DeleteAcls", "DeleteAcls", {"filters": [chosen(host_filter="x")]}
    yield "DescribeUserScramCredentials", "DescribeUserScramCredentials", {"users": [{"name": "missing"}]}
    missing = {"upsertions": [], "deletions": [{"name": "missing", "mechanism": SHA_256}]}
    yield "AlterUserScramCredentials", "AlterUserScramCredentials", missing


def is_refused(answer: object) -> bool:
    if isinstance(answer, dict):
        return answer.get("error_code") in AUTHORIZATION_FAILED or is_refused(list(answer.values()))
    return isinstance(answer, list) and any(map(is_refused, answer))


def effects(session: Session, server: Server) -> None:
    """A user with one ACL tries every kind of request."""
    session.create("guarded", replicas=1)
    session.coordinator("guarded")
    settings = ["DescribeConfigs", "AlterConfigs"]
    users = {
        f"{name} on {what}": acl(kind, resource, name, f"{name} on {what}", pattern)
        for what, kind, resource, pattern, names in [
            ("topics", TOPIC, "guard", PREFIXED, ["Read", "Write", "Create", "Delete", "Alter", *settings]),
            ("groups", GROUP, "guarded", LITERAL, ["Read", "Delete"]),
            (
                "the cluster",
                CLUSTER,
                "kafka-cluster",
                LITERAL,
                ["Create", "Alter", "IdempotentWrite", *settings],
            ),
        ]
        for name in ["All", "Describe", *names]
    }
    session.ask("AlterUserScramCredentials", {"upsertions": list(map(upsertion, users)), "deletions": []})
    session.ask("CreateAcls", {"creations": list(users.values())})
    until_acls(session, len(users))
    for user in users:
        with contextlib.closing(server.as_nobody()) as connection:
            assert log_in(connection, user) == 0, user
            session.note(f"ACL: {user}", 0, verdicts(session, connection))


def verdicts(session: Session, connection: Connection) -> Fields:
    # Later versions name topics by their ids.
    answers = {
        name: connection.ask(api, min(session.versions(api)[-1], 11, WITH_IDS.get(api, 12) - 1), fields)
        for name, api, fields in requests()
    }
    return {name: "refused" if is_refused(answer) else "allowed" for name, answer in answers.items()}


def drawn_acls(seed: int) -> list[Fields]:
    """Leaves out `Create` on topics, which shows a topic only here."""
    draw, found = random.Random(seed), []
    for _ in range(draw.randint(5, 40)):
        kind, operations = draw.choice(
            [
                *[(TOPIC, ["All", "Read", "Write", "Describe", "Delete", "Alter", "AlterConfigs"])] * 3,
                (GROUP, ["All", "Read", "Describe", "Delete"]),
                (CLUSTER, ["All", "Describe", "Alter", "Create"]),
            ]
        )
        name = (
            "kafka-cluster"
            if kind == CLUSTER
            else draw.choice(["*", "g", "ga", "gu", "guard", "guarded", "h"])
        )
        pattern = LITERAL if kind == CLUSTER or name == "*" else draw.choice([LITERAL, PREFIXED, PREFIXED])
        one = acl(kind, name, draw.choice(operations), draw.choice(["drawn", "drawn", "*", "other"]), pattern)
        host = draw.choice(["*", "*", "127.0.0.1", "127.0.0.0/8", "127.0.0.2", "10.0.0.0/8"])
        found.append(one | {"host": host, "permission_type": draw.choice([ALLOW, ALLOW, DENY])})
    return list({str(one): one for one in found}.values())


def random_rules(session: Session, server: Server) -> None:
    """One connection tries every kind of request under one set of ACLs after the other."""
    session.ask("AlterUserScramCredentials", {"upsertions": [upsertion("drawn")], "deletions": []})
    with contextlib.closing(server.as_nobody()) as connection:
        for seed in range(60):
            creations = drawn_acls(seed)
            session.ask("DeleteAcls", {"filters": [chosen()]})
            until_acls(session, 0)
            session.ask("CreateAcls", {"creations": creations})
            until_acls(session, len(creations))
            assert seed or log_in(connection, "drawn") == 0
            # Reading settings is a listed difference.
            allowed = [name for name, it in verdicts(session, connection).items() if it == "allowed"]
            session.note(
                f"ACL: random set {seed}", 0, {"allowed": " ".join(it for it in allowed if "read_" not in it)}
            )


def probe(server: Server, versions: Versions) -> Answers:
    with contextlib.closing(Session([], versions)) as session:
        session.connections[1] = server.as_admin()
        until("the permissions", lambda: described(session, chosen())["error_code"] == 0)
        acls(session)
        credentials(session, server)
        effects(session, server)
        random_rules(session, server)
        return session.answers
