"""`stressor psi estimate` and `stressor psi status`."""

import json
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner

from stressor.cli.psi import psi
from stressor.errors import ConfigError
from stressor.testing.kube import MemoryApi
from tests.cadvisors import page
from tests.contract.kube.conftest import login, serve


def test_the_report_of_nine_thousand_series() -> None:
    words = ["estimate", "--pods", "500", "--containers", "3", "-o", "json"]
    done = CliRunner().invoke(psi, words)
    assert (done.exit_code, done.stderr) == (0, "")
    document = json.loads(done.stdout)
    assert (document["series"], document["unexplained_series"]) == (9_000, 153_500)


@pytest.mark.parametrize("half", [["--pods", "500"], ["--containers", "3"]])
def test_half_of_the_counts_is_a_mistake(half: list[str]) -> None:
    done = CliRunner().invoke(psi, ["estimate", *half])
    assert done.exit_code == 2
    assert "must be given together" in done.stderr


SITE = """\
all:
  vars:
    stressor_cluster: c
    stressor_bystanders_none: a test
    stressor_kubeconfig: {kubeconfig}
    {pin}
  children:
    control_plane:
      hosts:
        w-1: {{stressor_transport: local, ansible_host: 127.0.0.1}}
"""


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Callable[[str], str]]:
    """Write an inventory with this machine as node w-1 of an API on loopback, plus one extra line."""
    api = MemoryApi()
    api.add_node("w-1")
    api.cadvisor["w-1"] = page("crio", pressure=0.0)
    server = serve(api)
    config = dict(login(f"http://127.0.0.1:{server.server_port}").document)
    (tmp_path / "kubeconfig").write_text(json.dumps(config))

    def written(pin: str) -> str:
        path = tmp_path / "inventory.yaml"
        path.write_text(SITE.format(kubeconfig=tmp_path / "kubeconfig", pin=pin))
        return str(path)

    yield written
    server.shutdown()
    server.server_close()


def test_the_kubelets_of_a_cluster_are_counted(site: Callable[[str], str]) -> None:
    done = CliRunner().invoke(psi, ["estimate", "--inventory", site(""), "-o", "json"])
    assert (done.exit_code, done.stderr) == (0, "")
    document = json.loads(done.stdout)
    assert (document["series"], document["nodes"][0]["cgroups"]) == (30, 5)


def test_another_cluster_than_the_inventorys_is_not_counted(site: Callable[[str], str]) -> None:
    path = site("stressor_cluster_uid: 3fa85f64-5717-4562-b3fc-2c963f66afa6")
    done = CliRunner().invoke(psi, ["estimate", "--inventory", path])
    assert isinstance(done.exception, ConfigError)
    assert "the API reports cluster" in str(done.exception)


def test_a_node_whose_kubelet_writes_zeros_ends_with_7(site: Callable[[str], str]) -> None:
    done = CliRunner().invoke(psi, ["status", "--inventory", site(""), "-o", "json"])
    assert done.exit_code == 7
    (node,) = json.loads(done.stdout)["nodes"]
    facts = {fact["name"]: fact for fact in node["facts"]}
    assert "all zero" in facts["series"]["text"]
    assert "cgroup" in facts, "the host was also queried"
