"""An imitated cluster for fitting a suite: the real client over an in-memory API, and scripted hosts."""

from dataclasses import dataclass, field
from pathlib import Path

from stressor.access.ssh.base import Completed
from stressor.base.common.run_options import RunOptions
from stressor.load.plan.service import load_plan_source
from stressor.load.plan.suites import resolve_phase_file
from stressor.load.preflight import cluster_collector, fit_service, image_collector, phase_obstacles
from stressor.load.preflight.checks import image_tools
from stressor.load.preflight.host_discovery import DiscoverySession
from stressor.safety.storage.isolation import Isolation, IsolationFinding, decide_storage_load
from tests.load.plan.test_overview import INVENTORY
from tests.support.fake_kube import FakeKube
from tests.support.fake_ssh import FakeHost, FakeRemote

MIB = 2**20
MANAGED_INVENTORY = """\
all:
  vars: {stressor_cluster: c, stressor_load_image: r.test/i, stressor_bystanders_none: a test, ansible_user: root,
         stressor_workers_only: true}
workers:
  hosts: {w1: {ansible_host: 192.0.2.4}, w2: {ansible_host: 192.0.2.5}}
"""


@dataclass
class FittingCluster:
    """By default every phase of the suite capacity can run. A test changes one field to plant an obstacle."""

    folder: Path
    kube: FakeKube = field(default_factory=FakeKube)
    leaders: tuple = ("cp1",)
    db_mib: dict = field(default_factory=lambda: {"cp1": 20, "cp2": 20, "cp3": 20})
    quota_mib: int = 2048
    cores: int = 2
    memory_mib: int = 4096
    available_mib: int = 3000
    cpu_quota: str = "max"
    isolation: Isolation = Isolation.DISJOINT
    has_storage_query_failed: bool = False
    has_scratch: bool = True
    has_snapshot: bool = True
    tools: dict = field(default_factory=lambda: dict(image_tools.OLDEST_TESTED))

    def install(self, monkeypatch):
        self.write_inventory(INVENTORY)
        monkeypatch.chdir(self.folder)
        monkeypatch.setenv("STRESSOR_STATE", str(self.folder))
        # Without credentials, the certificate check connects to no API server.
        monkeypatch.setenv("KUBECONFIG", str(self.folder / "no-kubeconfig"))
        monkeypatch.setenv("STRESSOR_INVENTORY", "inventory.yaml")
        for name in ("cp1", "cp2", "cp3", "w1", "w2"):
            self.kube.api.add_node(name, control_plane=name.startswith("cp"), images=(("r.test/i:latest",),))
        for number, name in enumerate(("cp1", "cp2", "cp3"), 1):
            self.get_node(name)["status"]["addresses"] = [{"type": "InternalIP", "address": f"192.0.2.{number}"}]
        monkeypatch.setattr("stressor.safety.cluster.connect.open_cluster", lambda _inventory: self.kube)
        monkeypatch.setattr(fit_service, "open_cluster", lambda _inventory: self.kube)
        monkeypatch.setattr("stressor.access.ssh.connect.connect_in_emergency", self.connect)
        monkeypatch.setattr(DiscoverySession, "connect", lambda _session, host, route=0: self.connect(host, route))
        monkeypatch.setattr(DiscoverySession, "refresh", lambda _session, inventory, _state_dir: inventory)
        monkeypatch.setattr(phase_obstacles, "query_storage_isolation", self.query_storage_isolation)
        monkeypatch.setattr(cluster_collector, "query_storage_isolation", self.query_storage_isolation)
        monkeypatch.setattr(
            image_collector.RuntimeInspector,
            "check_tools",
            lambda _inspector, _image, _nodes, plan: image_tools.check_tool_versions(self.tools, plan),
        )
        return self

    def write_inventory(self, text):
        (self.folder / "inventory.yaml").write_text(text)

    def get_node(self, name):
        return self.kube.api.objects[f"/api/v1/nodes/{name}"]

    def fit(self, *overrides, suite="capacity", phases=None, unavailable=(), **fit_options):
        options = RunOptions("inventory.yaml", phases=phases, overrides=overrides)
        source = load_plan_source(resolve_phase_file(suite), options, {}, unavailable_nodes=unavailable)
        return fit_service.fit_to_cluster(source, RunOptions(**fit_options), self.connect)

    def query_storage_isolation(self, load, inventory, unknown_reason, _connect=None):
        members = [host.name for host in inventory.hosts if host.etcd_data_dir]
        pairs = tuple(
            IsolationFinding(location.host, member, self.isolation, "planted", self.has_storage_query_failed)
            for location in load
            for member in members
        )
        decision = decide_storage_load(pairs, inventory, unknown_reason=unknown_reason)
        return cluster_collector.IsolationResult(pairs, decision)

    def connect(self, host, route=0):
        ports = {2381: lambda _request: self._render_metrics(host.name)} if host.name in self.db_mib else {}
        return FakeRemote(FakeHost(host, {("sh",): self._answer_script}, ports=ports))

    def _answer_script(self, _argv, _stdin):
        """Answer with the facts of every script. Each reader takes its own."""
        sizes_mib = {"MemTotal": self.memory_mib, "MemAvailable": self.available_mib, "Active": 0, "Inactive(anon)": 0}
        meminfo = [f"meminfo={name}: {mib * 1024} kB" for name, mib in sizes_mib.items()]
        facts = {
            "node-limits": [*["cpu=online"] * self.cores, f"cgroup=cpu.max|{self.cpu_quota} 100|/", *meminfo],
            "scratch": [] if self.has_scratch else ["missing=/var/lib/stressor-scratch"],
            "selinux": ["enforce=0", "path=/var/lib/stressor-scratch"],
            "snapshot": ["now=1000", *(["at=900"] if self.has_snapshot else []), "looked=yes"],
        }
        lines = []
        for name, script_facts in facts.items():
            lines += [f"stressor-facts {name}", *script_facts, f"end {name}"]
        return Completed(0, "\n".join(lines).encode(), b"", 0.0)

    def _render_metrics(self, name):
        body = (
            "process_start_time_seconds 1\netcd_server_has_leader 1\n"
            f"etcd_server_is_leader {int(name in self.leaders)}\n"
            f"etcd_mvcc_db_total_size_in_bytes {self.db_mib[name] * MIB}\n"
            f"etcd_server_quota_backend_bytes {self.quota_mib * MIB}\n"
        )
        return f"HTTP/1.1 200 OK\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()
