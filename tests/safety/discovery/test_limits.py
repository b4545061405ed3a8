"""Each member's gates and guard limits follow its own election timeout, which discovery can only shorten."""

from dataclasses import replace

import pytest

from stressor.access.inventory.discovered import apply_discovered
from stressor.access.state.discovered_members import StoredMember
from stressor.base import wire
from stressor.base.common.checks import CheckLevel
from stressor.base.common.metrics_url import DEFAULT_URL
from stressor.base.model.hosts import Host, Inventory, Role
from stressor.base.model.plans import Phase, Suite
from stressor.base.model.signals import Trip, TripLimit
from stressor.engine.controller.election_timeout import adjust_gate, adjust_limits, resolve_member_timeout_s
from stressor.engine.controller.thresholds import apply_sample, build_monitors, detect_breach
from stressor.engine.journal.values import decode_value
from stressor.engine.journal.writer import encode_value
from stressor.load.plan.service import make_plan
from stressor.load.preflight.checks.etcd_metrics import check_etcd_limits
from stressor.load.run import monitors
from stressor.safety.discovery.render import describe_member_limits
from stressor.safety.guard.protocol import format_etcd_source, format_limit_args

SUITE = Suite("s", 5.0, (Phase("cpu", "cpu", ("cp1",), 10.0, 60.0),))
TLS_MEMBER = StoredMember((), None, "https://[::1]:9978/metrics", "/pki/ca.crt", "/pki/c.crt", "/pki/c.key")


def make_inventory(member_s, bystander_s=None, bystander=None):
    hosts = (Host("cp1", (), frozenset({Role.CONTROL_PLANE})), Host("mgmt1", (), frozenset({Role.BYSTANDER})))
    members = {
        "cp1": StoredMember((), metrics_url=DEFAULT_URL, election_timeout_s=member_s),
        "mgmt1": bystander or StoredMember((), metrics_url=DEFAULT_URL, election_timeout_s=bystander_s),
    }
    return apply_discovered(Inventory("c", hosts), members)


def plan_for(inventory, setting_s):
    return make_plan(SUITE, inventory, run="r", image="i", election_timeout_s=setting_s)


def format_histogram(fsyncs_s):
    name, edges_s = "etcd_disk_wal_fsync_duration_seconds", [0.001 * 2**n for n in range(14)]
    lines = [f'{name}_bucket{{le="{edge_s:g}"}} {sum(s <= edge_s for s in fsyncs_s)}' for edge_s in edges_s]
    lines += [f'{name}_bucket{{le="+Inf"}} {len(fsyncs_s)}', f"{name}_sum {sum(fsyncs_s)}"]
    return "\n".join((*lines, f"{name}_count {len(fsyncs_s)}", "process_start_time_seconds 1", "")).encode()


class RecordingSampler(dict):
    start = dict.__setitem__


class PassThroughRecorder:
    def wrap_etcd_scraper(self, _name, scrape):
        return scrape


@pytest.mark.parametrize(("setting_s", "stopped_by"), [(1.0, ["cp1", "mgmt1"]), (5.0, ["mgmt1"])])
def test_one_fsync_of_1258_ms_stops_a_run_unless_the_setting_loosens_that_member(monkeypatch, setting_s, stopped_by):
    def build_scraper(_host):
        pages = iter((format_histogram([0.002]), format_histogram([0.002, 0.002, 1.258])))
        return lambda _deadline_s: next(pages)

    monkeypatch.setattr(monitors, "build_etcd_scraper", build_scraper)
    inventory, readers = make_inventory(5.0, 1.0), RecordingSampler()
    plan = plan_for(inventory, setting_s)
    monitors.start_monitors(inventory.hosts, {}, setting_s / 2, readers, PassThroughRecorder(), None, {})
    gates = build_monitors(plan.steps[0].gates, dict(plan.sources), dict(plan.periods_s), 0.0)
    for sample in [sample for read in readers.values() for at_s in (0.0, 1.0) for sample in read(at_s)]:
        gates = [apply_sample(gate, sample) for gate in gates]
    breaches = [breach for gate in gates if (breach := detect_breach(gate, 1.0))]
    assert [(b.gate.signal, b.source) for b in breaches] == [("etcd_wal_fsync_slow_count", n) for n in stopped_by]


