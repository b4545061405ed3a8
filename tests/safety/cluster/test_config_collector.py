"""Configuration snapshots, from collection through journal and history to the reported differences."""

import json
import ssl
import threading
import time
from collections.abc import Callable
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest
from click.testing import CliRunner

from stressor.access.kube.model import NodeFacts
from stressor.access.kube.parse import sum_node_requests
from stressor.access.state.lifeline import get_journal_path
from stressor.base.common.checks import HostReading
from stressor.base.common.framing import ScriptFacts
from stressor.base.model.hosts import Host, Inventory, Route
from stressor.safety.cluster import config_collector
from stressor.safety.cluster.api_servers import ApiServers
from stressor.safety.cluster.config_collector import ConfigCollector
from stressor.safety.cluster.config_snapshot import (
    CLUSTER_SCOPE,
    ConfigSnapshot,
    ConfigTopic,
    SettingsGroup,
    serialize_snapshot,
)
from stressor.safety.kubelet.collector import NodeConfigCheck, fetch_kubelet_configs
from stressor.track.history.cli import history
from stressor.track.nightly import render as nightly_render
from stressor.track.nightly.result import render_nightly_json, render_nightly_text
from stressor.track.regression.compare_cli import compare_command
from tests.contract.kube.test_kube_client import read_request
from tests.contract.kube.test_readyz import GOOD, login, serve_tls
from tests.support.fake_kube import FakeKube, MemoryApi
from tests.support.journals import HEADER, build_passed_run, encode_journal
from tests.support.regression_history import SLOWER
from tests.track.nightly.test_render import HOSTILE, build_nightly_result

Responder = Callable[[ssl.SSLSocket], None]


def get_topic(snapshot: ConfigSnapshot, topic: ConfigTopic) -> dict[tuple[str, ...], dict[str, str]]:
    return {group.nodes: dict(group.settings) for group in snapshot if group.topic is topic}


def test_preflight_settings_are_grouped_by_node_name() -> None:
    collector, api = ConfigCollector(), MemoryApi()
    inventory = Inventory("c", (Host("w-1", (), hypervisor="h7"), Host("two", (Route("10.0.0.2"),))))
    api.add_node("w-1")
    api.configz["w-1"] = {"kubeletconfig": {"maxPods": 110}}
    fetch_kubelet_configs(FakeKube(api), inventory, 5.0, collector.record_settings)
    for host in inventory.hosts:
        facts = ScriptFacts({"setting": ("/proc/sys/vm/swappiness:60",)})
        NodeConfigCheck(record=collector.record_settings).evaluate_reading(HostReading(host.name, facts, 0.0, 0.0))
    second = NodeFacts("w-2", "u", "w-2", True, False, False, ("10.0.0.2",), cpu_cores=3.5)
    snapshot = collector.close(inventory, (second,))
    assert get_topic(snapshot, ConfigTopic.SYSCTL) == {("w-1", "w-2"): {"vm.swappiness": "60"}}
    assert get_topic(snapshot, ConfigTopic.KUBELET) == {("w-1",): {"maxPods": "110"}}
    assert get_topic(snapshot, ConfigTopic.HYPERVISOR) == {("w-1",): {"": "h7"}}
    assert get_topic(snapshot, ConfigTopic.NODE) == {("w-2",): {"allocatable cpu": "3.5"}}


def test_kubelet_flags_are_recorded_without_secrets_and_without_values_of_one_node() -> None:
    collector = ConfigCollector()
    for host in ("w1", "w2"):
        own = (f"--node-ip=10.0.0.{host[1]}", "--hostname-override", host, "--manifest-url-header=Authorization:x")
        facts = ScriptFacts({"process": ("7 kubelet /k",), "word:7": ("kubelet", "--v=6", *own, "--runonce")})
        NodeConfigCheck(record=collector.record_settings).evaluate_reading(HostReading(host, facts, 0.0, 0.0))
    NodeConfigCheck(record=collector.record_settings).evaluate_reading(HostReading("db", ScriptFacts({}), 0.0, 0.0))
    flags = get_topic(collector.close(Inventory("c", ()), ()), ConfigTopic.KUBELET_FLAGS)
    assert flags == {("w1", "w2"): {"--v": "6", "--runonce": "true"}}


def test_images_come_from_long_running_system_pods() -> None:
    def pod(namespace: str, owner: str) -> dict[str, object]:
        meta = {"namespace": namespace, "ownerReferences": [{"kind": owner}]}
        return {"metadata": meta, "spec": {"containers": [{"name": owner, "image": "i:1"}]}}

    pods = [pod("kube-system", "Node"), pod("kube-system", "Job"), pod("shop", "ReplicaSet")]
    collector = ConfigCollector()
    collector.record_images([sum_node_requests("a", pods), sum_node_requests("b", [pod("cni", "DaemonSet")])])
    images = get_topic(collector.close(Inventory("c", ()), ()), ConfigTopic.IMAGES)
    assert images == {(CLUSTER_SCOPE,): {"kube-system/Node": "i:1", "cni/DaemonSet": "i:1"}}


