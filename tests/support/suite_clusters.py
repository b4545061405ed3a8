"""Clusters with known limits, and the plan that a `stressor run` command gets on them."""

import shlex
from dataclasses import dataclass, replace

import pytest
import yaml

from stressor.base.common.run_options import RunOptions
from stressor.load.plan.resume import resume_from_report
from stressor.load.plan.service import load_plan_source
from stressor.load.plan.suites import resolve_phase_file
from stressor.load.preflight.fit_service import fit_to_cluster
from stressor.load.run.cli import run
from stressor.safety.cluster.config_snapshot import ConfigTopic, SettingsGroup, format_gib, serialize_snapshot
from stressor.safety.storage.isolation import Isolation
from tests.support.fitting_cluster import MIB, FittingCluster

CONTROL_PLANE, LEADER, BYSTANDER = ("cp1", "cp2", "cp3"), "cp1", "rancher1"
WRITE_SHARE = 0.3
"""Of the built-in suite's API load."""
WRITES_PER_FSYNC = 4.5
"""The storage-bound cluster reached about 105 writes a second, 70% of `etcdctl check perf`, with 23 fsyncs."""


@dataclass(frozen=True)
class SuiteCluster:
    """Without `workers`, the control-plane nodes have every role. Fsync times are log-normal, whatever the load.

    With `proxy_s`, the probe goes through Rancher. `server_limit_per_s` is the API's limit if etcd's disk keeps up.
    `cpu_wait_s` is added to the median request when every core of etcd's leader is busy.
    """

    workers: int
    cores: int
    memory_mib: int
    available_mib: int
    fsync_mean_s: float
    server_limit_per_s: float
    pod_starts_per_s: float
    pod_gbit: float
    host_gbit: float
    fsync_sigma: float = 0.3
    cpu_wait_s: float = 0.015
    proxy_s: float = 0.0
    election_timeout: str = "1s"
    quota_mib: int = 2048
    has_shared_storage: bool = False

    @property
    def api_limit_per_s(self):
        disk_limit_per_s = WRITES_PER_FSYNC / self.fsync_mean_s / WRITE_SHARE
        return min(self.server_limit_per_s, disk_limit_per_s)

    @property
    def worker_names(self):
        return tuple(f"w{number + 1}" for number in range(self.workers))


STORAGE_BOUND = SuiteCluster(
    workers=0,
    cores=4,
    memory_mib=8192,
    available_mib=6656,
    fsync_mean_s=0.043,
    server_limit_per_s=800.0,
    pod_starts_per_s=0.36,
    pod_gbit=0.8,
    host_gbit=13.4,
    cpu_wait_s=0.25,
    proxy_s=0.16,
    election_timeout="5s",
    has_shared_storage=True,
)
"""Three RKE2 nodes on Ceph, as their owner measured them. The fsyncs' spread and the server's limit are invented."""
LARGE = SuiteCluster(
    workers=20,
    cores=8,
    memory_mib=32768,
    available_mib=28672,
    fsync_mean_s=0.002,
    server_limit_per_s=4000.0,
    pod_starts_per_s=3.0,
    pod_gbit=9.0,
    host_gbit=9.4,
)


def render_inventory(cluster):
    etcd = {
        "etcd_metrics_url": "http://127.0.0.1:2381/metrics",
        "etcd_data_dir": "/var/lib/etcd",
        "stressor_election_timeout": cluster.election_timeout,
    }
    members, workers = {}, {}
    for number, name in enumerate(CONTROL_PLANE, 1):
        members[name] = {"ansible_host": f"192.0.2.{number}", "apiserver_url": f"https://192.0.2.{number}:6443", **etcd}
    for number, name in enumerate(cluster.worker_names, len(members) + 1):
        workers[name] = {"ansible_host": f"192.0.2.{number}"}
    if not workers:
        workers = {name: {} for name in CONTROL_PLANE}
    groups = {
        "all": {"vars": {"stressor_cluster": "c", "stressor_load_image": "r.test/i", "ansible_user": "root"}},
        "control_plane": {"hosts": members},
        "workers": {"vars": {"scratch_dir": "/var/lib/stressor-scratch"}, "hosts": workers},
    }
    if cluster.has_shared_storage:
        groups["bystanders"] = {"hosts": {BYSTANDER: {"ansible_host": "192.0.2.99", **etcd}}}
    else:
        groups["all"]["vars"]["stressor_bystanders_none"] = "local disks"
    return yaml.safe_dump(groups, sort_keys=False)


def build_config_snapshot(cluster):
    """Return the settings that the report's advice reads, as a journal has them."""
    quota, cores = ("quota", format_gib(cluster.quota_mib * MIB)), ("allocatable cpu", str(cluster.cores))
    etcd = SettingsGroup(ConfigTopic.ETCD, nodes=CONTROL_PLANE, settings=(quota,))
    nodes = SettingsGroup(ConfigTopic.NODE, nodes=(*CONTROL_PLANE, *cluster.worker_names), settings=(cores,))
    return serialize_snapshot((etcd, nodes))


def install_cluster(cluster, folder, monkeypatch):
    fitting = FittingCluster(
        folder,
        leaders=(LEADER,),
        cores=cluster.cores,
        memory_mib=cluster.memory_mib,
        available_mib=cluster.available_mib,
        quota_mib=cluster.quota_mib,
        isolation=Isolation.SHARED if cluster.has_shared_storage else Isolation.DISJOINT,
    ).install(monkeypatch)
    fitting.write_inventory(render_inventory(cluster))
    for name in ("w1", "w2"):
        del fitting.kube.api.objects[f"/api/v1/nodes/{name}"]
    for name in cluster.worker_names:
        fitting.kube.api.add_node(name, images=(("r.test/i:latest",),))
    for number, name in enumerate((*CONTROL_PLANE, *cluster.worker_names), 1):
        status = fitting.get_node(name)["status"]
        status["allocatable"] |= {"cpu": str(cluster.cores), "memory": f"{cluster.memory_mib}Mi"}
        status["addresses"] = [{"type": "InternalIP", "address": f"192.0.2.{number}"}]
    return fitting


def plan_command(cluster, command, folder):
    return fit_command(cluster, command, folder)[0].plan


def fit_command(cluster, command, folder, earlier=None):
    """Parse `command` with the options of `stressor run`, and fit its suite to the cluster.

    With the report of an `earlier` run, plan its follow-up. Return the source, and what it inherits from that run.
    """
    program, subcommand, *args = shlex.split(command)
    assert (program, subcommand) == ("stressor", "run")
    with pytest.MonkeyPatch.context() as monkeypatch:
        fitting = install_cluster(cluster, folder, monkeypatch)
        params = run.make_context("run", args).params
        options = RunOptions("inventory.yaml", phases=params["phases"], overrides=params["overrides"])
        options = replace(options, requirements_file=params["requirements_file"])
        source = load_plan_source(resolve_phase_file(str(params["phasefile"])), options, {})
        source, resumed = (source, None) if earlier is None else resume_from_report(earlier, source)
        fitted = fit_to_cluster(source, RunOptions(), fitting.connect)
    assert not fitted.problems
    return fitted.source, resumed
