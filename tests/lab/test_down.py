"""`down` leaves nothing however `up` ended, and `up` cleans up after a killed one and after its joins."""

import signal
import subprocess
import sys
import time
from collections import Counter

import pytest

from tests.lab.conftest import LabDriver, snapshot_machine
from tests.support.kernel_settings import find_changed_settings, read_settings

pytestmark = [pytest.mark.lab(profile=None), pytest.mark.timeout(4000)]

STOPS = ("hosts: usually", "kubeadm init", "kubeadm join of node2")
"""Progress lines after which `up` is killed: while booting, in init, in a join."""


def _kill_up_after(line: str, delay_s: float, number: signal.Signals = signal.SIGKILL) -> None:
    argv = (sys.executable, "-m", "stressor.lab", "up")
    with subprocess.Popen(argv, stderr=subprocess.PIPE, stdout=subprocess.DEVNULL, text=True) as up:
        assert up.stderr is not None
        for progress_line in up.stderr:
            if line in progress_line:
                break
        time.sleep(delay_s)
        up.send_signal(number)
        up.stderr.read()


def test_down_leaves_nothing_wherever_up_was_killed(lab_as_found: LabDriver) -> None:
    lab_as_found.run_command("down")
    clean, settings = snapshot_machine(), read_settings()
    assert not clean.processes
    assert not clean.cgroups
    for line, delay_s in zip(STOPS, (0.2, 1.5, 3.0), strict=True):
        _kill_up_after(line, delay_s)
        assert snapshot_machine() != clean, "up was killed before it had made anything"
        lab_as_found.run_command("down")
        assert snapshot_machine() == clean, line
        assert find_changed_settings(settings, read_settings()) == {}, line
    lab_as_found.run_command("down")
    assert snapshot_machine() == clean


def test_down_from_a_broken_lab_that_up_cleaned_first(lab_as_found: LabDriver) -> None:
    """An interrupted `up`, a full `up`, faults that suspend processes, then `down`."""
    lab_as_found.run_command("down")
    clean, settings = snapshot_machine(), read_settings()
    _kill_up_after("hosts: usually", 1.0)
    lab_as_found.run_command("up")
    lab_as_found.run_command("break", "freeze", "node2")
    lab_as_found.run_command("break", "sshd", "node3")
    lab_as_found.run_command("break", "cut", "node3")
    lab_as_found.run_command("break", "fsfreeze", "node1", check=False)
    lab_as_found.run_command("down")
    assert snapshot_machine() == clean
    assert find_changed_settings(settings, read_settings()) == {}
    assert not lab_as_found.paths.faults_file.exists()


def test_failed_up_restores_the_limits_without_a_down(lab_as_found: LabDriver) -> None:
    lab_as_found.run_command("down")
    settings = read_settings()
    _kill_up_after("hosts: usually", 0.2, signal.SIGINT)
    changed = find_changed_settings(settings, read_settings())
    lab_as_found.run_command("down")
    # The hosts still run, so on cgroup v2 they keep their controllers.
    assert set(changed) <= {"root controllers"}


def test_up_ends_with_one_controller_manager_and_one_scheduler(lab_as_found: LabDriver) -> None:
    """`kubeadm join` starts them on each node. Without leader election, two managers give a Job two pods."""
    lab_as_found.run_command("down")
    lab_as_found.run_command("up")
    programs = Counter(process.split(" ")[1] for process in snapshot_machine().processes)
    assert (programs["kube-controller-manager"], programs["kube-scheduler"]) == (1, 1)