@pytest.mark.parametrize(
    ("setting_s", "discovered_s", "used_s"),
    [(1.0, 5.0, 1.0), (1.0, 0.5, 0.5), (5.0, 5.0, 5.0), (5.0, 1.0, 1.0), (5.0, None, 1.0), (0.2, None, 0.2)],
)
def test_i11_a_discovered_or_unknown_timeout_never_loosens_a_limit(setting_s, discovered_s, used_s):
    for host in make_inventory(discovered_s, discovered_s).hosts:
        assert resolve_member_timeout_s(host, setting_s) == used_s


def test_the_host_variable_overrides_the_discovered_timeout_and_the_setting():
    declared = Inventory("c", (Host("cp1", (), frozenset({Role.CONTROL_PLANE}), election_timeout_s=3.0),))
    stored = {"cp1": StoredMember((), metrics_url=DEFAULT_URL, election_timeout_s=1.0)}
    (host,) = apply_discovered(declared, stored).hosts
    assert resolve_member_timeout_s(host, 1.0) == 3.0
    assert [finding.code for finding in check_etcd_limits(replace(host, election_timeout_s=1.0), None, 1.0)] == []


def test_guard_limit_and_leader_gate_follow_the_member():
    inventory = make_inventory(5.0, 1.0)
    plan = plan_for(inventory, 5.0)
    fsync_args = [format_limit_args(adjust_limits(plan.limits, h, 5.0), DEFAULT_URL)[-1] for h in inventory.hosts]
    assert fsync_args == [f"etcd_fsync=4.096:30:{DEFAULT_URL}", f"etcd_fsync=0.512:30:{DEFAULT_URL}"]
    (leader,) = (gate for gate in plan.steps[0].gates if gate.signal == "etcd_has_leader")
    for version in (plan, decode_value("note.Plan", encode_value(plan))):
        assert [adjust_gate(version, leader, name).hold_s for name in ("cp1", "mgmt1")] == [7.0, 3.0]
    assert describe_member_limits(plan, inventory) == (
        "mgmt1: limits use an election timeout of 1 s (discovered), not 5 s",
    )


def test_limits_from_the_phase_file_are_kept():
    inventory, explicit = make_inventory(5.0, 1.0), TripLimit(Trip.ETCD_FSYNC, 2.0, 30.0)
    plan = plan_for(inventory, 5.0)
    (leader,) = (replace(gate, hold_s=20.0) for gate in plan.steps[0].gates if gate.signal == "etcd_has_leader")
    assert adjust_limits((explicit,), inventory.hosts[1], 5.0) == (explicit,)
    assert adjust_gate(plan, leader, "mgmt1") == leader


def test_a_plan_with_default_timeouts_has_no_new_keys():
    assert not {"election_timeout_s", "member_timeouts_s"} & set(wire.to_dict(plan_for(make_inventory(5.0), 1.0)))


def test_preflight_says_how_to_loosen_the_limits_of_a_member_with_a_longer_timeout():
    member, bystander = make_inventory(5.0).hosts
    (finding,) = check_etcd_limits(member, None, 1.0)
    assert (finding.level, finding.code) == (CheckLevel.WARN, "election-timeout-longer")
    assert "election_timeout: 5s" in finding.remedy
    assert not list(check_etcd_limits(member, None, 5.0))
    assert [finding.code for finding in check_etcd_limits(bystander, None, 5.0)] == ["election-timeout-unknown"]


def test_the_guard_gets_the_certificates_with_the_url():
    host = make_inventory(1.0, bystander=TLS_MEMBER).hosts[1]
    assert format_etcd_source(host) == "https://[::1]:9978/metrics,/pki/ca.crt,/pki/c.crt,/pki/c.key"
    assert format_etcd_source(replace(host, etcd_ca_file=None)) is None


@pytest.mark.parametrize("change", [{"has_tls_client": False}, {"key_file": "/pki/a b.key"}])
def test_the_plan_names_a_guard_that_cannot_read_etcd_over_tls(change):
    inventory = make_inventory(1.0, bystander=replace(TLS_MEMBER, **change))
    (note,) = describe_member_limits(plan_for(inventory, 1.0), inventory)
    assert note.startswith("mgmt1: the guard cannot enforce etcd_fsync")
