"""After SIGKILL of the run at any time, the journal is readable and cleanup leaves nothing."""

import json
import os
import random
import signal
import time
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path

import pytest

from stressor.access.ssh.connect import connect
from stressor.access.state.lifeline import get_journal_path, get_lifeline_path, get_state_dir, read_lifeline
from stressor.safety.guard.cleanup import clean_up_host
from stressor.safety.guard.script import build_kill_command
from tests.e2e.harness import LabHarness, RunProcess, wait_for
from tests.e2e.kill_points import SEED, await_record, list_kill_points

pytestmark = [pytest.mark.lab, pytest.mark.timeout(2400)]

Launch = Callable[..., RunProcess]

MOMENTS = 20
SAMPLED = 3
TRIES = 10
LATEST_S = 16.0
"""A run with this file is armed after about 2 s, loads from about 8 s on, and is over by 16 s."""


def list_kill_times_s() -> list[float]:
    """Twenty moments after the run has named itself, the same in every process."""
    seeded = random.Random(SEED)
    return [round(seeded.uniform(0.0, LATEST_S), 2) for _ in range(MOMENTS)]


def list_leftovers(bed: LabHarness, host: str, run: str) -> str:
    """The run's folder and its units on the host."""
    script = 'ls -d "/run/stressor/$1" 2>/dev/null; systemctl list-units --all --plain --no-legend "stressor-*$1*"'
    return bed.ssh(host, "sh", "-c", script, "sh", run).strip()


def abort_and_clean_up(bed: LabHarness, run: str) -> None:
    """Abort and clean up. Fails where anything is left on a host."""
    aborted = bed.stressor("abort", "--run", run)
    assert aborted.returncode == 0, aborted.stdout + aborted.stderr
    assert all(not bed.list_marked_processes(host, run) for host in bed.load_hosts)
    cleaned = bed.stressor("cleanup", "--run", run)
    assert cleaned.returncode == 0, cleaned.stdout + cleaned.stderr
    for host in bed.inventory.hosts:
        assert list_leftovers(bed, host.name, run) == "", host.name


def check_report(bed: LabHarness, run: RunProcess) -> dict[str, object]:
    """Summarize the report of a killed run. Fail if it claims more than is known."""
    report = bed.stressor("report", run.name, "-o", "json")
    assert report.returncode == 0, report.stderr
    folded, kinds = json.loads(report.stdout), run.list_kinds()
    if "effect.Finish" not in kinds:
        assert (folded["exit_code"], folded["verdict"] == "pass") == (None, False), folded
    return {"records": len(kinds), "stage": folded["stage"], "verdict": folded["verdict"]}


@pytest.mark.parametrize("moment_s", sorted(random.Random(SEED).sample(list_kill_times_s(), SAMPLED)))
def test_sigkill_at_a_sampled_moment(bed: LabHarness, launch: Launch, moment_s: float) -> None:
    run = launch("disk", hold="4s", deadline="60s", jobs=2)
    kill_s = time.monotonic() + moment_s
    # The probe's process starts first. Until the run arms, abort may not know it.
    run.wait_kind("effect.ArmGuards", 30.0)
    time.sleep(max(0.0, kill_s - time.monotonic()))
    run.signal(signal.SIGKILL)
    run.process.wait(10)
    check_report(bed, run)
    wait_for(lambda: not is_cleaning_up(run.name) or None, 90.0, run.read_output)
    abort_and_clean_up(bed, run.name)


def is_cleaning_up(run: str) -> bool:
    """Return whether the run's cleanup child, which outlives it, is running."""
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        with suppress(FileNotFoundError, ProcessLookupError):
            if f"\0cleanup\0--run\0{run}\0".encode() in path.read_bytes():
                return True
    return False


def is_on_file(bed: LabHarness, run: str) -> bool:
    lifeline = read_lifeline(get_lifeline_path(get_state_dir(os.environ), bed.inventory.cluster))
    return any(entry.run == run for entry in lifeline.runs)


def unlock_run(bed: LabHarness, run: RunProcess) -> None:
    """A run that died before the lifeline file knew it has touched no host, and may have the
    lock."""
    assert "effect.ArmGuards" not in run.list_kinds()
    freed = bed.stressor("unlock", run.name, "--inventory", str(bed.inventory_path))
    assert freed.returncode == 0, freed.stdout + freed.stderr
    for host in bed.inventory.hosts:
        assert list_leftovers(bed, host.name, run.name) == "", host.name


def kill_at_record(bed: LabHarness, launch: Launch, target: str | int) -> dict[str, object] | None:
    """Start a run, SIGKILL it when `target` is in the journal, and clean up. Return None if it never gets there."""
    run = launch("disk", hold="4s", deadline="60s", jobs=2)
    journal = get_journal_path(get_state_dir(os.environ), run.name)
    result = await_record(journal, target, lambda: run.process.poll() is None, 180.0)
    run.signal(signal.SIGKILL)
    if run.process.wait(10) != -signal.SIGKILL or result is None:
        print(f"\nnot killed upon {target}:\n{run.read_output()}")
        run.clean_up()
        return None
    seen = {"upon": result[1], "number": result[0], **check_report(bed, run)}
    wait_for(lambda: not is_cleaning_up(run.name) or None, 90.0, run.read_output)
    if on_file := is_on_file(bed, run.name):
        abort_and_clean_up(bed, run.name)
    else:
        unlock_run(bed, run)
    assert run.name not in bed.kubectl("get", "namespaces,leases", "-A", "-o", "json")
    print(f"\n{run.name}: {seen}")
    return {**seen, "on_file": on_file}


@pytest.mark.evidence
def test_evidence_sigkill(bed: LabHarness, launch: Launch, record: Callable[[object], None]) -> None:
    """A gate may stop a run before it has come to its record: that one is tried once more."""
    kills = []
    for target in list_kill_points():
        seen = kill_at_record(bed, launch, target) or kill_at_record(bed, launch, target)
        assert seen is not None, f"two runs ended without {target}"
        kills.append(seen)
    record({"seed": SEED, "of": len(list_kill_points()), "kills": kills})


def test_cleanup_during_late_scan_leaves_no_unit(bed: LabHarness) -> None:
    """The loop is patched to scan continuously, so that most attempts hit a scan."""
    host, run = bed.inventory.get_host("node3"), "rlate01"
    restless = """\
"$@" >/dev/null && systemctl stop stressor-late-rlate01.service && cd /run/stressor/rlate01 &&
    grep -q 'pause "$ll_wait"' kill.sh && sed -i 's/pause "$ll_wait"/:/' kill.sh &&
    systemd-run -q --collect --unit=stressor-late-rlate01 sh "$PWD/kill.sh" --late rlate01 60 &&
    sleep 0.3 && systemctl is-active stressor-late-rlate01
"""
    with closing(connect(host)) as remote:
        for _ in range(TRIES):
            argv = ("sh", "-c", restless, "sh", *build_kill_command(run, "cold", 60.0))
            assert bed.ssh(host.name, *argv).strip() == "active"
            assert clean_up_host(remote, host, run) is None
            assert list_leftovers(bed, host.name, run) == ""
