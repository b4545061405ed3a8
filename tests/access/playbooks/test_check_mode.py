"""Every playbook with --check, and host-prepare.yml in temporary directories."""

import re
import shutil
from pathlib import Path

import pytest

from stressor.safety.etcd.model.readings import Distro
from stressor.safety.etcd.recover.ansible import render_playbook_plan
from tests.access.playbooks.test_commands import FAILURE_SCENARIOS, build_plans
from tests.support.playbook_hosts import run_playbook, write_inventory

pytestmark = [pytest.mark.slow, pytest.mark.timeout(240)]
LOCAL_HOST_VARS = {"ansible_connection": "local", "etcd_data_dir": "/var/lib/none"}


@pytest.fixture
def local_inventory(tmp_path: Path) -> Path:
    """An inventory in which this machine is every control-plane host."""
    return write_inventory(tmp_path, dict.fromkeys(("n1", "n2", "n3"), LOCAL_HOST_VARS))


def parse_changed_counts(output: str) -> set[str]:
    """Return the distinct `changed` counts in Ansible's recap."""
    return set(re.findall(r"changed=(\d+)", output))


@pytest.mark.parametrize("playbook", ["etcd-diagnose", "host-audit", "host-prepare"])
def test_check_mode_changes_nothing(local_inventory: Path, playbook: str) -> None:
    result = run_playbook(playbook, local_inventory, "--check")
    assert result.returncode == 0, result.stdout
    assert parse_changed_counts(result.stdout) == {"0"}
    assert ("VERDICT" in result.stdout) is (playbook != "host-prepare")


def test_recovery_in_check_mode_shows_commands_and_runs_none(local_inventory: Path, tmp_path: Path) -> None:
    plan = tmp_path / "plan.json"
    plan.write_text(render_playbook_plan(list(build_plans(FAILURE_SCENARIOS["two stopped"](Distro.RKE2)))[-1], 4e9))
    args = ("-e", f"stressor_plan={plan}", "-e", "stressor_confirm=prod", "--check")
    result = run_playbook("etcd-recover", local_inventory, *args)
    assert result.returncode == 0, result.stdout
    assert "sh /run/stressor/recover.sh stop r1 rke2-server.service" in result.stdout
    assert parse_changed_counts(result.stdout) == {"0"}


def test_expired_plan_is_refused(local_inventory: Path, tmp_path: Path) -> None:
    plan = tmp_path / "plan.json"
    plan.write_text(render_playbook_plan(list(build_plans(FAILURE_SCENARIOS["two stopped"](Distro.RKE2)))[-1], 0.0))
    result = run_playbook("etcd-recover", local_inventory, "-e", f"stressor_plan={plan}", "-e", "stressor_confirm=prod")
    assert result.returncode != 0
    assert "stressor recover --write-plan" in result.stdout
    assert parse_changed_counts(result.stdout) == {"0"}


def test_host_prepare_is_idempotent_and_can_be_undone(local_inventory: Path, tmp_path: Path) -> None:
    sudoers, sshd, scratch = tmp_path / "sudoers", tmp_path / "sshd.conf", tmp_path / "scratch"
    names = {
        "stressor_sudoers_file": sudoers,
        "stressor_sshd_file": sshd,
        "scratch_dir": scratch,
        "stressor_sshd_unit": "",
        "ansible_python_interpreter": shutil.which("python3"),
    }
    wanted = "stressor_sudo_user=ops stressor_sshd=true stressor_scratch=true"
    args = [arg for item in names.items() for arg in ("-e", "{}={}".format(*item))]
    args += ["--limit", "n1"]
    first = run_playbook("host-prepare", local_inventory, *args, "-e", wanted)
    assert (first.returncode, parse_changed_counts(first.stdout)) == (0, {"3"}), first.stdout
    assert sudoers.read_text() == "ops ALL=(root) NOPASSWD: ALL\n"
    assert "UseDNS no\n" in sshd.read_text()
    assert scratch.stat().st_uid == 65534
    again = run_playbook("host-prepare", local_inventory, *args, "-e", wanted)
    assert parse_changed_counts(again.stdout) == {"0"}
    back = run_playbook("host-prepare", local_inventory, *args, "-e", "stressor_undo=true")
    assert (back.returncode, parse_changed_counts(back.stdout)) == (0, {"2"}), back.stdout
    assert not sudoers.exists()
    assert not sshd.exists()
    assert scratch.is_dir()
