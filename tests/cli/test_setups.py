"""Configuration snapshots, from collection through journal and history to the reported differences."""

import json
import ssl
import threading
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest
from click.testing import CliRunner

from stressor.checks.base import HostReading
from stressor.cli import setups
from stressor.cli.compare import compare
from stressor.cli.history import history
from stressor.cli.setups import Notebook
from stressor.core.between import between
from stressor.core.setups import CLUSTER, Group, Setup, Topic, written
from stressor.engine.node_config import NodeConfigCheck, fetch_kubelet_configs
from stressor.framing import Facts
from stressor.kube.base import NodeFacts
from stressor.kube.survey_facts import sum_node_requests
from stressor.lifeline import get_journal_path
from stressor.model import Host, Inventory, Route
from stressor.report import changepoints, night_markdown
from stressor.testing.kube import FakeKube, MemoryApi
from tests.contract.kube.test_kube_client import read_request
from tests.contract.kube.test_readyz import GOOD, login, serve_tls
from tests.history.nights import CPU, SLOWER, night
from tests.report.journals import HEADER, clean, raw
from tests.report.test_night import HOSTILE, _night

Answer = Callable[[ssl.SSLSocket], None]


def of(setup: Setup, topic: Topic) -> dict[tuple[str, ...], dict[str, str]]:
    return {one.nodes: dict(one.settings) for one in setup if one.topic is topic}


def test_what_preflight_hears_is_grouped_under_the_names_of_nodes() -> None:
    notebook, api = Notebook(), MemoryApi()
    site = Inventory("c", (Host("w-1", (), hypervisor="h7"), Host("two", (Route("10.0.0.2"),))))
    api.add_node("w-1")
    api.configz["w-1"] = {"kubeletconfig": {"maxPods": 110}}
    fetch_kubelet_configs(FakeKube(api), site, 5.0, notebook.note)
    for host in site.hosts:
        facts = Facts({"setting": ("/proc/sys/vm/swappiness:60",)})
        NodeConfigCheck(record=notebook.note).evaluate_reading(HostReading(host.name, facts, 0.0, 0.0))
    second = NodeFacts("w-2", "u", "w-2", True, False, False, ("10.0.0.2",), cpu_cores=3.5)
    setup = notebook.close(site, (second,))
    assert of(setup, Topic.SYSCTL) == {("w-1", "w-2"): {"vm.swappiness": "60"}}
    assert of(setup, Topic.KUBELET) == {("w-1",): {"maxPods": "110"}}
    assert of(setup, Topic.HYPERVISOR) == {("w-1",): {"": "h7"}}
    assert of(setup, Topic.NODE) == {("w-2",): {"allocatable cpu": "3.5"}}


def test_images_are_those_of_the_systems_lasting_pods() -> None:
    def pod(namespace: str, owner: str) -> dict[str, object]:
        meta = {"namespace": namespace, "ownerReferences": [{"kind": owner}]}
        return {"metadata": meta, "spec": {"containers": [{"name": owner, "image": "i:1"}]}}

    pods = [pod("kube-system", "Node"), pod("kube-system", "Job"), pod("shop", "ReplicaSet")]
    notebook = Notebook()
    notebook.note_images([sum_node_requests("a", pods), sum_node_requests("b", [pod("cni", "DaemonSet")])])
    images = of(notebook.close(Inventory("c", ()), ()), Topic.IMAGES)
    assert images == {(CLUSTER,): {"kube-system/Node": "i:1", "cni/DaemonSet": "i:1"}}


def asked(answer: Answer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Setup:
    monkeypatch.setattr(setups, "login_for", lambda _: login(GOOD))
    with serve_tls(GOOD, tmp_path, answer) as url:
        notebook, site = Notebook(), Inventory("c", (Host("cp", (), apiserver_url=url),))
        notebook.ask_api_servers(site)
        return notebook.close(site, ())


@pytest.mark.parametrize("missing_bytes", [0, 1])
def test_an_api_server_says_its_version_and_in_a_whole_page_its_gates(
    missing_bytes: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def answer(stream: ssl.SSLSocket) -> None:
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

    monkeypatch.setattr(setups, "PATIENCE_S", 30.0)
    setup = asked(answer, tmp_path, monkeypatch)
    assert of(setup, Topic.API_SERVER) == {("cp",): {"version": "v1.34.4"}}
    assert of(setup, Topic.API_GATES) == ({} if missing_bytes else {("cp",): {"WatchList": "true"}})


def test_no_run_waits_for_a_silent_api_server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(setups, "PATIENCE_S", 0.01)
    over, began_s = threading.Event(), time.monotonic()

    def silent(_: ssl.SSLSocket) -> None:
        over.wait(30.0)

    setup = asked(silent, tmp_path, monkeypatch)
    over.set()
    assert time.monotonic() - began_s < setups.API_DEADLINE_S
    assert not of(setup, Topic.API_SERVER)


def sysctls(value: str) -> Setup:
    return (Group(Topic.SYSCTL, ("n1", "n2"), tuple((f"s{at}", value) for at in range(7))),)


ETCD = Group(Topic.ETCD, ("n1",), (("version", "3.6.5"),))


@pytest.mark.slow
def test_an_import_keeps_it_and_compare_names_the_difference(tmp_path: Path) -> None:
    for run, setup in (("r1", (ETCD, *sysctls("1"))), ("r2", sysctls("\x1b[2J\0\ud800"))):
        path = get_journal_path(tmp_path, run)
        path.parent.mkdir(parents=True)
        text = raw([(0.0, "note.Setup", written(setup)), *clean()])
        path.write_bytes(text.replace(HEADER.run.encode(), run.encode()))
    env = {
        "STRESSOR_STATE": str(tmp_path),
        "STRESSOR_CONFIG": "/dev/null",
        "STRESSOR_HISTORY": None,
    }
    runner = CliRunner(env=env)
    assert runner.invoke(history, ["import"]).exit_code == 0
    for run in ("r1", "r2"):
        get_journal_path(tmp_path, run).unlink()
    lines = runner.invoke(compare, ["r1", "r2"]).stdout.splitlines()
    assert "NOTE      not recorded in both runs: etcd" in lines
    assert r"CHANGED   sysctl s0 1 -> \x1b[2J\x00\ud800 on n1, n2" in lines
    assert "CHANGED   sysctl: 2 more" in lines
    told = json.loads(runner.invoke(compare, ["r1", "r2", "-o", "json"]).stdout)
    assert (len(told["setup"]["changed"]), told["upgrades"]) == (7, [])


def test_a_night_names_it_below_the_change() -> None:
    good = replace(night(SLOWER), setup=(ETCD, *sysctls("1")))
    found = between(good, replace(good, setup=sysctls(HOSTILE)))
    told = _night(30)
    told = replace(told, context=replace(told.context, causes={(CPU, 26): found}))
    facts = (told.history, told.found, 0, told.context)
    for text in (changepoints.text(*facts), night_markdown.render(told)):
        assert "changed: sysctl s0 1" in text
        assert "not recorded in both runs: etcd" in text
        assert "\x1b" not in text
        assert "nothing that is recorded" not in text
    assert HOSTILE[5:] not in night_markdown.render(told)
    assert '"topic": "sysctl"' in changepoints.as_json(*facts)
