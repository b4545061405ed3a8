"""ansible-core programs run with a deadline, cannot prompt, and are killed with their children."""

import os
import sys
import time
from pathlib import Path

import pytest

from stressor.access.playbooks import AnsibleInstallation, PlaybookRunner, find_ansible, find_failure
from stressor.access.ssh.command import ProcessResult

SCRIPT = "#!/bin/sh\n"


def install_fake_program(folder: Path, text: str, name: str = "ansible-inventory") -> AnsibleInstallation:
    folder.mkdir(exist_ok=True)
    path = folder / name
    path.write_text(SCRIPT + text)
    path.chmod(0o755)
    return AnsibleInstallation(folder)


def test_ansible_next_to_the_interpreter_wins_over_path(tmp_path: Path) -> None:
    other = install_fake_program(tmp_path / "other", "")
    venv = tmp_path / "venv"
    interpreter = str(venv / "python")
    assert find_ansible(interpreter, None) is None
    assert find_ansible(interpreter, str(venv)) is None
    assert find_ansible(interpreter, f"{venv}:{other.folder}") == other
    assert find_ansible(interpreter, str(other.folder)) == other
    in_venv = install_fake_program(venv, "")
    assert find_ansible(interpreter, str(other.folder)) == in_venv


def test_arguments_are_passed_verbatim_and_settings_are_overridden(tmp_path: Path) -> None:
    text = 'printf "%s|" "$@" "$ANSIBLE_INVENTORY_ANY_UNPARSED_IS_FAILED"; echo said >&2; exit 7'
    output = install_fake_program(tmp_path, text).run_program("ansible-inventory", ("-i", "a b;$(id)"), 5.0)
    assert output == ProcessResult(7, b"-i|a b;$(id)|True|", b"said\n")


def test_program_has_empty_stdin_and_no_terminal(tmp_path: Path) -> None:
    text = "read -r word; echo read $?; (: </dev/tty) 2>/dev/null; echo tty $?"
    output = install_fake_program(tmp_path, text).run_program("ansible-inventory", (), 5.0)
    fields = output.stdout.split()
    assert fields[:2] == [b"read", b"1"]
    assert fields[3] != b"0"


@pytest.mark.slow
def test_at_the_deadline_the_program_and_its_children_are_killed(tmp_path: Path) -> None:
    pid_file = tmp_path / "pid"
    text = f"echo early >&2; sleep 30 & echo $! >'{pid_file}'; wait"
    began = time.monotonic()
    output = install_fake_program(tmp_path, text).run_program("ansible-inventory", (), 1.0)
    assert output == ProcessResult(None, b"", b"early\n")
    assert time.monotonic() - began < 20, "waiting for the children would take 30 s"
    assert _is_gone(int(pid_file.read_text()))


def test_playbook_is_run_by_ansible_runner(tmp_path: Path) -> None:
    text = 'shift; cat "$1/env/extravars" "$1/env/settings"; shift; printf "\\n%s" "$*"'
    ansible = install_fake_program(tmp_path, text, "ansible-runner")
    runner = PlaybookRunner(ansible, Path("/inv"), tmp_path)
    summary = runner.run_playbook("x", {"a": "b c"}, 7, 3.0)
    args = f"--project-dir {Path.cwd()} --inventory /inv -p {tmp_path}/x.yml --forks 7"
    assert summary == f"ansible-runner exited with 0: {args}"


@pytest.mark.slow
def test_hung_runner_receives_sigterm(tmp_path: Path) -> None:
    """Ansible runs in a separate session, so only ansible-runner can stop it."""
    marker = tmp_path / "terminated"
    text = f"trap 'echo yes >{marker}; kill $!; exit 1' TERM; sleep 30 & wait"
    runner = PlaybookRunner(install_fake_program(tmp_path, text, "ansible-runner"), Path("/inv"), tmp_path, 1.0)
    assert runner.run_playbook("x", {}, 1, 0.0) == "ansible-runner exited with 1: timed out after 1 s"
    assert marker.read_text() == "yes\n"


RECAP = "\r\n\r\nPLAY RECAP ***\r\nh : ok=0 failed=1\r\n"


@pytest.mark.parametrize(
    ("output", "reason"),
    [
        (
            'TASK [copy] ***\r\nfatal: [h]: FAILED! => {"changed": false, "msg": "disk full"}',
            'h failed in task "copy": disk full',
        ),
        ('fatal: [h]: UNREACHABLE! => {"msg": "no route"}', "h is unreachable: no route"),
        ("fatal: [h]: FAILED! => \r\n    rc: 1\r\n    msg: disk full", "h failed: disk full"),
        ('failed: [h] (item=a) => {"msg": "no a"}', "h failed: no a"),
        ('fatal: [h]: FAILED! => {"rc": 3}', 'h failed: FAILED! => {"rc": 3}'),
        ('fatal: [h]: FAILED! => {"msg": "real"}\nfatal: [g]: FAILED! => {}\n...ignoring', "h failed: real"),
        ("ERROR! Attempting to decrypt\r\n\r\n   ^ here", "Attempting to decrypt"),
        ("[ERROR]: YAML parsing failed\r\nOrigin: x.yml", "YAML parsing failed"),
        ("ok: [h]", ""),
    ],
)
def test_the_reason_of_a_failure_is_found_before_the_recap(output, reason):
    assert find_failure(output + RECAP) == reason


def test_a_timeout_of_the_runner_names_the_limit_and_the_task(tmp_path):
    ansible = install_fake_program(tmp_path, "echo 'TASK [wait] ***'; exit 254", "ansible-runner")
    summary = PlaybookRunner(ansible, Path("/inv"), tmp_path).run_playbook("x", {}, 1, 30.0)
    assert summary == 'ansible-runner exited with 254: timed out after 30 s in task "wait"'


@pytest.mark.slow
def test_real_ansible_reports_the_failed_task_and_does_not_template_variables(tmp_path):
    (tmp_path / "hosts").write_text("h ansible_connection=local\n")
    (tmp_path / "x.yml").write_text(
        "- hosts: all\n  gather_facts: false\n  tasks:\n"
        "    - {name: refuse, ansible.builtin.fail: {msg: 'got {{ text }}'}}\n"
    )
    playbooks = PlaybookRunner(find_ansible(sys.executable, None), tmp_path / "hosts", tmp_path)
    summary = playbooks.run_playbook("x", {"text": "{{ 6*7 }}"}, 1, 120.0)
    assert summary == 'ansible-runner exited with 2: h failed in task "refuse": got {{ 6*7 }}'


def _is_gone(pid: int) -> bool:
    """Return whether the process ended within a second. A zombie counts as ended."""
    until = time.monotonic() + 1
    while time.monotonic() < until:
        try:
            os.kill(pid, 0)
            if Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] == "Z":
                return True
        except ProcessLookupError, FileNotFoundError:
            return True
        time.sleep(0.01)
    return False
