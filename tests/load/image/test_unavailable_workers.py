"""`stressor image load` passes over the workers that a run would. The API and the import are imitated."""

import json
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from stressor.base.errors import Refused
from stressor.load.image.load import ImageLoader
from stressor.load.image.model import LoadResult, LoadStatus
from stressor.main import stressor
from tests.load.preflight.test_excluded_nodes import FAULTS, depart
from tests.support.fitting_cluster import FittingCluster

pytestmark = pytest.mark.slow
SUITE = "suite: s\nphases:\n  - {{name: one, kind: cpu, placement: {placement}, hold: 10s, deadline: 60s}}\n"


def load_on_nodes(loader):
    for host in loader.nodes:
        yield LoadResult(host, LoadStatus.LOADED, "loaded")


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    cluster = FittingCluster(tmp_path).install(monkeypatch)
    (tmp_path / "by-role.yaml").write_text(SUITE.format(placement="{role: worker, count: 1}"))
    (tmp_path / "by-name.yaml").write_text(SUITE.format(placement="{nodes: [w1]}"))
    monkeypatch.setattr("stressor.safety.cluster.identity.open_cluster", lambda _inventory: cluster.kube)
    monkeypatch.setattr(
        "stressor.safety.discovery.service.refresh_discovery",
        lambda inventory, *_: SimpleNamespace(inventory=inventory),
    )
    monkeypatch.setattr(ImageLoader, "load_on_nodes", load_on_nodes)
    return cluster


def invoke_load(*args):
    return CliRunner().invoke(stressor, ("image", "load", *args), catch_exceptions=False)


def list_loaded_hosts(*args):
    document = json.loads(invoke_load(*args, "-o", "json").stdout)
    return [node["host"] for node in document["nodes"]]


@pytest.mark.parametrize("args", [(), ("by-role.yaml",)])
@pytest.mark.parametrize("reason", FAULTS)
def test_unavailable_worker_is_passed_over_and_listed(cluster, reason, args):
    assert "w1" in list_loaded_hosts(*args)
    FAULTS[reason](cluster)
    if not args and reason not in ("departed", "windows"):
        assert list_loaded_hosts() == ["w1", "w2"]
        return
    document = json.loads(invoke_load(*args, "-o", "json").stdout)
    assert (document["exit_code"], [node["host"] for node in document["nodes"]]) == (0, ["w2"])
    assert document["excluded_nodes"] == [{"name": "w1", "reason": reason}]


def test_text_names_the_departed_worker(cluster):
    depart(cluster, "w1")
    result = invoke_load()
    assert result.exit_code == 0
    assert "EXCLUDED  no load on w1 (not in the cluster)" in result.stdout


@pytest.mark.parametrize("args", [("--host", "w1"), ("by-name.yaml",)])
def test_named_worker_is_not_passed_over(cluster, args):
    cluster.get_node("w1")["spec"].update(unschedulable=True)
    assert list_loaded_hosts(*args) == ["w1"]


@pytest.mark.parametrize("args", [(), ("by-role.yaml",)])
def test_i12_load_is_refused_when_no_worker_remains(cluster, args):
    for name in ("w1", "w2"):
        depart(cluster, name)
    with pytest.raises(Refused, match="stressor init --refresh") as refusal:
        invoke_load(*args)
    assert refusal.value.code == "too-few-nodes"
