"""The life of one cluster, under the load of a Kafka client inside and one outside.

After each case both clients read all their records back.
"""

import contextlib
import fcntl
import json
import re
import shutil
import signal
import threading
from collections.abc import Iterator

from client import PARTITIONS
from control_plane import ZONES
from kubelet import Pod
from load import Load
from machine import run, wait_for
from network import host_address
from release import NAME, SMALL, Running, World
from testbed import disks

NODES = ("spu-1", "spu-2", "spu-3")
CONTROLLERS = ("controller-1", "controller-2", "controller-3")
VALUES = SMALL | {"external": {"type": "NodePort"}, "insecure": {"inside": True, "outside": True}}


class Life(Running):
    def __init__(self, world: World) -> None:
        super().__init__(world, "life")
        self.install(VALUES)
        self.settle()
        self.cluster_id = self.ask("cluster", "status")["cluster_id"]
        self.inside = {"bootstrap.servers": f"{self.domain('kafka')}:9092"}
        outside = {"bootstrap.servers": ",".join(f"{host_address('host-1')}:{31000 + n}" for n in (1, 2, 3))}
        self.loads = [
            Load(world.network.inside.enter, self.inside, "inside", world.folder),
            Load(world.network.outside.enter, outside, "outside", world.folder),
        ]
        for load in self.loads:
            self.ask("topic", "create", load.topic, "--partitions", str(PARTITIONS))

    @contextlib.contextmanager
    def under_load(self) -> Iterator[None]:
        self.kubelet.stops.clear()
        with self.loads[0].running(), self.loads[1].running():
            self.clients_go_on()
            yield
            self.clients_go_on()
        assert not self.kubelet.errors, self.kubelet.errors[0]

    def clients_go_on(self) -> None:
        for load in self.loads:
            load.goes_on()

    @contextlib.contextmanager
    def never_below_minimum(self) -> Iterator[None]:
        """Reads the metrics of the controllers five times a second."""
        seen: list[str] = []
        done = threading.Event()

        def look() -> None:
            while not done.wait(0.2):
                pod = next(
                    (pod for pod in map(self.pod, CONTROLLERS) if pod.is_ready() and not pod.stop), None
                )
                page = pod and pod.container.get("livenessProbe", "/metrics")
                seen.extend(re.findall(r"^plimsoll_partitions_below_min_in_sync (\d+)", page or "", re.M))

        threading.Thread(target=look, daemon=True).start()
        try:
            yield
        finally:
            done.set()
        assert set(seen) == {"0"}, f"partitions below min_in_sync: {set(seen)}"

    def stopped_in_order(self, count: int) -> None:
        """Each pod got its turn, stopped alone, and handed its leaderships over."""
        stops = self.kubelet.stops
        assert len(stops) == count, stops
        assert all((one.hook_code, one.exit_code, one.others_away) == (0, 0, []) for one in stops), stops

    def waits(self, name: str, reason: str) -> None:
        """The deleted pod goes on serving, and tells why."""
        pod = self.pod(name)
        hook = wait_for(f"{name} runs its hook", lambda: pod.hook)
        # Longer than a turn, and than the hook needs to look.
        ended = self.try_in(name, "cluster", "take-turn", "--dry-run", "--wait", "11s")
        assert ended.returncode == 124 and reason in ended.stderr, ended
        assert hook.poll() is None and pod.is_running()
        self.clients_go_on()

    def levels(self) -> list[str]:
        return [volume["level"] for volume in self.ask("disk")["volumes"]]

    def fill(self, node: str, left: float = 0) -> None:
        """Another file takes the room on the volume, except for this share."""
        usage = shutil.disk_usage(self.volume(node))
        disks.fill(self.volume(node), max(int(usage.total * left), 1 << 20))

    def enlarge(self, node: str, size: str) -> None:
        change = f'{{"spec": {{"resources": {{"requests": {{"storage": "{size}"}}}}}}}}'
        self.kubectl("patch", "pvc", f"data-{NAME}-{node}", "-p", change)

    def lose_volumes(self, *pods: str) -> None:
        lost = [self.pod(pod) for pod in pods]
        for pod in lost:
            pod.crash()
        self.kubectl("delete", "pvc", "--wait=false", *(f"data-{NAME}-{pod}" for pod in pods))
        self.delete(*pods)
        wait_for(
            "new pods run", lambda: all(self.pod(pod) not in lost and self.pod(pod).starts for pod in pods)
        )


@contextlib.contextmanager
def undisturbed(pods: list[Pod]) -> Iterator[None]:
    """These pods do not restart, and are live and ready at every probe."""
    before = [(pod.name, pod.starts, pod.live.lapses, pod.ready.lapses) for pod in pods]
    yield
    after = [(pod.name, pod.starts, pod.live.lapses, pod.ready.lapses) for pod in pods]
    assert after == before and all(pod.is_ready() and not pod.is_deleted() for pod in pods), (before, after)


