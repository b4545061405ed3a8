"""Servers that run only etcd, or everything but etcd, as RKE2 and k3s allow."""

import json
from dataclasses import replace

import pytest

from stressor.base.common.run_options import RunOptions
from stressor.base.model.hosts import Host, Role
from stressor.engine.controller.quorum import list_etcd_hosts
from stressor.engine.controller.state import Stage
from stressor.load.plan.service import load_plan_source
from stressor.load.plan.suites import resolve_phase_file
from stressor.load.run.counter_collector import CounterCollector
from stressor.measure.profiling.collector import select_targets
from stressor.measure.profiling.model import KubeComponent
from tests.load.run.test_work_reader import build_reader, observe
from tests.support.fake_ssh import FakeHost, FakeRemote

ETCD = {"etcd_metrics_url": "http://127.0.0.1:2381/metrics", "etcd_data_dir": "/var/lib/etcd"}
MEMBERS = {f"etcd{n}": {"ansible_host": f"192.0.2.{n}", **ETCD} for n in (1, 2, 3)}
SERVERS = {f"api{n}": {"ansible_host": f"192.0.2.1{n}", "apiserver_url": f"https://192.0.2.1{n}:6443"} for n in (1, 2)}


def load_source(folder, suite, hosts):
    variables = {"stressor_cluster": "c", "ansible_user": "root", "stressor_bystanders_none": "a test"}
    workers = {"w1": {"ansible_host": "192.0.2.21"}}
    document = {"all": {"vars": variables}, "control_plane": {"hosts": hosts}, "workers": {"hosts": workers}}
    (folder / "inventory.yaml").write_text(json.dumps(document))
    options = RunOptions(str(folder / "inventory.yaml"))
    return load_plan_source(resolve_phase_file(suite), options, {"STRESSOR_STATE": str(folder)})


@pytest.mark.parametrize("hosts", [MEMBERS | SERVERS, SERVERS | MEMBERS])
@pytest.mark.parametrize(
    ("suite", "phase", "nodes"),
    [
        ("regression", "api", ("api1",)),
        ("control-plane", "api-requests", ("api1", "api2")),
        ("control-plane", "etcd-writes", ("etcd1",)),
    ],
)
def test_load_goes_to_the_servers_that_run_its_target(tmp_path, hosts, suite, phase, nodes):
    steps = load_source(tmp_path, suite, hosts).plan.steps
    assert {step.nodes for step in steps if step.phase == phase} == {nodes}


def test_work_is_counted_only_where_the_program_runs(tmp_path):
    source, counted = load_source(tmp_path, "regression", MEMBERS | SERVERS), []
    plan = replace(source.plan, steps=tuple(replace(s, index=0) for s in source.plan.steps if s.kind == "api"))

    def build(program, remote):
        counted.append(f"{program} {remote.host.name}")
        return build_reader(program, remote.host.name)

    collector = CounterCollector(plan, source.inventory, lambda host: FakeRemote(FakeHost(host)), print, build)
    observe(collector, plan, Stage.STARTING)
    assert counted == ["apiserver api1", "apiserver api2", "etcd etcd1", "etcd etcd2", "etcd etcd3"]


def test_api_servers_are_profiled_only_where_they_run(tmp_path):
    hosts = load_source(tmp_path, "regression", MEMBERS | SERVERS).inventory.hosts
    assert [target.host.name for target in select_targets(hosts, (KubeComponent.API_SERVER,), ())] == ["api1", "api2"]


def test_server_declared_without_etcd_is_no_member_before_discovery():
    member = Host("etcd1", (), frozenset({Role.CONTROL_PLANE}))
    assert list_etcd_hosts((replace(member, name="api1", no_etcd_reason="disable-etcd"), member)) == (member,)
