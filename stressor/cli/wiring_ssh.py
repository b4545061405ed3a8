"""Builds the collaborators of the emergency commands from SSH and the standard library only (I6)."""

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
    return ColdKiller(_connect)


def cold_sweep(
    now_s: Callable[[], float], budget_s: float, run: str, reason: str, left_s: float | None
) -> Callable[[tuple[Host, ...]], Iterable[Line]]:
    """Return a function that kills `run` on the given hosts until `now_s()` reaches `budget_s`."""
    sweep = Sweep(cold_killer(), now_s, time.sleep, budget_s)
    return lambda hosts: sweep.run(hosts, run, reason, left_s)


def preload_aside(hosts: tuple[Host, ...]) -> None:
    """Import the SSH backends of `hosts` in a background thread."""
    names = sorted({_BACKENDS[host.transport] for host in hosts})
    in_thread(partial(_import, names), "preload")


def _import(names: Iterable[str]) -> None:
    for name in names:
        importlib.import_module(name)


def asks_of(runs: Iterable[RunEntry], reason: str, limit_s: float) -> "tuple[Callable[[Hear], None], ...]":
    """Return one abort request function for each run that has a control socket."""
    # Imported late so that the first line of output does not wait for it.
    from stressor.engine import control

    request = control.Request(who(os.environ), whence(os.environ), reason)
    return tuple(
        partial(control.ask, Path(run.control_path), run.run, request, limit_s)
        for run in runs
        if run.control_path is not None
    )


def who(env: Mapping[str, str]) -> str:
    """Return the user name from the environment. A passwd lookup could block on the network."""
    names = (env.get(name) for name in ("SUDO_USER", "LOGNAME", "USER"))
    return next((name for name in names if name), f"uid {os.getuid()}")


def whence(env: Mapping[str, str]) -> str:
    """Describe the session: the SSH client address if any, the host name and the terminal."""
    words = [f"ssh {env['SSH_CONNECTION'].split(' ')[0]}"] if env.get("SSH_CONNECTION") else []
    words.append(os.uname().nodename)
    for descriptor in (0, 1, 2):
        try:
            return " ".join((*words, os.ttyname(descriptor).removeprefix("/dev/")))
        except OSError:
            continue
    return " ".join((*words, "no terminal"))


def start_suspend(run: str) -> subprocess.Popen[bytes]:
    """Start a detached child that suspends the run's Jobs, with a 20 s timeout."""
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
