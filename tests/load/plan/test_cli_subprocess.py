"""`stressor plan` and `stressor run PLAN` as subprocesses, and their side effects."""

import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.contract.kube.conftest import serve
from tests.load.plan.test_cli import CPU, INVENTORY
from tests.support.child_process import run_isolated
from tests.support.fake_kube import MemoryApi

AUDIT_SCRIPT = """\
import sys
def watch(event, args):
    if event in ("socket.__new__", "socket.connect", "socket.getaddrinfo", "subprocess.Popen"):
        print("TOUCHED", event, file=sys.stderr)
sys.addaudithook(watch)
from stressor.main import main
main(sys.argv[1:])
"""
"""Runs the command and reports every socket and child process."""


class Workspace:
    """An operator's directory. Each call starts a new process."""

    def __init__(self, path: Path, server: str = "http://127.0.0.1:1") -> None:
        self.path, self.plan = path, path / "plan.json"
        self.phases, self.inventory = path / "phases.yaml", path / "inventory.yaml"
        self.phases.write_text(CPU)
        kube = f"    stressor_kubeconfig: {path / 'kubeconfig'}\n  children:"
        self.inventory.write_text(INVENTORY.replace("  children:", kube))
        config = {
            "current-context": "c",
            "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
            "clusters": [{"name": "c", "cluster": {"server": server}}],
            "users": [{"name": "u", "user": {"token": "sesame"}}],
        }
        (path / "kubeconfig").write_text(json.dumps(config))

    def run_plan(self, *args: str) -> subprocess.CompletedProcess[str]:
        named = ("plan", str(self.phases), "--inventory", str(self.inventory))
        return run_isolated(sys.executable, "-c", AUDIT_SCRIPT, *named, *args, state=self.path / "state")

    def run_stressor(self, *args: str) -> subprocess.CompletedProcess[str]:
        return run_isolated(sys.executable, "-m", "stressor", *args, state=self.path / "state")


@pytest.fixture
def workspace(tmp_path: Path) -> Workspace:
    return Workspace(tmp_path)


@pytest.fixture
def api() -> MemoryApi:
    api = MemoryApi()
    api.add_node("n1", control_plane=True)
    api.add_node("n2")
    return api


@pytest.fixture
def workspace_with_api(tmp_path: Path, api: MemoryApi) -> Iterator[Workspace]:
    """With an API on loopback."""
    server = serve(api)
    yield Workspace(tmp_path, f"http://127.0.0.1:{server.server_address[1]}")
    server.shutdown()
    server.server_close()


@pytest.mark.slow
def test_complaint_49_plan_opens_no_socket_and_starts_no_child(workspace: Workspace) -> None:
    done = workspace.run_plan("--out", str(workspace.plan), "-o", "json")
    assert done.returncode == 0, done.stderr
    assert "TOUCHED" not in done.stderr
    assert json.loads(done.stdout)["api_was_asked"] is False
    # The audit hook does detect sockets when the plan may open them.
    assert "TOUCHED socket.__new__" in workspace.run_plan("--dry-run=server").stderr


@pytest.mark.slow
def test_plan_file_is_private_and_not_overwritten(workspace: Workspace) -> None:
    done = workspace.run_plan("--out", str(workspace.plan))
    assert done.returncode == 0, done.stderr
    assert "WRITTEN " in done.stdout
    assert done.stdout.splitlines()[-1] == f"NEXT      stressor preflight --prepare {workspace.plan}"
    assert workspace.plan.stat().st_mode & 0o777 == 0o600
    again = workspace.run_plan("--out", str(workspace.plan))
    assert again.returncode == 2
    assert "already exists" in again.stderr
    assert workspace.run_plan("--out", str(workspace.plan), "--force").returncode == 0


@pytest.mark.slow
def test_refused_plan_is_not_written(workspace: Workspace) -> None:
    done = workspace.run_plan("--out", str(workspace.plan), "--max-duration", "3m", "-o", "json")
    document = json.loads(done.stdout)
    assert (done.returncode, document["exit_code"], document["verdict"]) == (3, 3, "refused")
    assert document["code"] == "max-duration-exceeded"
    (flaw,) = document["flaws"]
    assert "215 s after the start, --max-duration allows 180 s: 35 s over the limit" in flaw
    assert document["plan_file"] is None
    assert not workspace.plan.exists()


@pytest.mark.slow
@pytest.mark.parametrize("command", [("run",), ("run", "--detach"), ("nightly",)], ids=" ".join)
def test_refused_run_prints_its_code_as_json(workspace: Workspace, command: tuple[str, ...]) -> None:
    options = ("--inventory", str(workspace.inventory), "--max-duration", "3m", "-o", "json")
    done = workspace.run_stressor(*command, str(workspace.phases), *options)
    document = json.loads(done.stdout)
    assert (done.returncode, document["exit_code"], document["code"]) == (3, 3, "max-duration-exceeded")
    assert "REFUSED" in done.stderr


