"""Every etcd that load may harm is read by a gate, or preflight fails."""

import subprocess
from dataclasses import replace

import pytest

from stressor.access.state.lifeline import Lifeline
from stressor.base.common.checks import CheckLevel, ScriptOutput, evaluate_check, parse_facts
from stressor.base.common.metrics_url import DEFAULT_URL, parse_port
from stressor.base.errors import Refused, RemoteError
from stressor.base.model.hosts import Host, Inventory, Role, Route, Transport
from stressor.engine.controller.etcd_coverage import EtcdProcess, list_coverage_gaps
from stressor.engine.signals.sampler import build_etcd_scraper
from stressor.load.preflight.checks import etcd_metrics
from stressor.load.preflight.host_collector import EtcdMetricsCheck
from stressor.load.preflight.service import ACCEPTABLE_CHECKS, CHECKED_BY_RUN, PreflightRequest, require_preflight
from stressor.safety.cluster import checks
from stressor.safety.etcd.probes.discovery import parse_etcd_servers
from stressor.safety.guard.protocol import format_etcd_source
from stressor.safety.storage.isolation import list_etcd_locations

CP = Host("cp1", (), frozenset({Role.CONTROL_PLANE}), etcd_metrics_url=DEFAULT_URL)
BYSTANDER = Host("mgmt1", (), frozenset({Role.BYSTANDER}))
WITHOUT_ETCD = replace(BYSTANDER, no_etcd_reason="a worker")
SECOND_CP = Host("cp2", (), CP.roles)
RKE2 = EtcdProcess(41, "/var/lib/rancher/rke2/server/db/etcd", ("http://127.0.0.1:2381",))
UNUSABLE_URLS = {
    "unix://127.0.0.1:9978/metrics": "must start with http",
    "http://etcd.example:2381/metrics": "must be an IP address",
    "http://127.0.0.1:99999/metrics": "needs a port",
    "http://127.0.0.1:port/metrics": "needs a port",
    "http://127.0.0.1/metrics": "needs a port",
    "http://127.0.0.1:2381": "needs a path",
    "http://127.0.0.1:2381/a b": "may contain only",
}


def evaluate(host, processes):
    return etcd_metrics.check_etcd_metrics_url(host, Inventory("c", (CP, host)), processes)


def test_i11_a_bystander_without_a_metrics_url_is_not_called_watched():
    watched = replace(BYSTANDER, name="mgmt2", etcd_metrics_url=DEFAULT_URL)
    inventory = Inventory("c", (CP, BYSTANDER, watched))
    passed, failed = checks.check_bystanders(inventory)
    assert (passed.level, passed.text) == (CheckLevel.PASS, "watched: mgmt2")
    assert (failed.level, "mgmt1" in failed.text) == (CheckLevel.FAIL, True)
    (gap,) = list_coverage_gaps(inventory)
    assert gap.startswith("mgmt1: the bystander has no etcd_metrics_url")


@pytest.mark.parametrize(
    ("host", "processes", "level"),
    [
        (BYSTANDER, (), CheckLevel.FAIL),
        (BYSTANDER, None, CheckLevel.FAIL),
        (WITHOUT_ETCD, (), CheckLevel.PASS),
        (WITHOUT_ETCD, None, CheckLevel.FAIL),
        (WITHOUT_ETCD, (RKE2,), CheckLevel.FAIL),
        (WITHOUT_ETCD, (replace(RKE2, in_host_network=False),), CheckLevel.FAIL),
        (Host("e1", (), frozenset({Role.ETCD})), (), CheckLevel.FAIL),
        (replace(SECOND_CP, etcd_data_dir="/var/lib/etcd"), (), CheckLevel.FAIL),
        (SECOND_CP, (RKE2,), CheckLevel.FAIL),
        (SECOND_CP, None, CheckLevel.FAIL),
        (SECOND_CP, (), CheckLevel.PASS),
        (SECOND_CP, (replace(RKE2, in_host_network=False),), CheckLevel.PASS),
        (Host("w1", (), frozenset({Role.WORKER})), None, CheckLevel.SKIP),
    ],
)
def test_i11_a_host_without_a_url_passes_only_if_it_is_seen_to_run_no_etcd(host, processes, level):
    assert evaluate(host, processes).level is level


def test_an_older_draft_with_external_etcd_in_bystanders_still_runs():
    inventory = Inventory("c", (SECOND_CP, replace(BYSTANDER, etcd_metrics_url=DEFAULT_URL)))
    assert not list(list_coverage_gaps(inventory))
    finding = etcd_metrics.check_etcd_metrics_url(SECOND_CP, inventory, ())
    assert (finding.level, "group etcd" in finding.remedy) == (CheckLevel.WARN, True)
    for processes in ((RKE2,), None):
        assert etcd_metrics.check_etcd_metrics_url(SECOND_CP, inventory, processes).level is CheckLevel.FAIL
    (gap,) = list_coverage_gaps(inventory, has_preflight=False)
    assert gap.startswith("cp2: ")


