"""Running preflight, and which failures can be accepted with a reason."""

import time
from dataclasses import replace
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread

import pytest

from stressor.access.state.lifeline import Lifeline
from stressor.base.common.checks import CheckLevel
from stressor.base.errors import ConfigError, Refused
from stressor.base.model.hosts import Host, Inventory, Role, Route, Transport
from stressor.base.model.plans import Phase, Suite
from stressor.lab.simulation.scenarios import make_plan, make_step
from stressor.load.preflight.checks import etcd as checks_etcd
from stressor.load.preflight.checks import etcd_snapshot
from stressor.load.preflight.checks.capacity import get_probe_rates_per_s
from stressor.load.preflight.service import (
    ACCEPTABLE_CHECKS,
    ALL_CHECK_NAMES,
    CHECKED_BY_RUN,
    PreflightRequest,
    parse_accept_options,
    require_preflight,
    run_preflight,
)
from stressor.safety.cluster import checks
from stressor.safety.cluster.config_collector import ConfigCollector
from stressor.safety.cluster.config_snapshot import ConfigTopic
from stressor.safety.etcd.maintenance.snapshot import EtcdSnapshot, get_snapshot_dir, record_snapshot
from tests.support.paths import FIXTURE_DIR
from tests.support.sshd import free_port


def test_accept_reason_is_kept_verbatim() -> None:
    assert parse_accept_options(["free-disk=a = b", "orchestrator=only one machine"]) == {
        "free-disk": "a = b",
        "orchestrator": "only one machine",
    }


@pytest.mark.parametrize("option", ["free-disk", "free-disk=", "free-disk= "])
def test_nothing_is_accepted_without_a_reason(option: str) -> None:
    with pytest.raises(ConfigError, match="give a reason"):
        parse_accept_options([option])


@pytest.mark.parametrize(
    "name", ["login", "drill", "leftovers", "run-folder", "nodes", "storage", "memory-room", "scan", "nosuch"]
)
def test_i1_checks_that_abort_depends_on_cannot_be_accepted(name: str) -> None:
    with pytest.raises(ConfigError, match="cannot be accepted"):
        parse_accept_options([f"{name}=I know better"])


def test_check_name_lists_are_consistent() -> None:
    assert set(ACCEPTABLE_CHECKS) <= set(ALL_CHECK_NAMES)
    assert set(ALL_CHECK_NAMES) >= CHECKED_BY_RUN
    assert len(ALL_CHECK_NAMES) == len(set(ALL_CHECK_NAMES))


def make_request(kind: str, only: str, *, disposable: bool = False, url: str = "") -> PreflightRequest:
    """Build a request with this machine as the only control-plane host, and one phase on it."""
    role = frozenset({Role.CONTROL_PLANE})
    etcd = {"etcd_data_dir": "/nonexistent", "etcd_metrics_url": url or None}
    host = Host("cp1", (), role, transport=Transport.LOCAL, **etcd)  # type: ignore[arg-type]
    hosts = Inventory("prod", (host,), disposable=disposable)
    suite = Suite("s", 3.0, (Phase("p", kind, ("cp1",), 10.0, 60.0),))
    return PreflightRequest(hosts, Lifeline("prod", 1.0, (host,)), 0.5, frozenset({only}), suite)


def run_with_accepts(request: PreflightRequest, *options: str) -> tuple[str, ...]:
    accepted = require_preflight(request, parse_accept_options(options), lambda text: None)
    return tuple(failure.note for failure in accepted)


def test_storage_load_without_snapshot_is_refused_unless_accepted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    disk = make_request("disk", etcd_snapshot.NAME)
    with pytest.raises(Refused, match="stressor etcd snapshot"):
        run_with_accepts(disk)
    assert run_with_accepts(disk, "snapshot=test cluster") == (
        "cluster: snapshot: storage load needs an etcd snapshot from the last 24 h, and none was found;"
        " accepted: test cluster",
    )
    assert run_with_accepts(make_request("cpu", etcd_snapshot.NAME)) == ()
    assert run_with_accepts(make_request("disk", etcd_snapshot.NAME, disposable=True)) == ()


