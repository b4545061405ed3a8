"""Hosts for playbook tests: recovery fixtures, each behind a separate sshd, and their inventory."""

import json
import os
import shlex
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from tests.support.paths import ROOT
from tests.support.recovery_host import CURL, SimulatedHost
from tests.support.sshd import Sshd

BIN = Path(sys.executable).parent
FORCED_COMMAND_SCRIPT = """\
own=$(printf %s "$SSH_ORIGINAL_COMMAND" | sed "s#/run/stressor/#$SITE/run/stressor/#g")
[ ! -e "$SITE/cut" ] || exit 255
case $own in *" ${CUT:-nothing} "*) : >"$SITE/cut" ;; esac
exec sh -c "$own"
"""
"""Gives each host on this machine a separate /run/stressor. After the step $CUT, the host is unreachable (ssh exits
with 255)."""


def install_forced_command(site: SimulatedHost) -> str:
    """Return an sshd ForceCommand option that runs each command in the fixture's environment."""
    site.install_program("curl", CURL)
    lines = [f"export {name}={shlex.quote(value)}" for name, value in site.env.items()]
    wrapper = site.folder / "bin/door"
    wrapper.write_text("\n".join(["#!/bin/sh", *lines, FORCED_COMMAND_SCRIPT]))
    wrapper.chmod(0o755)
    return f"ForceCommand {wrapper}"


def build_host_vars(folder: Path, sshd: Sshd) -> dict[str, object]:
    """Return the host's Ansible variables. No master connection is left behind."""
    known_hosts = folder / f"known-{sshd.port}"
    known_hosts.write_text(f"[127.0.0.1]:{sshd.port} {sshd.host_key}\n")
    return {
        "ansible_host": "127.0.0.1",
        "ansible_port": sshd.port,
        "ansible_user": "root",
        "ansible_ssh_private_key_file": sshd.key_path,
        "ansible_ssh_args": f"-o ControlMaster=no -o UserKnownHostsFile={known_hosts}",
    }


def write_inventory(folder: Path, hosts: Mapping[str, Mapping[str, object]]) -> Path:
    """Write a control-plane inventory as JSON, which is valid YAML."""
    path = folder / "inventory.yaml"
    groups = {"all": {"vars": {"stressor_cluster": "prod"}}, "control_plane": {"hosts": hosts}}
    path.write_text(json.dumps(groups))
    return path


def run_playbook(playbook: str, path: Path, *args: str, **env: str) -> subprocess.CompletedProcess[str]:
    """Run ansible-playbook and wait for it."""
    base_env = {"PATH": f"{BIN}:{os.environ['PATH']}", "PYTHONPATH": str(ROOT), "ANSIBLE_NOCOLOR": "1"}
    argv: Sequence[str] = (str(BIN / "ansible-playbook"), "-i", str(path), *args)
    return subprocess.run(
        (*argv, str(ROOT / "playbooks" / f"{playbook}.yml")),
        env={**os.environ, **base_env, **env},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=110,
        check=False,
    )
