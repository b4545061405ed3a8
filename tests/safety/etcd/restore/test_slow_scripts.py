"""The host scripts tell a query that was killed at its time limit from one that found nothing."""

import subprocess

import pytest

from stressor.safety.etcd.probes.discovery import parse_installation
from stressor.safety.etcd.probes.scripts import build_installation_command
from stressor.safety.etcd.restore.inspection import build_inspection_command, parse_inspection

pytestmark = pytest.mark.parametrize("is_killed", [False, True])


def run_with_systemctl(argv, folder, is_killed):
    """The imitation ends as `timeout -s KILL` would end it, without the wait."""
    program = folder / "systemctl"
    program.write_text("#!/bin/sh\n" + ("kill -KILL $$\n" if is_killed else ""))
    program.chmod(0o700)
    moved = [argument.replace("PATH=/usr/sbin:", f"PATH={folder}:/usr/sbin:") for argument in argv]
    return subprocess.run(moved, capture_output=True, text=True, check=True).stdout


def test_installation_says_that_systemctl_did_not_answer(tmp_path, is_killed):
    installation = parse_installation(run_with_systemctl(build_installation_command(), tmp_path, is_killed))
    assert installation.are_units_unread is is_killed


def test_inspection_names_the_program_that_did_not_answer(tmp_path, is_killed):
    inspection = parse_inspection(run_with_systemctl(build_inspection_command(None), tmp_path, is_killed))
    assert inspection.timed_out_programs == (("systemctl",) if is_killed else ())
