"""Run every documented command with two old runs and an unreachable cluster: `make experiment NAME=docs`.

Output is compared with a snapshot, with # for varying parts. tests/e2e runs the tutorial and runbooks on a live
cluster.
"""

import os
import re
import shlex
import shutil
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest
from syrupy.assertion import SnapshotAssertion

from stressor.access.state.lifeline import RunEntry, get_journal_path, record_run
from stressor.main import COMMANDS
from stressor.measure.profiling.model import KubeComponent, ProfileCollection, ProfileRecording, RecordingState
from stressor.measure.profiling.store import get_profiles_root, store_collection
from stressor.safety.cluster.lifeline_update import publish_lifeline
from tests.docs.commands import ELSEWHERE
from tests.load.image.archives import write_image_file
from tests.support import journals
from tests.support.inventories import load_inventory
from tests.support.paths import ROOT

pytestmark = [pytest.mark.evidence, pytest.mark.timeout(300)]
SHOWN_LINES = 30
INLINE_COMMANDS = (
    "docs",
    "status",
    "exit-codes",
    "completion fish",
    "history list",
    "crossover swapped.csv",
    "exporter textfile --out run.prom",
    "report -o junit",
)
"""Commands that the docs mention only inside sentences."""
EXPECT_EXIT_2 = frozenset({"init", "init --user ops --key ~/.ssh/stressor", "init --user ubuntu --key-dir ~/node-keys"})
"""Without a host list, `init` needs the API, so it exits with 2."""
VARYING = re.compile(
    r"[\d-]{8,}T[\d:.]+Z?(-\d+)?|\b[rm]?[\da-f]{6,}\b(-\d+)?|-?\d+\.\d+(?= ?s\b|,?$)|\d\d:\d\d:\d\d"
    r"|(?<=node)\d|(?<=192\.0\.2\.)\d",
    re.MULTILINE,
)
PLACEHOLDERS = {
    "CLUSTER": "lab",
    "RUN": "r4f09c2",
    "URL": "http://127.0.0.1:9090",
    "--before START/END": "--before 2026-01-01T00:00Z/2026-01-01T06:00Z",
    "--after START/END": "--after 2026-01-02T00:00Z/2026-01-02T06:00Z",
    r"\.\./kubespray/\S+": "inventory.yaml",
    "/var/lib/prometheus/node-exporter/stressor.prom": "stressor.prom",
    "fsync_p99": "sync_iops",
    "--since 14d": "--since 99999d",
    "abort": "abort --budget 6",
}


def list_command_lines() -> list[str]:
    pages = (ROOT / "README.md", *(ROOT / "docs").rglob("*.md"))
    text = re.sub(
        r" \\\n +",
        " ",
        "".join(
            p.read_text()
            for p in pages
            if p.name not in ("getting-started.md", "schedule.md") and p.parent.name != "runbooks"
        ),
    )
    lines = re.findall(r"(?m)^(?: {4})?(?:\$ )?(?:\.venv/bin/)?stressor (\S.*)", text)
    bare = {re.split(r"  | [#>|&\[]| \.\.\.", line)[0] for line in (*lines, *INLINE_COMMANDS)}
    ours = (item for item in bare if item.split()[0] in (*COMMANDS, "-v", "-c"))
    return sorted(item for item in ours if not ELSEWHERE.match(f"stressor {item}"))


