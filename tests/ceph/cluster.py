"""A live Ceph on loopback, from the packages that scripts/unpack-ceph.sh unpacks.

It has one monitor, one manager and five OSDs in memory, with the hosts, pools and images that
tests/fixtures/ceph/README.md lists for the fake.
"""

import json
import os
import shlex
import socket
import subprocess
import sysconfig
import time
import uuid
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

CACHE = Path(os.environ.get("XDG_CACHE_HOME", Path.home() / ".cache")) / "stressor"
PACKAGES = Path(os.environ.get("STRESSOR_CACHE", CACHE)) / "ceph"
ARCH = sysconfig.get_config_var("MULTIARCH")
LIBRARIES = PACKAGES / "usr/lib" / ARCH
START_LIMIT_S = 400

OSDS = [("ceph1", "hdd"), ("ceph1", "hdd"), ("ceph2", "ssd"), ("ceph2", "ssd"), ("ceph3", "ssd")]
REPLICATED_POOLS = {"vms": "slow", "rancher": "slow", "slowdata": "slow", "bench": "fast", "templates": "fast"}
READ_ONLY_CAPS = {"mon": "allow r", "mgr": "allow r", "osd": "profile rbd-read-only"}
"""The permissions that the inventory reference documents."""
CAPS = {
    "mon.": {"mon": "allow *"},
    "mgr.x": {"mon": "allow profile mgr", "osd": "allow *"},
    "client.admin": {"mon": "allow *", "mgr": "allow *", "osd": "allow *"},
    "client.stressor": READ_ONLY_CAPS,
    "client.cinder": {"mon": "profile rbd", "osd": "profile rbd"},
    **{
        f"osd.{osd}": {"mon": "allow profile osd", "mgr": "allow profile osd", "osd": "allow *"}
        for osd in range(len(OSDS))
    },
}
CONFIG = """\
[global]
fsid = {fsid}
mon host = v2:127.0.0.1:{port}
public addr = 127.0.0.1
cluster addr = 127.0.0.1
ms bind msgr1 = false
plugin dir = {libraries}/ceph
erasure code dir = {libraries}/ceph/erasure-code
osd class dir = {libraries}/rados-classes
mgr module path = {packages}/usr/share/ceph/mgr
run dir = {directory}
crash dir = {directory}/crash
admin socket =
pid file =
log file = {directory}/$name.log
mon cluster log file = {directory}/cluster.log
keyring = {directory}/keyring
mgr initial modules =
mon data = {directory}/mon
mon data avail crit = 1
mgr data = {directory}/mgr
osd data = {directory}/osd$id
osd objectstore = memstore
memstore device bytes = 1073741824
osd crush update on start = false
osd class update on start = false
osd crush chooseleaf type = 0
osd pool default size = 2
osd pool default min size = 1
osd pool default pg autoscale mode = off
osd op num shards = 1
ms async op threads = 1
mon debug no require bluestore for ec overwrites = true
auth allow insecure global id reclaim = false
paxos propose interval = 0.1
mgr stats period = 1
[client]
log file =
"""
RBD_SETUP = """\
create --size 16 rancher/volume-etcd
create --size 16 vms/volume-plain
create --size 16 bench/volume-plain
create --size 16 templates/base
snap create templates/base@s
snap protect templates/base@s
clone templates/base@s vms/volume-clone
clone templates/base@s rancher/volume-clone
clone templates/base@s bench/volume-clone
create --size 16 bench/volume-slow-data --data-pool slowdata
create --size 16 bench/volume-ec-data --data-pool ecall
create --size 16 vms/volume-moving
migration prepare vms/volume-moving bench/volume-moving
"""


