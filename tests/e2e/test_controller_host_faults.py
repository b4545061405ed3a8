"""The load stops and abort works when the run's own machine has a full or hung disk, no terminal or no memory."""

import os
import pty
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from io import RawIOBase
from pathlib import Path

import pytest

from stressor.lab.slow_disk import set_delay_ms
from tests.e2e.conftest import render_cpu_phases
from tests.e2e.harness import LabHarness, RunProcess, wait_for

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]

NODES = ("node1", "node2")
HANGS_MS = 60_000.0
STATE_BYTES = 24 * 2**20


def relocate_state(bed: LabHarness, state: Path) -> LabHarness:
    """Return the same lab with its runs in `state`, and with the existing drills and lifeline."""
    lab_dir = Path(bed.make_env()["STRESSOR_INVENTORY"]).parent
    (state / "lab").symlink_to(lab_dir)
    shutil.copytree(lab_dir.parent / "lifeline", state / "lifeline")
    return LabHarness(bed.inventory_path, bed.inventory, state)


def start_loaded_run(bed: LabHarness, tmp_path: Path) -> RunProcess:
    phases = tmp_path / "cpu.yaml"
    phases.write_text(render_cpu_phases(hold="60s", deadline="120s"))
    run = bed.start(phases, log=tmp_path / "run.log", nodes=NODES)
    run.wait_loading()
    return run


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    """A state directory on a small tmpfs."""
    folder = tmp_path / "small"
    folder.mkdir()
    subprocess.run(("mount", "-t", "tmpfs", "-o", f"size={STATE_BYTES}", "state", str(folder)), check=True)
    yield folder
    subprocess.run(("umount", "--lazy", str(folder)), check=True)


@pytest.fixture
def slow_disk(tmp_path: Path) -> Iterator[tuple[Path, Path]]:
    """A state directory on the slow disk, and its delay file."""
    backing, folder, delay = tmp_path / "backing", tmp_path / "slow", tmp_path / "delay"
    backing.mkdir()
    folder.mkdir()
    set_delay_ms(delay, 0.0)
    argv = (sys.executable, "-m", "stressor.lab.slow_disk", str(backing), str(folder), str(delay))
    process = subprocess.Popen(argv)
    wait_for(lambda: True if folder.is_mount() else None, 10.0, lambda: str(process.poll()))
    yield folder, delay
    subprocess.run(("umount", "--lazy", str(folder)), check=True)
    process.kill()
    process.wait(10)


def fill_disk(path: Path) -> None:
    with path.open("wb", buffering=0) as file, pytest.raises(OSError, match="No space"):
        write_for_ever(file)


def write_for_ever(file: RawIOBase) -> None:
    while True:
        file.write(bytes(2**16))


def wait_for_clean_exit(run: RunProcess, timeout_s: float) -> int:
    """Return the run's exit code, and assert that no load is left."""
    code = run.wait_for_exit(timeout_s)
    assert all(not run.bed.list_marked_processes(host, run.name) for host in NODES)
    return code


def test_a_full_disk_stops_the_run_and_is_named(bed: LabHarness, small_disk: Path, tmp_path: Path) -> None:
    relocated = relocate_state(bed, small_disk)
    run = start_loaded_run(relocated, tmp_path)
    try:
        fill_disk(small_disk / "fill")
        assert wait_for_clean_exit(run, 60.0) == 99, run.read_output()
        assert "journal" in run.read_output(), run.read_output()
        aborted = relocated.stressor("abort", "--run", run.name)
        assert aborted.returncode == 0, aborted.stdout + aborted.stderr
    finally:
        (small_disk / "fill").unlink(missing_ok=True)
        run.clean_up()


def test_a_hanging_disk_stops_the_run_and_abort_does_not_wait_for_it(
    bed: LabHarness, slow_disk: tuple[Path, Path], tmp_path: Path
) -> None:
    folder, delay = slow_disk
    relocated = relocate_state(bed, folder)
    run = start_loaded_run(relocated, tmp_path)
    try:
        set_delay_ms(delay, HANGS_MS)
        # Two seconds until a waiting record is a breach, then the kill.
        run.wait_gone(NODES, 10.0)
        started_s = time.monotonic()
        aborted = relocated.stressor("abort", "--run", run.name, timeout_s=40.0)
        assert aborted.returncode == 0, aborted.stdout + aborted.stderr
        assert time.monotonic() - started_s < 20.0
        set_delay_ms(delay, 0.0)
        # A flush that has started sleeps for its full minute.
        assert wait_for_clean_exit(run, 100.0) == 99, run.read_output()
        assert "journal" in run.read_output()
    finally:
        set_delay_ms(delay, 0.0)
        run.clean_up()


def test_a_run_whose_terminal_is_gone_is_stopped_from_another(bed: LabHarness, tmp_path: Path) -> None:
    """The terminal closes during load (SIGHUP). The run continues, and abort can still stop it."""
    phases = tmp_path / "cpu.yaml"
    phases.write_text(render_cpu_phases(hold="60s", deadline="120s"))
    master, terminal = pty.openpty()
    process = subprocess.Popen(
        ("setsid", "--ctty", sys.executable, "-m", "stressor", "run", str(phases)),
        env=bed.make_env(TERM="xterm", CI=""),
        stdin=terminal,
        stdout=terminal,
        stderr=terminal,
    )
    os.close(terminal)
    run = RunProcess(bed, process, tmp_path / "screen.log", NODES)
    log_file = run.log.open("ab")
    try:
        deadline_s = time.monotonic() + 60.0
        while "step 1/1  loading" not in run.read_output():
            assert time.monotonic() < deadline_s, run.read_output()
            assert process.poll() is None, f"the run has ended:\n{run.read_output()}"
            log_file.write(os.read(master, 4096).replace(b"\r\n", b"\n"))
            log_file.flush()
        run.name = run.find_name() or ""
        assert run.name
        run.wait_load(NODES)
        os.close(master)
        aborted = bed.stressor("abort", "--run", run.name)
        assert aborted.returncode == 0, aborted.stdout + aborted.stderr
        assert run.wait_for_exit(60.0) == 99, run.list_kinds()[-5:]
    finally:
        log_file.close()
        if process.poll() is None:
            process.send_signal(signal.SIGKILL)
        run.clean_up()


def test_out_of_memory_is_a_killed_run_and_the_guards_end_its_load(bed: LabHarness, tmp_path: Path) -> None:
    """The OOM killer sends SIGKILL, which closes the guards' channels."""
    run = start_loaded_run(bed, tmp_path)
    try:
        run.signal(signal.SIGKILL)
        run.process.wait(10)
        run.wait_gone(NODES, 5.0)
        aborted = bed.stressor("abort", "--run", run.name)
        assert "nothing to stop" in aborted.stdout, aborted.stdout
    finally:
        run.clean_up()
