"""A run sizes its load for the nodes as they are, and a saved plan pins the sizes. The API and hosts are imitated."""

import pytest

from stressor.access.ssh.base import Completed
from stressor.base.common.run_options import RunOptions
from stressor.base.errors import Refused
from stressor.load.plan.level_service import refuse_unresolved_levels, resolve_on_cluster
from stressor.load.plan.plan_file import write_plan
from stressor.load.plan.preview import build_plan_file
from stressor.load.plan.service import load_plan_source
from stressor.load.plan.suites import resolve_phase_file
from tests.load.plan.test_overview import INVENTORY
from tests.support.fake_kube import FakeKube
from tests.support.fake_ssh import FakeHost, FakeRemote


@pytest.fixture
def load_source(tmp_path, monkeypatch):
    """Every node has 1.9 allocatable cores."""
    (tmp_path / "inventory.yaml").write_text(INVENTORY)
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    kube = FakeKube()
    for name in ("cp1", "w1", "w2"):
        kube.api.add_node(name)
    monkeypatch.setattr("stressor.safety.cluster.connect.open_cluster", lambda inventory: kube)
    options = RunOptions(str(tmp_path / "inventory.yaml"))
    return lambda name: load_plan_source(resolve_phase_file(name, tmp_path), options, {})


def connect_to_hosts(quota="max", available_mib=3000):
    sizes_mib = {"MemTotal": 4096, "MemAvailable": available_mib, "Active": 0, "Inactive(anon)": 0}
    lines = (
        *("stressor-facts node-limits", "cpu=online", "cpu=online", f"cgroup=cpu.max|{quota} 100|/"),
        *(f"meminfo={name}: {mib * 1024} kB" for name, mib in sizes_mib.items()),
        "end node-limits",
    )
    output = Completed(0, "\n".join(lines).encode(), b"", 0.0)
    return lambda host, route: FakeRemote(FakeHost(host, {("sh",): output}))


def save_plan(source, folder):
    write_plan(folder / "saved.plan", build_plan_file(source, None))
    return "saved.plan"


@pytest.mark.parametrize(("quota", "cores"), [("max", 1.9), (100, 1.0), (150, 1.5)])
def test_the_ceiling_is_the_lower_of_allocatable_and_the_quota(load_source, quota, cores):
    source, problems = resolve_on_cluster(load_source("cpu"), connect_to_hosts(quota))
    assert (source.plan.ramps["cpu-ramp"].levels[-1].value, problems) == (cores, ())


def test_absolute_levels_contact_no_host(load_source):
    source = load_source("smoke")
    assert resolve_on_cluster(source, lambda host, route: pytest.fail("a host was contacted")) == (source, ())


@pytest.mark.parametrize(
    ("suite", "connect", "reason"),
    [
        ("cpu", connect_to_hosts("unreadable"), "the usable `cpu` of cp1 is unknown"),
        ("memory", connect_to_hosts(available_mib=600), "w1 has 0 MiB to spare"),
    ],
)
def test_i11_a_node_that_is_unreadable_or_full_refuses_the_run(load_source, suite, connect, reason):
    source, problems = resolve_on_cluster(load_source(suite), connect)
    with pytest.raises(Refused, match=reason):
        refuse_unresolved_levels(source, problems)


def test_a_saved_plan_pins_the_quota_and_reports_a_change(load_source, tmp_path):
    planned, _ = resolve_on_cluster(load_source("cpu"), connect_to_hosts(100))
    saved = load_source(save_plan(planned, tmp_path))
    assert (resolve_on_cluster(saved, connect_to_hosts(100))[0].plan, saved.notes) == (planned.plan, ())
    with pytest.raises(Refused, match=r"cp1 usable cpu 1 core -> 1\.5 cores"):
        resolve_on_cluster(saved, connect_to_hosts(150))


def test_a_saved_plan_tolerates_a_small_change_in_free_memory(load_source, tmp_path):
    planned, _ = resolve_on_cluster(load_source("memory"), connect_to_hosts())
    saved = load_source(save_plan(planned, tmp_path))
    assert resolve_on_cluster(saved, connect_to_hosts(available_mib=2900))[0].plan == planned.plan
    with pytest.raises(Refused, match="w1 usable bytes 2048 MiB -> 1024 MiB"):
        resolve_on_cluster(saved, connect_to_hosts(available_mib=2000))


def test_a_plan_that_was_saved_offline_is_resolved_by_the_run(load_source, tmp_path):
    relative = tmp_path / "relative.yaml"
    relative.write_text("suite: s\nphases: [{from: density, params: {pods: 80%, cpu_request: 50m}}]\n")
    saved = load_source(save_plan(load_source(str(relative)), tmp_path))
    assert saved.plan.steps[0].params["pods"] == "80%"
    assert resolve_on_cluster(saved, connect_to_hosts())[0].plan.steps[0].params["pods"] == 30