class LiveCeph:
    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.conf = directory / "ceph.conf"
        self.fsid = str(uuid.uuid4())
        self.daemons = list[subprocess.Popen[bytes]]()
        libraries = (LIBRARIES, LIBRARIES / "ceph", PACKAGES / "lib" / ARCH, PACKAGES / "usr/lib")
        self.variables = {
            "LD_LIBRARY_PATH": os.pathsep.join(map(str, libraries)),
            "PYTHONPATH": str(PACKAGES / "usr/lib/python3/dist-packages"),
        }
        self.env = {**self.variables, "PATH": "/usr/bin:/bin", "CEPH_CONF": str(self.conf)}

    def format_command(self, program: str) -> str:
        """Return a shell command that runs a client of the unpacked packages."""
        variables = (f"{name}={value}" for name, value in self.variables.items())
        return shlex.join(("env", *variables, str(PACKAGES / "usr/bin" / program)))

    def run(self, program: str, *args: object, stdin: str = "") -> str:
        argv = [str(PACKAGES / "usr/bin" / program), *map(str, args)]
        done = subprocess.run(argv, env=self.env, input=stdin, capture_output=True, text=True, timeout=120)
        assert done.returncode == 0, f"{shlex.join(argv)}: {done.stderr}"
        return done.stdout

    def ceph(self, command: str) -> str:
        return self.run("ceph", "--format=json", *command.split())

    def start_daemon(self, stack: ExitStack, program: str, name: object, **env: str) -> None:
        argv = [PACKAGES / "usr/bin" / program, "--foreground", "-i", str(name)]
        with (self.directory / f"{program}.{name}.out").open("wb") as output:
            daemon = subprocess.Popen(argv, env=self.env | env, stdout=output, stderr=output)
        stack.callback(daemon.wait)
        stack.callback(daemon.kill)
        self.daemons.append(daemon)

    def start_monitor(self, stack: ExitStack) -> None:
        with socket.create_server(("127.0.0.1", 0)) as listener:
            port = listener.getsockname()[1]
        paths = {"directory": self.directory, "packages": PACKAGES, "libraries": LIBRARIES}
        self.conf.write_text(CONFIG.format(fsid=self.fsid, port=port, **paths))
        keyring, monmap = self.directory / "keyring", self.directory / "monmap"
        self.run("ceph-authtool", "--create-keyring", keyring)
        for name, caps in CAPS.items():
            options = (arg for cap in caps.items() for arg in ("--cap", *cap))
            self.run("ceph-authtool", keyring, "--gen-key", "-n", name, *options)
        address = f"[v2:127.0.0.1:{port}]"
        self.run("monmaptool", "--create", "--addv", "a", address, "--fsid", self.fsid, monmap)
        for name in ("mon", "mgr"):
            (self.directory / name).mkdir()
        self.run("ceph-mon", "--mkfs", "-i", "a", "--monmap", monmap, "--keyring", keyring)
        self.start_daemon(stack, "ceph-mon", "a")
        self.ceph("config set mgr mgr/devicehealth/enable_monitoring false --force")
        self.start_daemon(stack, "ceph-mgr", "x")

    def start_osds(self, stack: ExitStack) -> None:
        for osd, (host, device_class) in enumerate(OSDS):
            osd_uuid = uuid.uuid4()
            (self.directory / f"osd{osd}").mkdir()
            self.ceph(f"osd create {osd_uuid}")
            self.ceph(f"osd crush add osd.{osd} 1 host={host} root=default")
            self.ceph(f"osd crush set-device-class {device_class} {osd}")
            self.run("ceph-osd", "-i", osd, "--mkfs", "--osd-uuid", osd_uuid)
            # An OSD that believes it is in a pod reports NODE_NAME as its host name.
            self.start_daemon(stack, "ceph-osd", osd, NODE_NAME=host, POD_NAME=f"osd{osd}")

    def create_pools(self) -> None:
        self.ceph("osd crush rule create-replicated slow default osd hdd")
        self.ceph("osd crush rule create-replicated fast default osd ssd")
        for pool, rule in REPLICATED_POOLS.items():
            self.ceph(f"osd pool create {pool} 4 4 replicated {rule}")
        self.ceph("osd erasure-code-profile set ec k=3 m=1 crush-failure-domain=osd")
        self.ceph("osd pool create ecall 4 4 erasure ec")
        self.ceph("osd pool set ecall allow_ec_overwrites true")
        # The placement groups of this pool never get an OSD.
        self.ceph("osd crush add-bucket empty root")
        self.ceph("osd crush rule create-replicated nowhere empty osd")
        self.ceph("osd pool create broken 4 4 replicated nowhere")

    def wait_until_clean(self) -> None:
        expected = 4 * (len(REPLICATED_POOLS) + 1)
        deadline = time.monotonic() + START_LIMIT_S
        while True:
            assert all(daemon.poll() is None for daemon in self.daemons), f"see {self.directory}"
            dump = json.loads(self.ceph("pg dump pgs_brief"))
            states = [group["state"] for group in dump.get("pg_stats", ())]
            if dump["pg_ready"] and states.count("active+clean") >= expected:
                return
            assert time.monotonic() < deadline, f"not clean after {START_LIMIT_S} s: {states}"
            time.sleep(2)


@contextmanager
def run_cluster(directory: Path) -> Iterator[LiveCeph]:
    assert PACKAGES.is_dir(), f"{PACKAGES} is missing: run `make experiment NAME=ceph`"
    cluster = LiveCeph(directory)
    with ExitStack() as stack:
        cluster.start_monitor(stack)
        cluster.start_osds(stack)
        cluster.create_pools()
        cluster.wait_until_clean()
        for command in RBD_SETUP.splitlines():
            cluster.run("rbd", *command.split())
        yield cluster
