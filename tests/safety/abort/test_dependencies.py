"""I6: `stressor abort` has few imports and needs no local disk."""

import json
import sys
import time
from pathlib import Path
from resource import RUSAGE_CHILDREN, getrusage
from statistics import median
from tempfile import TemporaryDirectory

import pytest

from stressor.access.state import lifeline
from stressor.access.state.lifeline import Lifeline, RunEntry
from stressor.base.model.hosts import Host, Route, Transport
from tests.support.child_process import run_isolated
from tests.support.faulty_disks import frozen_disk
from tests.support.paths import FIXTURE_DIR, ROOT
from tests.support.sshd import running_sshd

HEAVY = ("kubernetes", "ansible", "ansible_runner", "rich", "pydantic", "sqlalchemy", "jinja2", "invoke")

ABORT = """\
import json, sys
from stressor.main import main
try:
    main(["abort", "--budget", "20", "--run", "t0000000"])
except SystemExit as ended:
    code = ended.code
print(json.dumps({"code": code, "modules": sorted(name for name, module in sys.modules.items() if module)}))
"""


@pytest.mark.ssh
@pytest.mark.ci
def test_i6_abort_imports_no_heavy_library(tmp_path: Path) -> None:
    with running_sshd(tmp_path / "sshd") as sshd:
        host: Host = sshd.host(Transport.PARAMIKO)
        entry = RunEntry("t0000000", 1.0, 2.0, "/j", "n", None, (host.name,))
        lifeline.write_lifeline(tmp_path, Lifeline("loop", 1.0, (host,), (entry,)))
        done = run_isolated(sys.executable, "-c", ABORT, state=tmp_path)
    assert "CLEAN" in done.stdout, done.stdout + done.stderr
    report = json.loads(done.stdout.splitlines()[-1])
    assert report["code"] == 0
    heavy = [name for name in report["modules"] if name.split(".")[0] in HEAVY]
    assert heavy == []
    assert "paramiko" in report["modules"], "the abort did not go over SSH"


@pytest.mark.slow
@pytest.mark.serial
def test_abort_help_takes_under_three_times_click_import(tmp_path: Path) -> None:
    """The target is 150 ms when idle, about twice the import of click. Compares median CPU time of five runs."""
    help_command = (sys.executable, "-m", "stressor", "abort", "--help")
    baseline_command = (sys.executable, "-c", "import click")
    pairs = [(_cpu_s(help_command, tmp_path), _cpu_s(baseline_command, tmp_path)) for _ in range(5)]
    help_s, click_s = (median(column) for column in zip(*pairs, strict=True))
    assert help_s < 3.0 * click_s


def _cpu_s(argv: tuple[str, ...], state: Path) -> float:
    before = getrusage(RUSAGE_CHILDREN)
    assert run_isolated(*argv, state=state).returncode == 0
    after = getrusage(RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def test_abort_without_lifeline_file_exits_2(tmp_path: Path) -> None:
    done = run_isolated(sys.executable, "-m", "stressor", "abort", state=tmp_path)
    assert done.returncode == 2
    assert "no lifeline file" in done.stderr


def test_complaint_16_abort_without_run_targets_all_runs(tmp_path: Path) -> None:
    """The host is a closed port, so only the header is checked."""
    host = Host("n1", (Route("127.0.0.1", 1),))
    end_unix_s = time.time() + 600.0
    runs = tuple(RunEntry(r, 1.0, end_unix_s, "", "ns", None, ("n1",)) for r in ("r1", "r2"))
    lifeline.write_lifeline(tmp_path, Lifeline("c", 1.0, (host,), runs))
    done = run_isolated(sys.executable, "-m", "stressor", "abort", "--budget", "1", state=tmp_path)
    assert done.stdout.startswith("ABORT  all runs  cluster c\n")
    assert done.returncode == 4


def test_i5_abort_without_hosts_is_not_reported_clean(tmp_path: Path) -> None:
    lifeline.write_lifeline(tmp_path, Lifeline("a", 1.0, ()))
    done = run_isolated(sys.executable, "-m", "stressor", "abort", state=tmp_path)
    assert done.returncode == 2
    assert "lists no hosts" in done.stderr
    assert "CLEAN" not in done.stdout


def test_ambiguous_cluster_prints_one_command_each(tmp_path: Path) -> None:
    for name in ("a", "b"):
        lifeline.write_lifeline(tmp_path, Lifeline(name, 1.0, ()))
    done = run_isolated(sys.executable, "-m", "stressor", "abort", state=tmp_path)
    assert done.returncode == 2
    assert "stressor abort --cluster a\n" in done.stderr
    assert "stressor abort --cluster b\n" in done.stderr


def test_ten_phase_file_errors_print_ten_lines_and_exit_2(tmp_path: Path) -> None:
    phases = FIXTURE_DIR / "cli" / "ten-mistakes.yaml"
    inventory = FIXTURE_DIR / "cli" / "inventory.yaml"
    args = ("run", str(phases), "--inventory", str(inventory))
    done = run_isolated(sys.executable, "-m", "stressor", *args, state=tmp_path)
    assert done.returncode == 2, done.stderr
    lines = [line for line in done.stderr.splitlines() if "ten-mistakes.yaml:" in line]
    assert len(lines) == 10, done.stderr
    numbers = {line.split("ten-mistakes.yaml:")[1].split(":")[0] for line in lines}
    assert len(numbers) == 10


@pytest.mark.ssh
@pytest.mark.timeout(180)
@pytest.mark.parametrize("transport", [Transport.PARAMIKO, Transport.OPENSSH])
def test_abort_completes_with_hung_local_disk(transport: Transport) -> None:
    """The state directory and /tmp hang. A thread writing there would keep the process from exiting."""
    with (
        TemporaryDirectory(dir="/var/tmp") as name,
        running_sshd(Path(name) / "sshd") as sshd,
        frozen_disk(Path(name) / "disk") as freeze,
    ):
        host, now_s, state = sshd.host(transport), time.time(), Path(name) / "disk" / "state"
        entry = RunEntry("t0000000", now_s, now_s, "/j", "n", None, (host.name,))
        lifeline.write_lifeline(state, Lifeline("loop", 1.0, (host,), (entry,)))
        # A checkout below /tmp must stay visible when the frozen disk is mounted over it.
        checkout = state.parent / (ROOT.relative_to("/tmp") if ROOT.is_relative_to("/tmp") else "x")
        checkout.mkdir(parents=True)
        freeze()
        hang = 'mount --bind "$1" "$2" && mount --rbind "$0" /tmp && shift 2 && unset TMPDIR'
        mounts = ("sh", "-c", f'{hang} && exec "$@"', *map(str, (state.parent, ROOT, checkout)))
        argv = (*mounts, sys.executable, "-m", "stressor", "abort", entry.run)
        done = run_isolated("unshare", "--mount", *argv, state=state)
    assert done.returncode == 0, done.stdout + done.stderr