def test_the_remedy_gives_the_url_and_data_directory_found_on_the_host():
    server = replace(RKE2, metrics_urls=("http://192.0.2.9:2390", "http://0.0.0.0:2391"))
    assert evaluate(WITHOUT_ETCD, (server,)).remedy == (
        "remove stressor_etcd_none; set etcd_metrics_url: http://127.0.0.1:2391/metrics"
        " and etcd_data_dir: /var/lib/rancher/rke2/server/db/etcd"
    )
    assert "etcd_metrics_port: 2381" in evaluate(BYSTANDER, (EtcdProcess(7),)).remedy


@pytest.mark.parametrize(("url", "problem"), UNUSABLE_URLS.items())
def test_i11_an_unusable_url_is_a_clear_failure(url, problem):
    host = replace(BYSTANDER, etcd_metrics_url=url)
    finding = evaluate(host, ())
    assert (finding.level, problem in finding.text) == (CheckLevel.FAIL, True)
    assert [f.level for f in checks.check_bystanders(Inventory("c", (host,)))] == [CheckLevel.FAIL]
    assert format_etcd_source(host) is None
    with pytest.raises(RemoteError, match=problem):
        build_etcd_scraper(host)(1.0)


def test_an_invalid_port_is_unknown():
    assert parse_port("http://127.0.0.1:99999/metrics") is None
    assert parse_port(DEFAULT_URL) == 2381


def test_only_a_bystander_with_a_reason_is_left_out_of_the_storage_comparison():
    assert [place.host for place in list_etcd_locations(Inventory("c", (BYSTANDER,)))] == ["mgmt1"]
    assert list_etcd_locations(Inventory("c", (WITHOUT_ETCD,))) == ()


@pytest.mark.parametrize("output", [None, "", "stressor-facts etcd-metrics\nend etcd-metrics\n"])
def test_i11_a_missing_process_list_does_not_confirm_the_reason(output):
    check = EtcdMetricsCheck(Inventory("c", (CP, WITHOUT_ETCD)))
    (finding,) = evaluate_check(check, ScriptOutput("mgmt1", output, 0.0, 0.0))
    assert (finding.level, finding.unknown) == (CheckLevel.FAIL, True)


def test_i11_run_makes_the_check_and_it_cannot_be_accepted():
    assert {etcd_metrics.NAME, checks.BYSTANDERS_CHECK}.isdisjoint({*ACCEPTABLE_CHECKS, *CHECKED_BY_RUN})


def discover():
    argv = EtcdMetricsCheck(Inventory("c", ())).build_command(BYSTANDER)
    output = subprocess.run(argv, capture_output=True, text=True, timeout=30, check=True).stdout
    processes = parse_etcd_servers(parse_facts(etcd_metrics.NAME, output))
    return {process.pid: (process.data_dir, process.metrics_urls) for process in processes}


@pytest.mark.slow
def test_discovery_reads_flags_variables_and_configuration_files(start_imitation, tmp_path):
    url = "http://127.0.0.1:2390"
    config = tmp_path / "k3s/server/db/etcd/config"
    config.parent.mkdir(parents=True)
    config.write_text(f"data-dir: /file\nlisten-metrics-urls: {url}\n")
    (tmp_path / "sqlite/server/db").mkdir(parents=True)
    start = start_imitation
    expected = {
        start("a/etcd", "x", "--data-dir", "/flag", f"--listen-metrics-urls={url}"): "/flag",
        start("b/etcd", "x", ETCD_DATA_DIR="/env", ETCD_LISTEN_METRICS_URLS=url): "/env",
        start("c/etcd", "x", f"--config-file={config}", ETCD_DATA_DIR="/env"): "/file",
        start("k3s/data/1/bin/k3s", "server"): "/file",
    }
    others = {
        start("d/etcd", "grpc-proxy", "start"),
        start("k3s/data/2/bin/k3s", "agent"),
        start("sqlite/data/1/bin/k3s", "server"),
    }
    servers = discover()
    assert {pid: servers[pid] for pid in expected} == {p: (d, (url,)) for p, d in expected.items()}
    assert others.isdisjoint(servers)


@pytest.mark.slow
@pytest.mark.parametrize("open_dir", ["etcd", "etcd-tmp"])
def test_k3s_with_an_open_db_is_discovered_whatever_its_title(start_imitation, tmp_path, open_dir):
    data_dir = tmp_path / "elsewhere/server/db/etcd"
    for directory in (data_dir, data_dir.with_name("etcd-tmp")):
        (directory / "member/snap").mkdir(parents=True)
        (directory / "config").write_text(f"data-dir: {directory}\n")
    with open(data_dir.with_name(open_dir) / "member/snap/db", "w") as db:
        pid = start_imitation("k3s/data/1/bin/k3s", "agent", open_fds=(db.fileno(),))
    assert discover()[pid] == (str(data_dir), ())


@pytest.mark.slow
def test_i11_a_running_etcd_overrides_the_written_reason(start_imitation, tmp_path, monkeypatch):
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    start_imitation("etcd", "x")
    host = replace(WITHOUT_ETCD, routes=(Route("127.0.0.1"),), transport=Transport.LOCAL)
    only = frozenset({checks.BYSTANDERS_CHECK})
    inspection = PreflightRequest(Inventory("c", (host,)), Lifeline("c", 1.0, (host,)), 0.5, only)
    with pytest.raises(Refused, match="stressor_etcd_none is set, but etcd runs"):
        require_preflight(inspection, {}, lambda text: None)
