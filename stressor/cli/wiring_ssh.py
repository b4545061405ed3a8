"""What the verbs of an emergency are made of: SSH and the standard library (I6)."""

import importlib
import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from stressor.engine.abort import ColdKiller
from stressor.engine.dialling import in_thread
from stressor.engine.sweep import Line, Sweep
from stressor.lifeline import RunEntry
from stressor.model import Host, Transport
from stressor.remote.base import Remote
from stressor.remote.connect import connect

if TYPE_CHECKING:
    from stressor.engine.control import Hear

_BACKENDS: Mapping[Transport, str] = {
    Transport.LOCAL: "stressor.remote.local",
    Transport.OPENSSH: "stressor.remote.openssh",
    Transport.PARAMIKO: "stressor.remote.paramiko_backend",
}


def cold_killer() -> ColdKiller:
    """Kills through the real backends."""
    return ColdKiller(_connect)


def cold_sweep(
    now_s: Callable[[], float], budget_s: float, run: str, reason: str, left_s: float | None
) -> Callable[[tuple[Host, ...]], Iterable[Line]]:
    """A cold kill of `run` on the hosts that it is given, within `budget_s` of `now_s`."""
    sweep = Sweep(cold_killer(), now_s, time.sleep, budget_s)
    return lambda hosts: sweep.run(hosts, run, reason, left_s)


def preload_aside(hosts: tuple[Host, ...]) -> None:
    """Import the backends of `hosts` in a thread of its own, while a run is being asked."""
    names = sorted({_BACKENDS[host.transport] for host in hosts})
    in_thread(partial(_import, names), "preload")


def _import(names: Iterable[str]) -> None:
    for name in names:
        importlib.import_module(name)


def asks_of(runs: Iterable[RunEntry], reason: str, limit_s: float) -> "tuple[Callable[[Hear], None], ...]":
    """For each run that says where it listens: a call that asks it to stop and tells what comes."""
    # Here and not above: the verb's first line does not pay for it.
    from stressor.engine import control

    request = control.Request(who(os.environ), whence(os.environ), reason)
    return tuple(
        partial(control.ask, Path(run.control_path), run.run, request, limit_s)
        for run in runs
        if run.control_path is not None
    )


def who(env: Mapping[str, str]) -> str:
    """The name of who types, from the environment alone: a look-up may ask a network."""
    names = (env.get(name) for name in ("SUDO_USER", "LOGNAME", "USER"))
    return next((name for name in names if name), f"uid {os.getuid()}")


def whence(env: Mapping[str, str]) -> str:
    """From where: the SSH client's address where there is one, this machine, the terminal."""
    words = [f"ssh {env['SSH_CONNECTION'].split(' ')[0]}"] if env.get("SSH_CONNECTION") else []
    words.append(os.uname().nodename)
    for descriptor in (0, 1, 2):
        try:
            return " ".join((*words, os.ttyname(descriptor).removeprefix("/dev/")))
        except OSError:
            continue
    return " ".join((*words, "no terminal"))


def start_suspend(run: str) -> subprocess.Popen[bytes]:
    """Start the API's clean-up as a child that outlives this process for 20 s at most."""
    argv = (sys.executable, "-m", "stressor", "cleanup", "--run", run, "--suspend")
    return subprocess.Popen(
        (*argv, "--timeout", "20"),
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        start_new_session=True,
    )


def _connect(host: Host, route: int) -> Remote:
    return connect(host, route=route)
