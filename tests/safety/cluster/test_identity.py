"""A cluster is changed only if its UID is the pinned one, or that of the first contact."""

import stat
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.access.state.known_clusters import get_uid_path, read_known_uid, write_known_uid
from stressor.base.errors import ConfigError, Refused
from stressor.base.model.hosts import Host, Inventory, Role, Route
from stressor.main import main
from stressor.safety.cluster.identity import verify_cluster_identity
from stressor.safety.drill.job import run_job_drill
from stressor.safety.drill.workers import DrillWorkers
from tests.access.state.test_protection import PHASES
from tests.contract.kube.conftest import serve
from tests.load.run.test_cleanup import CleanupEnv
from tests.support.fake_kube import FakeKube
from tests.support.inventories import load_inventory
from tests.support.paths import FIXTURE_DIR

INVENTORY = Inventory("c", (Host("node1", (Route("192.0.2.1"),), frozenset({Role.WORKER})),))


def build_cluster(node: str = "node1") -> FakeKube:
    kube = FakeKube()
    kube.api.add_node(node)
    return kube


UID = build_cluster().get_cluster_uid(deadline_s=1.0)


def test_first_contact_is_remembered_and_accepted_again(tmp_path: Path) -> None:
    verify_cluster_identity(tmp_path, INVENTORY, build_cluster())
    assert read_known_uid(tmp_path, "c") == UID
    assert stat.S_IMODE(get_uid_path(tmp_path, "c").stat().st_mode) == 0o600
    verify_cluster_identity(tmp_path, INVENTORY, build_cluster())


def test_a_wrong_context_at_the_first_contact_is_not_remembered(tmp_path: Path) -> None:
    with pytest.raises(Refused, match="unknown cluster"):
        verify_cluster_identity(tmp_path, INVENTORY, build_cluster("theirs"))
    assert read_known_uid(tmp_path, "c") is None


def test_different_uid_is_refused_even_if_pinned(tmp_path: Path) -> None:
    write_known_uid(tmp_path, "c", "first")
    for pin in (None, UID):
        with pytest.raises(Refused, match="--replace-cluster"):
            verify_cluster_identity(tmp_path, replace(INVENTORY, cluster_uid=pin), build_cluster())
    assert read_known_uid(tmp_path, "c") == "first"


def test_pin_overrides_remembered_uid(tmp_path: Path) -> None:
    write_known_uid(tmp_path, "c", UID)
    with pytest.raises(Refused, match="the inventory pins other"):
        verify_cluster_identity(tmp_path, replace(INVENTORY, cluster_uid="other"), build_cluster())


@pytest.mark.parametrize("text", ["", "two words", "\x1b[2J"])
def test_i4_damaged_record_is_not_treated_as_first_contact(tmp_path: Path, text: str) -> None:
    write_known_uid(tmp_path, "c", text)
    with pytest.raises(ConfigError, match="damaged"):
        verify_cluster_identity(tmp_path, INVENTORY, build_cluster())
    verify_cluster_identity(tmp_path, replace(INVENTORY, cluster_uid=UID), build_cluster())
    assert read_known_uid(tmp_path, "c") == UID


@pytest.fixture
def wrong_cluster_env(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[CleanupEnv]:
    """The kubeconfig points to a different cluster than at first contact, with the same node name."""
    api = build_cluster().api
    server = serve(api)
    environment = CleanupEnv(tmp_path, server.server_address[1], api)
    write_known_uid(environment.state, "c", "first")
    more = f"{tmp_path}/kubeconfig, stressor_load_image: i"
    plain = (FIXTURE_DIR / "cli" / "inventory.yaml").read_text()
    (tmp_path / "inventory.yaml").write_text(plain.replace("/nowhere", more))
    (tmp_path / "phases.yaml").write_text(PHASES)
    (tmp_path / "kubectl").touch(0o700)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    monkeypatch.setenv("STRESSOR_STATE", str(environment.state))
    monkeypatch.setenv("STRESSOR_INVENTORY", str(tmp_path / "inventory.yaml"))
    yield environment
    server.shutdown()
    server.server_close()


@pytest.mark.slow
@pytest.mark.parametrize(
    "args",
    [
        "run phases.yaml",
        "pull",
        "psi enable --for grub --confirm c",
        "preflight --only pin",
        "plan phases.yaml --dry-run=server",
    ],
)
@pytest.mark.usefixtures("wrong_cluster_env")
def test_commands_refuse_a_different_cluster(
    args: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """A run checks the API that it will use, because the kubeconfig may have changed since preflight."""
    monkeypatch.setattr(
        "stressor.load.run.preparation.DiscoverySession.refresh", lambda _self, inventory, _state: inventory
    )
    monkeypatch.setattr("stressor.load.run.preparation.verify_hosts_unlocked", lambda *_: None)
    monkeypatch.setattr("stressor.load.run.fitted_suite.require_preflight", lambda *_: ())
    with pytest.raises(SystemExit) as exit_info:
        main(args.split())
    assert "earlier runs used first" in " ".join("".join(capsys.readouterr()).split())
    assert exit_info.value.code == 3


@pytest.mark.slow
def test_drill_creates_no_job_in_a_different_cluster(wrong_cluster_env: CleanupEnv) -> None:
    loaded = load_inventory(wrong_cluster_env.path / "inventory.yaml")
    results = list(run_job_drill(loaded, INVENTORY.hosts, "d1", DrillWorkers(), wrong_cluster_env.state))
    assert results
    assert all("earlier runs used first" in str(result) for result in results)


@pytest.mark.slow
def test_cleanup_does_not_report_a_different_cluster_as_clean(wrong_cluster_env: CleanupEnv) -> None:
    wrong_cluster_env.record_run()
    done = wrong_cluster_env.run_stressor("cleanup", "--run", "r1")
    assert (done.returncode, "but c had first" in done.stdout) == (4, True)
    assert wrong_cluster_env.run_stressor("cleanup", "--run", "r1", "--suspend").returncode == 0
    write_known_uid(wrong_cluster_env.state, "c", UID)
    assert wrong_cluster_env.run_stressor("cleanup", "--run", "r1").returncode == 0