def spread(life: Life) -> None:
    for kind in (NODES, CONTROLLERS):
        assert len({life.pod(name).object["spec"]["nodeName"] for name in kind}) == 3
    racks = [spu["rack"] for spu in life.ask("spu", "list")["spus"]]
    assert racks == [ZONES[life.pod(name).object["spec"]["nodeName"]] for name in NODES], racks
    assert sorted(racks) == ["a", "b", "c"]
    assert [pod.starts for pod in life.servers()] == [1] * 6
    with life.under_load():
        pass


def upgrade(life: Life) -> None:
    old = life.servers()
    with life.under_load(), life.never_below_minimum():
        life.upgrade({"image": "localhost/plimsoll:next"})
        life.settle(old)
    life.stopped_in_order(6)
    for pod in old:
        log = pod.container.log.read_text()
        assert "-controller-" in pod.name or re.search("has handed over its leaderships.* kept=0", log), log
        assert "could not hand over" not in log, log


def drain_host(life: Life) -> None:
    pod = life.pod("spu-1")
    host = pod.object["spec"]["nodeName"]
    evicted = [one for one in life.servers() if one.object["spec"]["nodeName"] == host]
    with life.under_load(), life.never_below_minimum():
        life.kubectl("cordon", host)
        for one, expected in [*((one, 201) for one in evicted), (life.pod("spu-2"), 429)]:
            eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": one.name}}
            path = f"/api/v1/namespaces/{life.namespace}/pods/{one.name}/eviction"
            status, answer = life.world.plane.call("POST", path, eviction)
            assert status == expected, answer
        life.settle(evicted)
        life.kubectl("uncordon", host)
    life.stopped_in_order(len(evicted))
    assert life.pod("spu-1").object["spec"]["nodeName"] != host


def roll_with_a_node_down(life: Life) -> None:
    old, down = [life.pod(name) for name in NODES], life.pod("spu-1")
    with life.under_load(), life.never_below_minimum():
        with undisturbed([life.pod(name) for name in ("spu-2", *CONTROLLERS)]):
            down.crash()
            life.clients_go_on()
            life.upgrade({"nodes": {"settings": {"default_partitions": 2}}})
            life.waits("spu-3", "spu 1 is offline")
        # It returns behind the others, and the roll goes on when it has caught up.
        down.is_held = False
        life.settle(old)
    life.stopped_in_order(3)


def roll_with_a_node_full(life: Life) -> None:
    with life.under_load(), life.never_below_minimum():
        life.fill("spu-1")
        wait_for("spu 1 is full", lambda: life.levels()[0] == "read-only")
        full, other = life.pod("spu-1"), life.pod("spu-2")
        life.delete("spu-1", "spu-2")
        wait_for(
            "the full node is back", lambda: life.pod("spu-1") is not full and life.pod("spu-1").is_ready()
        )
        with undisturbed([life.pod("spu-1")]):
            life.waits("spu-2", "on a full disk")
            life.enlarge("spu-1", "480Mi")
            life.settle([other])
    life.stopped_in_order(2)
    disks.give_back(life.volume("spu-1"))


def fill_and_grow(life: Life) -> None:
    life.ask("topic", "create", "large", "--partitions", str(PARTITIONS))
    large = Load(life.world.network.inside.enter, life.inside, "large", life.world.folder, padding=100_000)
    with life.under_load(), undisturbed(life.servers()):
        for node in NODES:
            life.fill(node, left=0.2)
        for controller in CONTROLLERS:
            life.fill(controller)
        with large.running():
            health = ("controller-1", "cluster", "health")
            wait_for("the topic is named", lambda: "TOPIC_FILLS_DISK" in life.try_in(*health).stdout)
            # The nodes stop that topic in time, so another program takes the rest.
            for node in NODES:
                life.fill(node)
            wait_for("two volumes are full", lambda: life.levels().count("read-only") >= 2)
            probes = [(life.pod(node).live, life.pod(node).live.passes) for node in NODES]
            wait_for("each node is probed twice", lambda: all(one.passes > n + 1 for one, n in probes))
            for server in (*NODES, *CONTROLLERS):
                life.enlarge(server, "1Gi")
            large.goes_on()
        life.ask("topic", "delete", "large")
        # New claims get the size, too.
        larger = {"nodes": {"storage": {"size": "1Gi"}}}
        assert "--cascade=orphan" in life.refused_upgrade(larger)
        life.kubectl("delete", "statefulset", f"{NAME}-spu", "--cascade=orphan")
        life.upgrade(larger)
        life.kubectl("rollout", "status", f"statefulset/{NAME}-spu")
        life.settle()
    for server in (*NODES, *CONTROLLERS):
        disks.give_back(life.volume(server))


def slow_recovery(life: Life) -> None:
    pod = life.pod("spu-2")
    with life.under_load():
        pod.crash()
        before = pod.live
        # Another process can't open a file while this one has a lease on it (fcntl(2)).
        signal.signal(signal.SIGIO, signal.SIG_IGN)
        with contextlib.ExitStack() as leases:
            for path in life.volume("spu-2").glob("data/partitions/*/checkpoint"):
                fcntl.fcntl(leases.enter_context(path.open("rb")), fcntl.F_SETLEASE, fcntl.F_WRLCK)
            pod.is_held = False
            wait_for("it is probed three times", lambda: pod.live is not before and pod.live.passes >= 3)
            assert pod.live.lapses == 0 and pod.ready.passes == 0
        life.settle()