def test_soak_needs_bystanders_and_disk_soak_needs_a_snapshot(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    with pytest.raises(Refused, match="stressor init --inventory FILE --bystander HOST"):
        run_with_accepts(make_request("soak", checks.BYSTANDERS_CHECK))
    assert run_with_accepts(make_request("cpu", checks.BYSTANDERS_CHECK)) == ()
    with pytest.raises(Refused, match="stressor etcd snapshot"):
        run_with_accepts(make_request("soak_disk", etcd_snapshot.NAME))
    assert run_with_accepts(make_request("soak", etcd_snapshot.NAME)) == ()


def test_recent_snapshot_taken_by_stressor_is_enough(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    file = tmp_path / "a.db"
    file.write_bytes(b"x")
    record_snapshot(get_snapshot_dir(tmp_path, "prod"), EtcdSnapshot(str(file), "cp1", time.time() - 60, 1, "ab", 7))
    assert run_with_accepts(make_request("disk", etcd_snapshot.NAME)) == ()


def check_db_size(url: str) -> list[tuple[str, CheckLevel, str]]:
    results = run_preflight(make_request("cpu", checks_etcd.DB_SIZE_CHECK, url=url))
    return [(finding.host, finding.level, finding.text) for _, findings in results for finding in findings]


def test_db_size_scrape_also_records_etcd_settings() -> None:
    fixtures = FIXTURE_DIR / "member"
    serve, config_collector = partial(SimpleHTTPRequestHandler, directory=str(fixtures)), ConfigCollector()
    with ThreadingHTTPServer(("127.0.0.1", 0), serve) as server:
        Thread(target=server.serve_forever, args=(0.01,)).start()
        url = f"http://127.0.0.1:{server.server_port}/metrics.txt"
        request = replace(make_request("cpu", checks_etcd.DB_SIZE_CHECK, url=url), config_collector=config_collector)
        list(run_preflight(request))
        server.shutdown()
    (etcd,) = (entry for entry in config_collector.close(request.inventory, ()) if entry.topic is ConfigTopic.ETCD)
    assert (etcd.nodes, dict(etcd.settings)["quota"]) == (("cp1",), "2GiB")


def test_etcd_db_size_is_read_from_metrics() -> None:
    fixtures = FIXTURE_DIR / "member"
    serve = partial(SimpleHTTPRequestHandler, directory=str(fixtures))
    with ThreadingHTTPServer(("127.0.0.1", 0), serve) as server:
        Thread(target=server.serve_forever).start()
        results = check_db_size(f"http://127.0.0.1:{server.server_port}/metrics.txt")
        server.shutdown()
    assert results == [("cp1", CheckLevel.PASS, "db 0.0 MiB, 86% in use; 0% of its quota of 2048 MiB")]
    silent = check_db_size(f"http://127.0.0.1:{free_port()}/metrics")
    assert silent == [("cp1", CheckLevel.FAIL, "unknown: the size or quota of the etcd database")]


def test_node_config_is_checked_without_an_api(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "none"))
    request = make_request("cpu", "node-config")
    host = replace(request.inventory.hosts[0], routes=(Route("127.0.0.1"),))
    local_request = replace(request, inventory=replace(request.inventory, hosts=(host,)))
    results = [finding for _, host_findings in run_preflight(local_request) for finding in host_findings]
    assert {(finding.host, finding.check) for finding in results} == {("cp1", "node-config")}
    assert CheckLevel.FAIL not in {finding.level for finding in results}


@pytest.mark.parametrize(("held", "fits"), [("1MiB", True), ("16TiB", False)])
def test_memory_load_larger_than_the_node_is_refused(held: str, *, fits: bool) -> None:
    """The step with the most memory decides."""
    steps = (make_step(i, kind="memory", nodes=("cp1",), params={"bytes": b}) for i, b in enumerate(("1MiB", held)))
    request = replace(make_request("memory", "memory-room"), plan=make_plan(*steps))
    host = replace(request.inventory.hosts[0], routes=(Route("127.0.0.1"),))
    local_request = replace(request, inventory=replace(request.inventory, hosts=(host,)))
    if fits:
        assert run_with_accepts(local_request) == ()
        return
    with pytest.raises(Refused, match="the load needs 16777216 MiB"):
        run_with_accepts(local_request)


def test_fsync_probe_is_refused_if_disk_capacity_is_unknown() -> None:
    steps = (
        make_step(0, kind="disk", params={"profile": "fsync", "rate_iops": 2}),
        make_step(1, kind="disk", params={"profile": "fsync"}),
        make_step(2, kind="disk", params={"profile": "sync", "rate_iops": 500}),
    )
    assert get_probe_rates_per_s(make_plan(*steps)) == {steps[0].phase: 20}
    request = replace(make_request("disk", "probe-pace"), plan=make_plan(*steps))
    assert "probe-pace" not in CHECKED_BY_RUN
    with pytest.raises(Refused, match="probe-pace: unknown"):
        run_with_accepts(request)
    (note_text,) = run_with_accepts(request, "probe-pace=separate disk")
    assert note_text.endswith("accepted: separate disk")
    assert run_with_accepts(replace(request, plan=make_plan(steps[2]))) == ()
