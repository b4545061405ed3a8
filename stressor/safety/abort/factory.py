"""Builds the collaborators of the emergency commands from SSH and the standard library only (I6)."""

import importlib
import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path

from stressor.access.ssh.connect import connect
from stressor.access.ssh.dialer import try_start_thread
from stressor.access.state.lifeline import RunEntry
from stressor.base.model.hosts import Host, Transport
from stressor.safety.abort import control_client
from stressor.safety.abort.first_logins import FirstLogins
from stressor.safety.abort.kill import ClusterKiller, SshKiller
from stressor.safety.abort.staging import ProofQueue

_BACKENDS: Mapping[Transport, str] = {
    Transport.LOCAL: "stressor.access.ssh.local",
    Transport.OPENSSH: "stressor.access.ssh.openssh",
    Transport.PARAMIKO: "stressor.access.ssh.paramiko_backend",
}


def create_ssh_killer() -> SshKiller:
    return SshKiller(lambda host, route: connect(host, route=route))


def create_cluster_killer(
    hosts: tuple[Host, ...], now_s: Callable[[], float], budget_s: float, on_kills_sent: Callable[[int], None]
) -> tuple[ClusterKiller, ProofQueue]:
    """Return a killer that retries until `now_s()` reaches `budget_s`, and the queue that holds back its proofs."""
    killer = create_ssh_killer()
    handshakes = killer.dialer.handshakes
    names = [host.name for host in hosts]
    proofs = ProofQueue(names, lambda: handshakes.mean_login_s, on_kills_sent, FirstLogins(hosts))
    return ClusterKiller(replace(killer, proof_queue=proofs), now_s, time.sleep, budget_s), proofs


def preload_backends(hosts: tuple[Host, ...]) -> None:
    """Import the SSH backends of `hosts` in a background thread."""
    # paramiko imports invoke if it can, for an ssh_config feature that is not used. That is half of its import time.
    sys.modules.setdefault("invoke", None)  # type: ignore[arg-type]  # None makes the import fail
    names = sorted({_BACKENDS[host.transport] for host in hosts})
    try_start_thread(lambda: [importlib.import_module(name) for name in names], "preload")


def build_abort_requests(
    runs: Iterable[RunEntry], reason: str, limit_s: float
) -> tuple[Callable[[control_client.ControlCallback], None], ...]:
    """Return one abort request function for each run that has a control socket."""
    request = control_client.AbortRequest(get_user_name(os.environ), describe_origin(os.environ), reason)
    return tuple(
        partial(control_client.request_abort, Path(run.control_path), run.run, request, limit_s)
        for run in runs
        if run.control_path is not None
    )


def get_user_name(env: Mapping[str, str]) -> str:
    """Return the user name from the environment. A passwd lookup could block on the network."""
    names = (env.get(name) for name in ("SUDO_USER", "LOGNAME", "USER"))
    return next((name for name in names if name), f"uid {os.getuid()}")


def describe_origin(env: Mapping[str, str]) -> str:
    """Describe the session: the SSH client address if any, the host name and the terminal."""
    parts = [f"ssh {env['SSH_CONNECTION'].split(' ')[0]}"] if env.get("SSH_CONNECTION") else []
    parts.append(os.uname().nodename)
    for descriptor in (0, 1, 2):
        try:
            return " ".join((*parts, os.ttyname(descriptor).removeprefix("/dev/")))
        except OSError:
            continue
    return " ".join((*parts, "no terminal"))


def start_job_suspension(run: str) -> subprocess.Popen[bytes]:
    """Start a detached child that suspends the run's Jobs, with a 20 s timeout."""
    argv = (sys.executable, "-m", "stressor", "cleanup", "--run", run, "--suspend")
    return subprocess.Popen(
        (*argv, "--timeout", "20"),
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        start_new_session=True,
    )