def collect_from_server(respond: Responder, tmp_path: Path) -> ConfigSnapshot:
    with serve_tls(GOOD, tmp_path, respond) as url:
        collector, inventory = ConfigCollector(), Inventory("c", (Host("cp", (), apiserver_url=url),))
        with closing(ApiServers(inventory, login(GOOD))) as servers:
            collector.query_api_servers(servers)
            return collector.close(inventory, ())


@pytest.mark.parametrize("missing_bytes", [0, 1])
def test_version_is_read_and_gates_only_from_a_complete_response(
    missing_bytes: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def respond(stream: ssl.SSLSocket) -> None:
        body = b'{"gitVersion": "v1.34.4"}'
        size = len(body)
        request = read_request(stream)
        if b"/version" in request and b"Accept: application/json" not in request:
            stream.sendall(b"HTTP/1.1 406 Not Acceptable\r\nContent-Length: 0\r\n\r\n")
            return
        if b"/metrics" in request:
            body = b'up 1\nkubernetes_feature_enabled{name="WatchList",stage="BETA"} 1\n'
            size = len(body) + missing_bytes
        stream.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%b" % (size, body))

    monkeypatch.setattr(config_collector, "COLLECTION_GRACE_S", 30.0)
    snapshot = collect_from_server(respond, tmp_path)
    assert get_topic(snapshot, ConfigTopic.API_SERVER) == {("cp",): {"version": "v1.34.4"}}
    assert get_topic(snapshot, ConfigTopic.API_GATES) == ({} if missing_bytes else {("cp",): {"WatchList": "true"}})


def test_silent_api_server_does_not_delay_the_run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(config_collector, "COLLECTION_GRACE_S", 0.01)
    finished, began_s = threading.Event(), time.monotonic()

    def silent(_: ssl.SSLSocket) -> None:
        finished.wait(30.0)

    snapshot = collect_from_server(silent, tmp_path)
    finished.set()
    assert time.monotonic() - began_s < config_collector.API_DEADLINE_S
    assert not get_topic(snapshot, ConfigTopic.API_SERVER)


def build_sysctls(value: str) -> ConfigSnapshot:
    return (SettingsGroup(ConfigTopic.SYSCTL, ("n1", "n2"), tuple((f"s{index}", value) for index in range(7))),)


ETCD = SettingsGroup(ConfigTopic.ETCD, ("n1",), (("version", "3.6.5"),))


@pytest.mark.slow
def test_imported_snapshots_are_diffed_by_compare(tmp_path: Path) -> None:
    for run, snapshot in (("r1", (ETCD, *build_sysctls("1"))), ("r2", build_sysctls("\x1b[2J\0\ud800"))):
        path = get_journal_path(tmp_path, run)
        path.parent.mkdir(parents=True)
        text = encode_journal([(0.0, "note.Setup", serialize_snapshot(snapshot)), *build_passed_run()])
        path.write_bytes(text.replace(HEADER.run.encode(), run.encode()))
    env = {"STRESSOR_STATE": str(tmp_path), "STRESSOR_CONFIG": "/dev/null", "STRESSOR_HISTORY": None}
    runner = CliRunner(env=env)
    assert runner.invoke(history, ["import"]).exit_code == 0
    for run in ("r1", "r2"):
        get_journal_path(tmp_path, run).unlink()
    lines = runner.invoke(compare_command, ["r1", "r2", "-v"]).stdout.splitlines()
    assert "NOTE      not recorded in both runs: etcd" in lines
    assert r"CHANGED   sysctl s0 1 -> \x1b[2J\x00\ud800 on n1, n2" in lines
    assert "CHANGED   sysctl: 2 more" in lines
    document = json.loads(runner.invoke(compare_command, ["r1", "r2", "-o", "json"]).stdout)
    assert (len(document["setup"]["changed"]), document["upgrades"]) == (7, [])


def test_nightly_report_lists_config_changes() -> None:
    def add_snapshot(run):
        snapshot = build_sysctls(HOSTILE) if run.run == f"r{SLOWER}" else (ETCD, *build_sysctls("1"))
        return replace(run, config_snapshot=snapshot, versions=())

    nightly = build_nightly_result(SLOWER + 1, edit_run=add_snapshot)
    for text in (render_nightly_text(nightly), nightly_render.render_nightly_markdown(nightly)):
        assert "changed: sysctl s0 1" in text
        assert "not recorded in both runs: etcd" in text
        assert "\x1b" not in text
        assert "no recorded version or setting changed" not in text
    assert HOSTILE[5:] not in nightly_render.render_nightly_markdown(nightly)
    assert '"topic": "sysctl"' in render_nightly_json(nightly)
