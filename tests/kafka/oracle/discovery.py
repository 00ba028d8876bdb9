"""Probes of how clients tell nodes and topics apart, and of the pages in which they list them."""

from .groups import commit, committed
from .records import fetch
from .session import WITH_IDS, Session, other, produce, versions_of
from .wire import Connection, Fields, batch

# Only brokers send its versions 4 and 5.
ADD_PARTITIONS_TO_TXN = 24


def newest_versions(session: Session) -> None:
    offered = versions_of(session.addresses[1])
    newest = {str(key): offered[key][-1] for key in session.known if key != ADD_PARTITIONS_TO_TXN}
    session.note("ApiVersions: newest versions", 0, newest)


def expected_node(session: Session) -> None:
    cluster = session.ask("Metadata", {"topics": []})["cluster_id"]
    for name, cluster_id, node in [
        ("any node", None, -1),
        ("this node", cluster, 1),
        ("other node", cluster, 2),
        ("other cluster", "other", 1),
        ("only a cluster", cluster, -1),
        ("only a node", None, 1),
    ]:
        connection = Connection(session.addresses[1])
        software = {"client_software_name": "oracle", "client_software_version": "1"}
        answer = connection.ask("ApiVersions", 5, {**software, "cluster_id": cluster_id, "node_id": node})
        connection.close()
        session.note(f"ApiVersions: {name}", 5, {"error_code": answer["error_code"]})


def topic_made_again(session: Session) -> None:
    session.create("again")
    group_node = session.coordinator("again")
    requests = {
        "Produce": produce("again", batch([b"a"])),
        "Fetch": fetch("again", {"fetch_offset": 0}),
        "OffsetCommit": commit("again", 1, "again"),
        "OffsetFetch": committed("again", [{"name": "again", "partition_indexes": [0]}]),
    }
    requests = session.with_ids(requests)
    session.delete("again")
    [leader] = session.create("again")
    for api, fields in requests.items():
        node = group_node if api.startswith("Offset") else leader
        session.probe("id of a deleted topic", api, fields, node, session.versions(api, WITH_IDS[api]))
    compared = fetch("again", {"fetch_offset": 0}, replica_id=-2)
    session.probe("a tool at a follower", "Fetch", compared, other(leader), range(4, 15))


def pages(session: Session) -> None:
    session.create("page-a", partitions=3)
    session.create("page-b")

    def page(*names: str, limit: int = 2000, at: tuple[str, int] | None = None) -> Fields:
        cursor = at and {"topic_name": at[0], "partition_index": at[1]}
        return {
            "topics": [{"name": name} for name in names],
            "response_partition_limit": limit,
            "cursor": cursor,
        }

    for name, fields in [
        ("in another order, and twice", page("page-b", "page-a", "page-b")),
        ("unknown and invalid", page("missing", "a b")),
        ("ends in a topic", page("page-a", "page-b", limit=2)),
        ("ends with a topic", page("page-a", "page-b", limit=3)),
        ("ends with the last topic", page("page-a", "page-b", limit=4)),
        ("limit 0", page("page-a", limit=0)),
        ("next page", page("page-a", "page-b", at=("page-a", 2))),
        ("cursor behind the partitions", page("page-a", "page-b", at=("page-a", 9))),
        ("cursor of another topic", page("page-a", at=("page-b", 0))),
        ("negative cursor", page("page-a", at=("page-a", -1))),
        ("all topics", page(limit=1, at=("page", 1))),
    ]:
        session.probe(name, "DescribeTopicPartitions", fields)


PROBES = (newest_versions, expected_node, topic_made_again, pages)
