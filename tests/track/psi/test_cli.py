"""`stressor psi estimate` and `stressor psi status`."""

import json
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner

from stressor.base.errors import ConfigError
from stressor.track.psi.cli import psi
from tests.contract.kube.conftest import login, serve
from tests.support.cadvisor_metrics import render_cadvisor_metrics
from tests.support.fake_kube import MemoryApi


def test_500_pods_with_3_cgroups_give_9000_series() -> None:
    args = ["estimate", "--pods", "500", "--containers", "3", "-o", "json"]
    result = CliRunner().invoke(psi, args)
    assert (result.exit_code, result.stderr) == (0, "")
    document = json.loads(result.stdout)
    assert (document["series"], document["unexplained_series"]) == (9_000, 153_500)


@pytest.mark.parametrize("half", [["--pods", "500"], ["--containers", "3"]])
def test_pods_or_containers_alone_is_a_usage_error(half: list[str]) -> None:
    result = CliRunner().invoke(psi, ["estimate", *half])
    assert result.exit_code == 2
    assert "must be given together" in result.stderr


INVENTORY = """\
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
def write_inventory(tmp_path: Path) -> Iterator[Callable[[str], str]]:
    """Write an inventory with this machine as node w-1 of an API on loopback, plus one extra line."""
    api = MemoryApi()
    api.add_node("w-1")
    api.cadvisor["w-1"] = render_cadvisor_metrics("crio", pressure=0.0)
    server = serve(api)
    config = dict(login(f"http://127.0.0.1:{server.server_port}").document)
    (tmp_path / "kubeconfig").write_text(json.dumps(config))

    def write_file(pin: str) -> str:
        path = tmp_path / "inventory.yaml"
        path.write_text(INVENTORY.format(kubeconfig=tmp_path / "kubeconfig", pin=pin))
        return str(path)

    yield write_file
    server.shutdown()
    server.server_close()


def test_the_kubelets_of_a_cluster_are_counted(write_inventory: Callable[[str], str]) -> None:
    result = CliRunner().invoke(psi, ["estimate", "--inventory", write_inventory(""), "-o", "json"])
    assert (result.exit_code, result.stderr) == (0, "")
    document = json.loads(result.stdout)
    assert (document["series"], document["nodes"][0]["cgroups"]) == (30, 5)


def test_cluster_uid_mismatch_is_a_config_error(write_inventory: Callable[[str], str]) -> None:
    path = write_inventory("stressor_cluster_uid: 3fa85f64-5717-4562-b3fc-2c963f66afa6")
    result = CliRunner().invoke(psi, ["estimate", "--inventory", path])
    assert isinstance(result.exception, ConfigError)
    assert "the API reports cluster" in str(result.exception)


def test_status_exits_with_7_if_all_series_are_zero(write_inventory: Callable[[str], str]) -> None:
    result = CliRunner().invoke(psi, ["status", "--inventory", write_inventory(""), "-o", "json"])
    assert result.exit_code == 7
    (node,) = json.loads(result.stdout)["nodes"]
    facts = {fact["name"]: fact for fact in node["facts"]}
    assert "all zero" in facts["series"]["text"]
    assert "cgroup" in facts, "the host was also queried"
