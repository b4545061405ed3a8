"""`stressor pull` against an API on loopback whose pods never finish."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.contract.kube.conftest import serve
from tests.load.run.test_cleanup import CleanupEnv
from tests.load.run.watch.test_commands import STRESSOR, open_terminal
from tests.support.fake_kube import FakeKube
from tests.support.paths import FIXTURE_DIR

pytestmark = pytest.mark.slow
HIDE_CURSOR, SHOW_CURSOR = "\x1b[?25l", "\x1b[?25h"


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[CleanupEnv]:
    api = FakeKube().api
    api.add_node("node1")
    server = serve(api)
    inventory = (FIXTURE_DIR / "cli" / "inventory.yaml").read_text()
    (tmp_path / "inventory.yaml").write_text(inventory.replace("/nowhere", f"{tmp_path}/kubeconfig"))
    yield CleanupEnv(tmp_path, server.server_address[1], api)
    server.shutdown()
    server.server_close()


def build_args(cluster: CleanupEnv, timeout: str) -> tuple[str, ...]:
    return ("pull", f"--inventory={cluster.path}/inventory.yaml", "--image=i", "--host=node1", f"--timeout={timeout}")


def test_output_without_a_terminal_is_plain_and_json_has_the_standard_keys(cluster: CleanupEnv) -> None:
    done = cluster.run_stressor(*build_args(cluster, "1"), "-o", "json")
    document = json.loads(done.stdout)
    assert (done.returncode, document["verdict"], document["exit_code"]) == (4, "unknown", 4)
    assert (document["next_command"], document["image"], document["left"]) == (None, "i", [])
    assert [node["host"] for node in document["nodes"]] == ["node1"]
    assert done.stderr.startswith("FAIL      node1: not started within 1 s")
    assert "\x1b" not in done.stderr


def test_terminated_pull_removes_its_progress_bar_and_its_objects(cluster: CleanupEnv) -> None:
    with open_terminal(*STRESSOR, *build_args(cluster, "60"), STRESSOR_STATE=str(cluster.state)) as session:
        session.read_until(HIDE_CURSOR)
        session.read_until("0/1")
        session.read_until("node1: ")
        assert any("/jobs/" in path for path in cluster.api.objects)
        session.process.terminate()
        session.read_until("deleting namespace")
        session.read_until(SHOW_CURSOR)
        assert session.process.wait(20) == 130
    assert not [path for path in cluster.api.objects if "stressor-p" in path or "/leases/" in path]
