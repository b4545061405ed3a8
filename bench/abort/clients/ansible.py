"""Ansible ad hoc commands, with the raw and command modules."""

from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

from bench.abort.clients.base import KillFunction, KillTask, run_commands
from bench.abort.peers import get_peers_bin

_CONFIG = """\
[defaults]
inventory = {folder}/inventory
host_key_checking = True
gathering = explicit
interpreter_python = /usr/bin/python3
local_tmp = {folder}/ansible
remote_tmp = /tmp/.ansible-bench
timeout = 60
[ssh_connection]
pipelining = True
ssh_args = -F {folder}/ssh_config -o ControlMaster=no -o ControlPath=none
"""


def parse_changed_host(line: str) -> str | None:
    """The host of `h001 | CHANGED | rc=0 | …`."""
    name, mark, rest = line.partition(" | ")
    return name if mark and rest.startswith("CHANGED") else None


@contextmanager
def prepare_client(task: KillTask, module: str) -> Iterator[KillFunction]:
    """Cold, with one fork per host, pipelining, no facts and an explicit interpreter."""
    bed = task.bed
    (bed.folder / "ansible.cfg").write_text(_CONFIG.format(folder=bed.folder))
    (bed.folder / "inventory").write_text("".join(f"{host.name}\n" for host in bed.hosts))
    env = {
        "ANSIBLE_CONFIG": str(bed.folder / "ansible.cfg"),
        "ANSIBLE_HOME": str(bed.folder / "ansible"),
        "LC_ALL": "C.UTF-8",
    }
    argv = (
        *(str(get_peers_bin() / "ansible"), "all", "-o", "-f", str(len(bed.hosts))),
        *("-m", module, "-a", f"/bin/sh {bed.kill_path}"),
    )
    yield partial(run_commands, [argv], env=env, parse_host=parse_changed_host)
