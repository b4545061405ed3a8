"""Run ansible-core programs and playbooks as child processes: no shell, no prompts, always a deadline.

Callers parse the output. ansible-runner is also a child process, because the emergency commands must import neither it
nor Ansible (I6).
"""

import contextlib
import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

from stressor.access.ssh.command import ProcessResult
from stressor.base import shipped
from stressor.base.common import userfile
from stressor.base.common.supervisor import build_supervised_argv
from stressor.base.errors import ConfigError

INVENTORY_PROGRAM = "ansible-inventory"
TEMPLATE_PROGRAM = "ansible"
RUNNER_PROGRAM = "ansible-runner"
PLAYBOOK_DIR = shipped.get_data_dir("playbooks")
MAX_MEMORY_BYTES = 2 * 2**30
"""For reading an inventory: scripts, vault files and templates cannot be measured beforehand."""
_REAP_TIMEOUT_S = 2.0
CANCEL_TIMEOUT_S = 5.0
"""Time for ansible-runner to stop Ansible after the deadline."""

ANSIBLE_ENV: Mapping[str, str] = {
    # Otherwise an inventory that cannot be parsed gives only a warning and no hosts.
    "ANSIBLE_INVENTORY_ANY_UNPARSED_IS_FAILED": "True",
    "ANSIBLE_INVENTORY_UNPARSED_FAILED": "True",
    # The output format must not depend on the operator's settings.
    "ANSIBLE_INVENTORY_EXPORT": "False",
    "ANSIBLE_LOAD_CALLBACK_PLUGINS": "False",
    "ANSIBLE_VERBOSITY": "0",
    "ANSIBLE_NOCOLOR": "True",
    "ANSIBLE_FORCE_COLOR": "False",
    "ANSIBLE_DEPRECATION_WARNINGS": "False",
    "ANSIBLE_SYSTEM_WARNINGS": "False",
    # Decrypted values are for this process only.
    "ANSIBLE_LOG_PATH": "/dev/null",
}
"""Overrides of the operator's Ansible configuration. Everything else applies, notably vault password files."""
_HOST_KEY_CHECKING = {"ansible_host_key_checking": True, "ansible_ssh_host_key_checking": True}
"""Passed as extra variables, which outrank the inventory, ansible.cfg and the environment. ansible-runner disables host
key checking in the environment by default."""
_NO_SSH_PROMPT = {"SSH_ASKPASS": "false", "SSH_ASKPASS_REQUIRE": "force"}
"""ansible-runner gives ssh a terminal, where it would prompt about an unknown host key until the deadline. This answers
"no" immediately (ssh(1), OpenSSH 8.4 and later)."""
_RUNNER_TIMEOUT = 254
"""The exit code of ansible-runner when it has cancelled Ansible."""
_TASK = re.compile(r"^TASK \[(.*)\]", re.MULTILINE)
_TASK_FAILURE = re.compile(
    r"^(?:fatal|failed): \[(?P<host>[^\n]*?)\](?P<result>.*(?:\n[ }].*)*)"
    r"(?P<ignored>\n\.\.\.ignoring)?",
    re.MULTILINE,
)
_MESSAGE = re.compile(r'"msg": "(?P<json>(?:[^"\\]|\\.)+)"|^ +msg: (?:[|>][-+]?\s+)?(?P<yaml>.+)', re.MULTILINE)
_ERROR = re.compile(r"^(?:ERROR!|\[ERROR\]:) (.+)", re.MULTILINE)
_MAX_REASON_CHARS = 400


@dataclass(frozen=True, slots=True)
class AnsibleInstallation:
    """An ansible-core that is installed in `folder`."""

    folder: Path

    def run_program(self, program: str, arguments: tuple[str, ...], deadline_s: float) -> ProcessResult:
        """Run `program` for at most `deadline_s`. Raises OSError if it cannot be started.

        It runs in the current directory, where Ansible looks for its configuration, and in a new session with an empty
        stdin, so it cannot prompt for a password.
        """
        child = subprocess.Popen(
            build_supervised_argv((str(self.folder / program), *arguments), max_memory_bytes=MAX_MEMORY_BYTES),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            start_new_session=True,
            env={**os.environ, **ANSIBLE_ENV},
        )
        with child:
            try:
                stdout, stderr = child.communicate(timeout=deadline_s)
            except subprocess.TimeoutExpired:
                return ProcessResult(None, b"", _kill_process_group(child))
            except BaseException:
                _kill_process_group(child)
                raise
        return ProcessResult(child.returncode, stdout, stderr)


