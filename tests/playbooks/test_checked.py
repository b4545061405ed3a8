"""Every playbook with --check, and host-prepare.yml in temporary directories."""

import re
import shutil
from pathlib import Path

import pytest

from stressor.core.member import Distro
from stressor.engine.played import render_playbook_plan
from tests.playbooks.hosts import inventory, play
from tests.playbooks.test_commands import SICK, plans

pytestmark = [pytest.mark.slow, pytest.mark.timeout(240)]
HERE = {"ansible_connection": "local", "etcd_data_dir": "/var/lib/none"}


@pytest.fixture
def here(tmp_path: Path) -> Path:
    """An inventory in which this machine is every control-plane host."""
    return inventory(tmp_path, dict.fromkeys(("n1", "n2", "n3"), HERE))


def changed(said: str) -> set[str]:
    """Return the distinct `changed` counts in Ansible's recap."""
    return set(re.findall(r"changed=(\d+)", said))


@pytest.mark.parametrize("playbook", ["etcd-diagnose", "host-audit", "host-prepare"])
def test_a_check_changes_nothing(here: Path, book: str) -> None:
    done = play(book, here, "--check")
    assert done.returncode == 0, done.stdout
    assert changed(done.stdout) == {"0"}
    assert ("VERDICT" in done.stdout) is (book != "host-prepare")


def test_a_checked_recovery_shows_its_commands_and_runs_none(here: Path, tmp_path: Path) -> None:
    plan = tmp_path / "plan.json"
    plan.write_text(render_playbook_plan(list(plans(SICK["two stopped"](Distro.RKE2)))[-1], 4e9))
    words = ("-e", f"stressor_plan={plan}", "-e", "stressor_confirm=prod", "--check")
    done = play("etcd-recover", here, *words)
    assert done.returncode == 0, done.stdout
    assert "sh /run/stressor/recover.sh stop r1 rke2-server.service" in done.stdout
    assert changed(done.stdout) == {"0"}


def test_a_plan_for_another_time_or_cluster_is_refused(here: Path, tmp_path: Path) -> None:
    plan = tmp_path / "plan.json"
    plan.write_text(render_playbook_plan(list(plans(SICK["two stopped"](Distro.RKE2)))[-1], 0.0))
    done = play("etcd-recover", here, "-e", f"stressor_plan={plan}", "-e", "stressor_confirm=prod")
    assert done.returncode != 0
    assert "stressor recover --write-plan" in done.stdout
    assert changed(done.stdout) == {"0"}


def test_preparing_is_repeatable_and_can_be_taken_back(here: Path, tmp_path: Path) -> None:
    sudoers, sshd, scratch = tmp_path / "sudoers", tmp_path / "sshd.conf", tmp_path / "scratch"
    names = {
        "stressor_sudoers_file": sudoers,
        "stressor_sshd_file": sshd,
        "scratch_dir": scratch,
        "stressor_sshd_unit": "",
        "ansible_python_interpreter": shutil.which("python3"),
    }
    wanted = "stressor_sudo_user=ops stressor_sshd=true stressor_scratch=true"
    words = [word for item in names.items() for word in ("-e", "{}={}".format(*item))]
    words += ["--limit", "n1"]
    first = play("host-prepare", here, *words, "-e", wanted)
    assert (first.returncode, changed(first.stdout)) == (0, {"3"}), first.stdout
    assert sudoers.read_text() == "ops ALL=(root) NOPASSWD: ALL\n"
    assert "UseDNS no\n" in sshd.read_text()
    assert scratch.stat().st_uid == 65534
    again = play("host-prepare", here, *words, "-e", wanted)
    assert changed(again.stdout) == {"0"}
    back = play("host-prepare", here, *words, "-e", "stressor_undo=true")
    assert (back.returncode, changed(back.stdout)) == (0, {"2"}), back.stdout
    assert not sudoers.exists()
    assert not sshd.exists()
    assert scratch.is_dir()
