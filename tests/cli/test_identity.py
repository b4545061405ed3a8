"""A cluster is changed only if its UID is the pinned one, or that of the first contact."""

import stat
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from stressor.cli.drill_job import rehearse_job
from stressor.cli.identity import refuse_stranger
from stressor.config.inventory import load_inventory
from stressor.engine.drill_crew import Crew
from stressor.errors import ConfigError, Refused
from stressor.known_clusters import get_uid_path, read_known_uid, write_known_uid
from stressor.main import main
from stressor.model import Host, Inventory, Role, Route
from stressor.testing.kube import FakeKube
from tests.cli.test_cleanup import Desk
from tests.cli.test_protection import PHASES
from tests.contract.kube.conftest import serve

SITE = Inventory("c", (Host("node1", (Route("192.0.2.1"),), frozenset({Role.WORKER})),))


def cluster(node: str = "node1") -> FakeKube:
    kube = FakeKube()
    kube.api.add_node(node)
    return kube


UID = cluster().get_cluster_uid(deadline_s=1.0)


def test_the_first_contact_is_remembered_and_may_come_again(tmp_path: Path) -> None:
    refuse_stranger(tmp_path, SITE, cluster())
    assert read_known_uid(tmp_path, "c") == UID
    assert stat.S_IMODE(get_uid_path(tmp_path, "c").stat().st_mode) == 0o600
    refuse_stranger(tmp_path, SITE, cluster())


def test_a_wrong_context_at_the_first_contact_is_not_remembered(tmp_path: Path) -> None:
    with pytest.raises(Refused, match="unknown cluster"):
        refuse_stranger(tmp_path, SITE, cluster("theirs"))
    assert read_known_uid(tmp_path, "c") is None


def test_another_with_the_same_nodes_is_refused_until_it_is_pinned(tmp_path: Path) -> None:
    write_known_uid(tmp_path, "c", "first")
    with pytest.raises(Refused, match=f"stressor_cluster_uid: {UID}"):
        refuse_stranger(tmp_path, SITE, cluster())
    assert read_known_uid(tmp_path, "c") == "first"
    refuse_stranger(tmp_path, replace(SITE, cluster_uid=UID), cluster())
    assert read_known_uid(tmp_path, "c") == UID


def test_no_memory_outranks_a_pin(tmp_path: Path) -> None:
    write_known_uid(tmp_path, "c", UID)
    with pytest.raises(Refused, match="the inventory pins other"):
        refuse_stranger(tmp_path, replace(SITE, cluster_uid="other"), cluster())


@pytest.mark.parametrize("text", ["", "two words", "\x1b[2J"])
def test_i4_a_damaged_memory_is_no_first_contact(tmp_path: Path, text: str) -> None:
    write_known_uid(tmp_path, "c", text)
    with pytest.raises(ConfigError, match="damaged"):
        refuse_stranger(tmp_path, SITE, cluster())
    refuse_stranger(tmp_path, replace(SITE, cluster_uid=UID), cluster())
    assert read_known_uid(tmp_path, "c") == UID


@pytest.fixture
def desk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Desk]:
    """The kubeconfig points to a different cluster than at first contact, with the same node name."""
    api = cluster().api
    server = serve(api)
    made = Desk(tmp_path, server.server_address[1], api)
    write_known_uid(made.state, "c", "first")
    more = f"{tmp_path}/kubeconfig, stressor_load_image: i"
    plain = Path(__file__).with_name("inventory.yaml").read_text()
    (tmp_path / "inventory.yaml").write_text(plain.replace("/nowhere", more))
    (tmp_path / "phases.yaml").write_text(PHASES)
    (tmp_path / "kubectl").touch(0o700)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    monkeypatch.setenv("STRESSOR_STATE", str(made.state))
    monkeypatch.setenv("STRESSOR_INVENTORY", str(tmp_path / "inventory.yaml"))
    yield made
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
def test_a_verb_says_that_it_is_another(
    words: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """A run checks the API that it will use, because the kubeconfig may have changed since preflight."""
    monkeypatch.setattr("stressor.cli.run.refuse_held_hosts", lambda *_: None)
    monkeypatch.setattr("stressor.cli.run.require_preflight", lambda *_: ())
    with pytest.raises(SystemExit) as ended:
        main(words.split())
    assert "earlier runs used first" in " ".join("".join(capsys.readouterr()).split())
    assert ended.value.code == 3


@pytest.mark.slow
def test_a_drill_makes_no_job_in_another(desk: Desk) -> None:
    site = load_inventory(desk.path / "inventory.yaml")
    found = list(rehearse_job(site, SITE.hosts, "d1", Crew(), desk.state))
    assert found
    assert all("earlier runs used first" in str(one) for one in found)


@pytest.mark.slow
def test_that_another_has_nothing_of_a_run_is_not_clean(desk: Desk) -> None:
    desk.knows()
    done = desk.stressor("cleanup", "--run", "r1")
    assert (done.returncode, "but c had first" in done.stdout) == (4, True)
    assert desk.stressor("cleanup", "--run", "r1", "--suspend").returncode == 0
    write_known_uid(desk.state, "c", UID)
    assert desk.stressor("cleanup", "--run", "r1").returncode == 0