@pytest.fixture
def workspace(tmp_path: Path) -> Path:
    shutil.copytree(Path(__file__).with_name("desk"), tmp_path, dirs_exist_ok=True)
    shutil.copytree(ROOT / "phases", tmp_path / "phases")
    shutil.copy(ROOT / "phases" / "demo.yaml", tmp_path / "phases.yaml")
    shutil.copytree(ROOT / "tests/fixtures/profiles", tmp_path, dirs_exist_ok=True)
    (key := tmp_path / ".ssh" / "id_ed25519").parent.mkdir()
    subprocess.run(("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key), check=True)
    for name in (".ssh/staging", ".ssh/stressor", "node-keys/node1"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        shutil.copy(key, tmp_path / name)
    publish_lifeline(tmp_path / "state", "lab", load_inventory(tmp_path / "inventory.yaml").hosts, 1.0)
    for run, records in (("r4f09c2", journals.build_passed_run()), ("r81d3aa", journals.build_aborted_run())):
        (path := get_journal_path(tmp_path / "state", run)).parent.mkdir(parents=True)
        path.write_bytes(journals.encode_journal(records).replace(journals.HEADER.run.encode(), run.encode()))
        record_run(tmp_path / "state", "lab", RunEntry(run, 1.0, 2.0, str(path), run, None, ("node1",), 2.0))
    return tmp_path


def run_command_line(line: str, workspace: Path) -> str:
    """Run without a network, and with only the workspace writable, mounted at /mnt."""
    for placeholder, value in PLACEHOLDERS.items():
        line = re.sub(rf"(?<!\S){placeholder}(?!\S)", value, line)
    script = """set -e; mount --bind . /mnt; cd /mnt; mount -t tmpfs none /tmp
        mount -o remount,bind,ro /; exec "$@" 2>&1"""
    unshare = ("unshare", "--net", "--mount", "--pid", "--kill-child", "--mount-proc", "sh", "-c", script, "sh")
    env = {"HOME": "/mnt", "STRESSOR_STATE": "/mnt/state", "STRESSOR_INVENTORY": "inventory.yaml"}
    env |= {"ANSIBLE_REMOTE_TMP": "/tmp", "PYTHONPATH": str(ROOT)}
    env["PATH"] = f"{Path(sys.executable).parent}:{os.defpath}"
    argv = (*unshare, "stressor", *shlex.split(line.replace("~", "/mnt")))
    result = subprocess.run(argv, cwd=workspace, env=env, input="", capture_output=True, text=True, check=False)
    text = VARYING.sub("#", result.stdout.replace(str(ROOT), "."))
    return f"exit {result.returncode}\n{re.sub(r'(?m) +(?=#)| +$', ' ', text)}"


def add_workers(workspace: Path) -> None:
    text = (workspace / "inventory.yaml").read_text()
    more = "w1: {ansible_host: 192.0.2.4}, w2: {ansible_host: 192.0.2.5}, node1: {}"
    (workspace / "inventory.yaml").write_text(text.replace("node1: {}", more))


def add_profiles(workspace: Path) -> None:
    """Add the profiles of two runs, in October and November 2026."""
    recordings = (ProfileRecording(KubeComponent.KUBELET, "node1", RecordingState.RECORDED, "a.pb.gz"),)
    for at_s, name in ((1_791_000_000.0, "before"), (1_794_000_000.0, "mix")):
        data = {"a.pb.gz": (workspace / f"{name}.pb.gz").read_bytes()}
        store_collection(
            get_profiles_root(workspace / "state", "lab"),
            ProfileCollection("lab", at_s, 30, "", "cpu", recordings),
            data,
        )


def add_interrupted_suite(workspace: Path, suite: str, kind: str) -> None:
    remaining_step = replace(journals.STEP, index=1, phase=kind, kind=kind, params={})
    plan = replace(journals.PLAN, suite=suite, steps=(journals.STEP, remaining_step))
    raw = journals.encode_journal([(0.0, "note.Plan", plan), *journals.build_aborted_run()[1:]])
    raw = raw.replace(b'"demo"', f'"{suite}"'.encode()).replace(b"7f3a", b"r4f09c2")
    get_journal_path(workspace / "state", "r4f09c2").write_bytes(raw)


def prepare_workspace(line: str, workspace: Path) -> None:
    """Create what the docs assume to exist for this command."""
    if line.startswith("diagnose --host"):
        key = (workspace / ".ssh" / "id_ed25519.pub").read_text()
        (workspace / ".ssh" / "known_hosts").write_text(f"10.0.0.1 {key}")
    if "--host w1" in line:
        add_workers(workspace)
    if line.startswith("profile since"):
        add_profiles(workspace)
    if line.startswith("run soak --resume"):
        add_interrupted_suite(workspace, "soak", "soak")
    elif "--resume" in line:
        add_interrupted_suite(workspace, "staging-full", "memory")
    if line.startswith(("history show", "history list", "changepoints")):
        run_command_line("history import", workspace)
    if line == "run night.plan":
        run_command_line("plan phases/smoke.yaml --phases cpu-ramp --out night.plan", workspace)
    if "--image-file" in line:
        (workspace / "dist").mkdir()
        write_image_file(workspace / "dist/stressor-load.tar.gz")
    if line.startswith("init") and "--from-ansible" not in line and "--inventory" not in line:
        (workspace / "inventory.yaml").unlink()


@pytest.mark.parametrize("line", list_command_lines(), ids=lambda line: line[:100])
def test_command_output_matches_snapshot(line: str, workspace: Path, snapshot: SnapshotAssertion) -> None:
    prepare_workspace(line, workspace)
    text = run_command_line(line, workspace)
    assert not text.startswith("exit 127\n"), "/tmp is hidden here: use a checkout outside it"
    assert text.startswith("exit 2\n") == (line in EXPECT_EXIT_2), text
    assert not re.search("Traceback|unexpected [A-Z]\\w+:|No such (option|command)|Missing option", text), text
    # Hosts respond, and drill methods finish, in any order.
    lines = dict.fromkeys(item[:160].rstrip() for item in text.splitlines())
    assert "\n".join((sorted(lines) if line.startswith("drill") else list(lines))[:SHOWN_LINES]) == snapshot


def test_every_subcommand_is_covered() -> None:
    assert set(COMMANDS) - {line.split()[0] for line in list_command_lines()} == {"demo", "image", "lab"}