@dataclass(frozen=True, slots=True)
class PlaybookRunner:
    """Runs the playbooks in `folder` with ansible-runner, which gets `cancel_s` to stop Ansible.

    `write_extra_inventory` may write a second inventory source into a temporary directory.
    """

    ansible: AnsibleInstallation
    inventory: Path
    folder: Path = PLAYBOOK_DIR
    cancel_s: float = CANCEL_TIMEOUT_S
    write_extra_inventory: Callable[[Path], Path | None] | None = None

    def run_playbook(self, name: str, variables: Mapping[str, str], hosts: int, deadline_s: float) -> str:
        """Run the playbook `name` on `hosts` hosts in parallel, and return a one-line summary.

        It runs in the current directory, where Ansible looks for its configuration. Raises OSError if ansible-runner
        cannot be started.
        """
        with TemporaryDirectory(prefix="stressor-runner-") as private_dir:
            env = Path(private_dir, "env")
            env.mkdir()
            # Ansible evaluates extra variables as templates unless they are marked unsafe.
            literals = {key: {"__ansible_unsafe": value} for key, value in variables.items()}
            (env / "extravars").write_text(json.dumps({**literals, **_HOST_KEY_CHECKING}))
            timeout_s = max(1, round(deadline_s))
            (env / "settings").write_text(json.dumps({"job_timeout": timeout_s}))
            started_s = time.monotonic()
            inventory = self.inventory.absolute()
            extra_inventory = self.write_extra_inventory and self.write_extra_inventory(Path(private_dir))
            if extra_inventory is not None:
                # ansible-runner takes one inventory, and passes it after the arguments in this file.
                (env / "cmdline").write_text(shlex.join(("-i", str(inventory))))
            project_args = ("--project-dir", str(Path.cwd()), "--inventory", str(extra_inventory or inventory))
            playbook_args = ("-p", str(self.folder / f"{name}.yml"), "--forks", str(max(5, hosts)))
            returncode, stdout = self._invoke_runner(("run", private_dir, *project_args, *playbook_args), deadline_s)
        output = stdout.decode("utf-8", "replace")
        is_overdue = time.monotonic() - started_s >= deadline_s + self.cancel_s
        if returncode == _RUNNER_TIMEOUT or (returncode != 0 and is_overdue):
            reason = describe_timeout(output, timeout_s)
        else:
            reason = (find_failure(output) if returncode != 0 else "") or _get_last_line(output)
        return f"ansible-runner exited with {returncode}: {reason}"

    def _invoke_runner(self, arguments: tuple[str, ...], deadline_s: float) -> tuple[int | None, bytes]:
        """ansible-runner stops Ansible itself on timeout or SIGTERM."""
        path = os.pathsep.join((str(self.ansible.folder), os.environ.get("PATH", os.defpath)))
        child = subprocess.Popen(
            build_supervised_argv((str(self.ansible.folder / RUNNER_PROGRAM), *arguments)),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            start_new_session=True,
            env={**os.environ, **_NO_SSH_PROMPT, "PATH": path, "ANSIBLE_NOCOLOR": "True"},
        )
        with child:
            try:
                stdout, _ = child.communicate(timeout=deadline_s + self.cancel_s)
            except BaseException as error:
                stdout = _terminate_child(child, self.cancel_s)
                if not isinstance(error, subprocess.TimeoutExpired):
                    raise
        return child.returncode, stdout


def find_failure(output: str) -> str:
    """Return the host, task and message of the last failure that Ansible did not ignore, else its
    last error of another kind, such as a syntax error. Empty if the output has neither."""
    output = output.replace("\r", "")
    failures = [match for match in _TASK_FAILURE.finditer(output) if not match["ignored"]]
    if not failures:
        return "".join(_ERROR.findall(output)[-1:])[:_MAX_REASON_CHARS]
    failure = failures[-1]
    message = _MESSAGE.search(failure["result"])
    text = (message["json"] or message["yaml"]) if message else failure["result"].lstrip(": ")
    state = "is unreachable" if failure["result"].startswith(": UNREACHABLE!") else "failed"
    task = _describe_last_task(output[: failure.start()])
    return f"{failure['host']} {state}{task}: {' '.join(text.split())[:_MAX_REASON_CHARS]}"


def describe_timeout(output: str, timeout_s: int) -> str:
    """Say where a playbook was when its time ran out, and what had failed before."""
    failure = find_failure(output)
    earlier = f"; before that: {failure}" if failure else ""
    return f"timed out after {timeout_s} s{_describe_last_task(output)}{earlier}"


def _describe_last_task(output: str) -> str:
    tasks = _TASK.findall(output)
    return f' in task "{tasks[-1]}"' if tasks else ""


def _get_last_line(output: str) -> str:
    lines = output.strip().splitlines()
    return lines[-1].strip() if lines else "no output"


def find_ansible(interpreter: str, search_path: str | None) -> AnsibleInstallation | None:
    """Find ansible-core next to the Python `interpreter`, else on `search_path`. None if it is not installed."""
    for directories in (str(Path(interpreter).parent), search_path):
        program = shutil.which(INVENTORY_PROGRAM, path=directories) if directories else None
        if program is not None:
            return AnsibleInstallation(Path(program).absolute().parent)
    return None


def _terminate_child(child: subprocess.Popen[bytes], within_s: float) -> bytes:
    """Send SIGTERM, give the child time to stop its children, and return its stdout."""
    child.terminate()
    try:
        return child.communicate(timeout=within_s + _REAP_TIMEOUT_S)[0]
    except subprocess.TimeoutExpired:
        _kill_process_group(child)
        return b""


def _kill_process_group(child: subprocess.Popen[bytes]) -> bytes:
    """Kill the child's process group and return its stderr so far."""
    with contextlib.suppress(ProcessLookupError):
        os.killpg(child.pid, signal.SIGKILL)
    try:
        return child.communicate(timeout=_REAP_TIMEOUT_S)[1]
    except subprocess.TimeoutExpired:
        return b""


def read_playbook_results[T](path: str, parse: Callable[[str], T]) -> T:
    """Read a playbook's results from `path` (`-` for stdin) and parse them. Raises ConfigError."""
    try:
        if path == "-":
            content = userfile.read_stream(sys.stdin.buffer, userfile.MAX_DATA_BYTES)
        else:
            content = userfile.read_bytes(path, userfile.MAX_DATA_BYTES)
        return parse(userfile.decode_text(content))
    except OSError as error:
        raise ConfigError((f"{path}: cannot read the playbook results: {error.strerror}",)) from error
    except (ValueError, KeyError, RecursionError) as error:
        raise ConfigError((f"{path}: not valid playbook results: {error}",)) from error
