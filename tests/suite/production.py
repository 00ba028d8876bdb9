"""Follows "Deploy a cluster" and "A safe cluster" of the manual on six machines, which are namespaces.

Usage, as root: production.py BINARY. Only `apt` and `systemctl` are stand-ins: they run the package's own
script, and the command of its unit as the unit's user. Nothing has a route out.
"""

import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
ISOLATED = ["unshare", "--net", "--mount", "--pid", "--mount-proc", "--kill-child"]
SERVERS = [f"{kind}-{number}" for kind in ("ctl", "node") for number in (1, 2, 3)]
ADDRESSES = {name: f"10.0.0.{number}" for number, name in enumerate([*SERVERS, "own"], 1)}
STAND_INS = r"""
apt() {
    install -D -m 640 -t /etc/plimsoll "$DEPLOY"/package/*.toml
    sh "$DEPLOY/package/postinst" configure
}
systemctl() {
    unit=$DEPLOY/systemd/$3.service
    value() { sed -n "s/^$1=//p" "$unit"; }
    setpriv --reuid "$(value User)" --regid "$(value Group)" --clear-groups \
        sh -c "$(value ExecStart | sed s,/usr/bin/,,)" >server.log 2>&1 &
}
"""


def blocks(page: str, title: str) -> list[str]:
    section = (ROOT / "docs" / page).read_text().split(f"\n## {title}\n")[1].split("\n## ")[0]
    return re.findall(r"```\w+\n(.*?)```", section, re.DOTALL)


def shell(script: str, *before: str) -> None:
    subprocess.run([*before, "bash", "-ec", script], check=True, timeout=90)


class Machine:
    def __init__(self, name: str, folder: Path) -> None:
        self.home = folder / name
        self.home.mkdir()
        holder = subprocess.Popen(
            ["unshare", "--net", "--mount", "sh", "-c", "echo && exec sleep infinity"], stdout=subprocess.PIPE
        )
        assert holder.stdout and holder.stdout.readline()
        self._enter = ["nsenter", "--net", "--mount", "--target", str(holder.pid)]
        shell(f"ip link add {name} up master switch type veth peer eth0 netns {holder.pid}")
        hosts = "".join(f"{address} {other}.example\n" for other, address in ADDRESSES.items())
        self.run(f"""ip link set lo up; ip link set eth0 up; ip address add {ADDRESSES[name]}/24 dev eth0
            cp -a /etc etc; rm -rf etc/hosts etc/plimsoll; echo '{hosts}' >etc/hosts; mount --bind etc /etc
            for own in /var/lib /var/log /srv /run; do mount -t tmpfs -o mode=755,size=2g none $own; done""")

    def run(self, script: str) -> None:
        shell(f"cd {self.home}; export HOME=$PWD\n{STAND_INS}\n{script}", *self._enter)


def follow(folder: Path) -> None:
    [check] = blocks("tasks/deploy.md", "Check")
    install, controller, node, start = blocks("tasks/deploy.md", "Steps")
    make, hand_over, tls, profile = blocks("tasks/security.md", "A safe cluster")
    authority, for_server, for_client = make.splitlines()
    shell("ip link add switch up type bridge")
    own = Machine("own", folder)
    own.run(f"{authority}\n{for_client}")
    for name in SERVERS:
        machine, is_node = Machine(name, folder), name.startswith("node")
        own.run(for_server.replace("node-1", name).replace("10.0.0.1", ADDRESSES[name]))
        settings = (node if is_node else controller).replace("id = 1", f"id = {name[-1]}") + tls
        steps = [
            install,
            f"cp -p {own.home}/certs/{{ca,node-1*}}.pem .\n{hand_over}",
            f"cat >/etc/plimsoll/{'spu' if is_node else 'controller'}.toml <<'END'\n{settings}END",
            start.splitlines()[is_node],
        ]
        machine.run("\n".join(steps).replace("node-1", name))
    # A person types more slowly than the cluster forms.
    own.run(profile.replace("plimsoll acl", "plimsoll cluster wait --spus 3 --for 60s\nplimsoll acl"))
    own.run(check.split("\n", 1)[1])
    own.run("plimsoll topic create t --replicas 3; echo one | plimsoll produce t")


def main() -> int:
    if os.getpid() != 1:
        has_tools = all(map(shutil.which, ("adduser", "ip", "unshare")))
        if os.geteuid() or not has_tools or subprocess.call([*ISOLATED, "true"]):
            print("SKIPPED production-steps: they need root, namespaces and adduser")
            return 0
        with tempfile.TemporaryDirectory(prefix="plimsoll-production.") as made:
            return subprocess.call([*ISOLATED, sys.executable, "-B", __file__, sys.argv[1], made])
    folder = Path(sys.argv[2])
    folder.chmod(0o755)
    shutil.copy(sys.argv[1], folder / "plimsoll")
    deploy = shutil.copytree(ROOT / "deploy", folder / "deploy")
    os.environ.clear()
    os.environ.update(PATH=f"{folder}:/usr/sbin:/usr/bin:/sbin:/bin", DEPLOY=str(deploy))
    try:
        follow(folder)
    except subprocess.SubprocessError:
        for log in folder.glob("*/server.log"):
            print(f"{log.parent.name}: {log.read_text()[-600:]}")
        raise
    return 0


if __name__ == "__main__":
    sys.exit(main())