def names_fail(life: Life) -> None:
    pod = life.pod("spu-3")
    with life.under_load():
        with undisturbed([other for other in life.servers() if other is not pod]):
            life.services.is_silent = True
            pod.crash()
            before, starts, pod.is_held = pod.live, pod.starts, False
            wait_for("it is probed three times", lambda: pod.live is not before and pod.live.passes >= 3)
            life.services.is_silent = False
        life.settle()
        assert pod.live.lapses == 0 and pod.starts == starts + 1


def new_addresses(life: Life) -> None:
    old = life.servers()
    with life.under_load():
        for pod in old:
            pod.crash()
        life.delete(*CONTROLLERS, *NODES)
        life.settle(old)
    assert not {pod.address for pod in old} & {pod.address for pod in life.servers()}


def lose_a_volume_of_each_kind(life: Life) -> None:
    staying = [life.pod(name) for name in ("spu-1", "spu-3", "controller-2", "controller-3")]
    with life.under_load():
        life.lose_volumes("spu-2", "controller-1")
        refusing = life.pod("controller-1").container.log
        wait_for("the controller refuses to start", lambda: "could vote twice" in refusing.read_text())
        replace = ("disk", "replace", "--spu", "2")
        wait_for(
            "the node misses its volume", lambda: not life.try_in("spu-1", *replace, "--dry-run").returncode
        )
        assert not life.pod("spu-2").is_ready()
        life.ask(*replace)
        life.upgrade({"controllers": {"replaced": {"1": 4}}})
        life.settle()
    assert [one["id"] for one in life.ask("controller", "list")["controllers"]] == [2, 3, 4]
    assert not any(pod.is_deleted() for pod in staying)


def scale(life: Life) -> None:
    def replicas() -> list[int]:
        return [spu["replicas"] for spu in life.ask("spu", "list")["spus"]]

    with life.under_load(), life.never_below_minimum():
        life.upgrade({"nodes": {"count": 4}})
        life.settle(servers=7)
        # It shares its zone with one node, and takes up to half of the replicas of that node.
        wait_for("the new node has its share", lambda: (now := replicas())[3] >= max(now) // 3)
        added = life.pod("spu-4")
        assert "drain-nodes-first" in life.refused_upgrade({"nodes": {"count": 3}})
        assert not added.is_deleted()
        assert life.try_in("spu-1", "spu", "drain", "4", "--wait").returncode == 0
        life.upgrade({"nodes": {"count": 3}})
        wait_for("the node is removed", lambda: life.try_in("spu-1", "spu", "remove", "4").returncode == 0)
        life.settle([added])
        life.kubectl("delete", "pvc", f"data-{NAME}-spu-4")
    del life.kubelet.pods[added.name]
    assert "can't be changed" in life.refused_upgrade({"controllers": {"count": 5}})


def uninstall_and_install(life: Life) -> None:
    values = json.loads(run("helm", "get", "values", NAME, "-n", life.namespace, "-o", "json"))
    old = life.servers()
    life.uninstall()
    wait_for("the pods are gone", lambda: all(pod.is_gone for pod in old))
    life.install(values)
    life.settle()
    assert life.ask("cluster", "status")["cluster_id"] == life.cluster_id
    with life.under_load():
        pass


def back_up_and_restore(life: Life) -> None:
    old, new_id = life.servers(), "5e" * 16
    life.upgrade({"stopped": True})
    wait_for("all pods are gone", lambda: all(pod.is_gone for pod in old))
    assert all(pod.stop and pod.stop.exit_code == 0 for pod in old)
    # Copies of the files stand in for snapshots.
    for server in (*CONTROLLERS, *NODES):
        run("mv", life.volume(server) / "data", life.world.folder / f"back-up-{server}")
        run("mv", life.world.folder / f"back-up-{server}", life.volume(server) / "data")
    life.upgrade({"restoreAs": new_id})
    life.upgrade({"stopped": False, "restoreAs": ""})
    life.settle()
    assert life.ask("cluster", "status")["cluster_id"] == new_id
    with life.under_load():
        pass


def no_second_cluster(life: Life) -> None:
    life.lose_volumes(*CONTROLLERS)
    controllers = [life.pod(name) for name in CONTROLLERS]
    wait_for("each is probed three times", lambda: all(pod.live.passes >= 3 for pod in controllers))
    assert [pod.ready.passes for pod in controllers] == [0, 0, 0]
    assert all(life.pod(name).is_ready() for name in NODES)


CASES = (
    spread,
    upgrade,
    drain_host,
    roll_with_a_node_full,
    fill_and_grow,
    roll_with_a_node_down,
    slow_recovery,
    names_fail,
    new_addresses,
    lose_a_volume_of_each_kind,
    scale,
    uninstall_and_install,
    back_up_and_restore,
    no_second_cluster,
)