@pytest.mark.slow
def test_run_refuses_drifted_plan_without_side_effects(workspace: Workspace) -> None:
    assert workspace.run_plan("--out", str(workspace.plan)).returncode == 0
    text = workspace.inventory.read_text()
    workspace.inventory.write_text(text.replace("192.0.2.2}", "192.0.2.3}"))
    done = workspace.run_stressor("run", str(workspace.plan))
    assert done.returncode == 3
    assert "\n  n2 address 192.0.2.2 -> 192.0.2.3\n" in done.stderr
    assert not (workspace.path / "state").exists()
    assert workspace.run_stressor("plan", str(workspace.plan)).returncode == 3


@pytest.mark.slow
@pytest.mark.parametrize(
    ("args", "code", "message"),
    [
        (("--max-duration", "3m"), 3, "35 s over the limit"),
        (("--phases", "warm"), 2, "--phases cannot be changed in a saved plan"),
    ],
)
def test_run_validates_options_against_plan(
    workspace: Workspace, args: tuple[str, ...], code: int, message: str
) -> None:
    assert workspace.run_plan("--out", str(workspace.plan)).returncode == 0
    done = workspace.run_stressor("run", str(workspace.plan), *args)
    assert (done.returncode, message in done.stderr) == (code, True), done.stderr
    assert not (workspace.path / "state").exists()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("args", "code", "message"),
    [(("--max-duration", "3m"), 3, "35 s over the limit"), (("--phases", "wram"), 2, "did you mean `warm`?")],
)
def test_run_validates_options_against_phase_file(
    workspace: Workspace, args: tuple[str, ...], code: int, message: str
) -> None:
    named = (str(workspace.phases), "--inventory", str(workspace.inventory))
    done = workspace.run_stressor("run", *named, *args)
    assert (done.returncode, message in done.stderr) == (code, True), done.stderr
    assert not (workspace.path / "state").exists()


@pytest.mark.slow
def test_truncated_plan_and_json_report_are_rejected(workspace: Workspace) -> None:
    done = workspace.run_plan("--out", str(workspace.plan), "-o", "json")
    whole = workspace.plan.read_bytes()
    workspace.plan.write_bytes(whole[: len(whole) // 2])
    cut = workspace.run_stressor("run", str(workspace.plan))
    assert cut.returncode == 2
    assert "damaged plan file" in cut.stderr
    workspace.plan.write_text(done.stdout)
    report = workspace.run_stressor("run", str(workspace.plan))
    assert report.returncode == 2
    assert "the output of `stressor plan -o json`" in report.stderr


@pytest.mark.slow
def test_server_dry_run_stores_cluster_state_in_plan(workspace_with_api: Workspace, api: MemoryApi) -> None:
    done = workspace_with_api.run_plan("--dry-run=server", "--out", str(workspace_with_api.plan))
    assert done.returncode == 0, done.stdout + done.stderr
    assert "PLANNED   nothing was started; the API was read, no host was contacted" in done.stdout
    assert {request.method for request in api.requests} == {"GET"}
    cluster = json.loads(workspace_with_api.plan.read_text())["footing"]["cluster"]
    assert [node["kubelet_version"] for node in cluster["nodes"]] == ["v1.36.0"] * 2
    api.objects["/api/v1/nodes/n2"]["status"]["nodeInfo"]["kubeletVersion"] = "v1.37.0"
    again = workspace_with_api.run_stressor("plan", str(workspace_with_api.plan), "--dry-run=server")
    assert again.returncode == 3
    output = " ".join(again.stdout.split())
    assert "REFUSED cluster node n2 kubelet_version v1.36.0 -> v1.37.0" in output


@pytest.mark.slow
def test_server_dry_run_refuses_cordoned_node(workspace_with_api: Workspace, api: MemoryApi) -> None:
    api.objects["/api/v1/nodes/n2"]["spec"] = {"unschedulable": True}
    done = workspace_with_api.run_plan("--dry-run=server", "--out", str(workspace_with_api.plan))
    assert done.returncode == 3
    assert "FAIL      n2: placement: node n2 is cordoned" in done.stdout
    assert "-> `kubectl uncordon n2`" in done.stdout
    assert not workspace_with_api.plan.exists()


@pytest.mark.slow
@pytest.mark.ci
def test_i4_unreachable_api_refuses_plan(workspace: Workspace) -> None:
    done = workspace.run_plan("--dry-run=server", "--out", str(workspace.plan), "-o", "json")
    document = json.loads(done.stdout)
    assert done.returncode == 3, done.stderr
    (finding,) = document["findings"]
    assert (finding["level"], finding["unknown"]) == ("fail", True)
    assert not workspace.plan.exists()
