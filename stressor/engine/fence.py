"""Fencing: powering off a host that an abort cannot reach. This is the last resort.

The inventory provides the command (`stressor_fence`) and a read-only variant for drills (`stressor_fence_check`).
Neither runs in a shell. Exit code 0 does not show that the right machine lost power, so a fenced host stays unverified
(I5).
"""

import contextlib
import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from queue import Empty, SimpleQueue

from stressor.core.quorum import etcd_hosts
from stressor.engine.dialling import in_thread
from stressor.model import PROVEN, Host, HostProof, HostState, Role, Transport
from stressor.remote.child import run_child
from stressor.remote.deadline import Deadline

FENCE_DEADLINE_S = 30.0
"""ipmitool retries 4 times, and cloud clients start an interpreter and fetch a token. 20 s is common."""
OVERRUN_S = 2.0
"""Extra wait after the deadline. On a hung disk the command may not even have started."""
LINES_KEPT = 4
LINE_LENGTH = 160
FENCEABLE = frozenset({HostState.UNREACHABLE})
"""SURVIVORS and UNVERIFIED hosts still answer. With KEY_CHANGED, the command might power off another machine."""
_AWAY = frozenset({HostState.UNREACHABLE, HostState.KEY_CHANGED})


@dataclass(frozen=True, slots=True)
class FenceRehearsal:
    """The result of a host's read-only fence check.

    `works` and `took_s` are None if no check is configured. True shows that the power controller is reachable, not that
    it can power off the host. `output` holds the last lines printed.
    """

    host: str
    works: bool | None
    detail: str
    took_s: float | None = None
    said: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class _Ran:
    """The result of a command. `problem` is empty if it exited 0 before the deadline."""

    problem: str
    took_s: float
    said: tuple[str, ...]


def rehearse(host: Host, deadline_s: float) -> FenceRehearsal:
    """Run `host.fence_check` for at most `deadline_s`. Never runs `host.fence` and never raises."""
    if not host.fence:
        return FenceRehearsal(host.name, None, "no fence command in the inventory")
    if not host.fence_check or host.fence_check == host.fence:
        return FenceRehearsal(host.name, None, "no fence check command: set stressor_fence_check")
    ran = _run(host.fence_check, deadline_s)
    detail = ran.problem or f"exited 0 after {ran.took_s:.1f} s"
    return FenceRehearsal(host.name, not ran.problem, detail, ran.took_s, ran.said)


def why_not(host: Host, proof: HostProof) -> str | None:
    """Return why `host` must not be fenced, or None if it may be."""
    if proof.state in PROVEN:
        return "it is proven clean"
    if proof.state not in FENCEABLE:
        return f"it is {proof.state}"
    if Role.BYSTANDER in host.roles:
        return "a bystander runs no stressor load"
    if host.is_dedicated_etcd:
        return "a dedicated etcd host runs no stressor load"
    if host.transport is Transport.LOCAL:
        return "it is this machine"
    return None if host.fence else "no fence command in the inventory"


def fenceable(hosts: Sequence[Host], proofs: Mapping[str, HostProof]) -> tuple[Host, ...]:
    """Return the hosts that may be fenced, ignoring etcd quorum."""
    known = (host for host in hosts if host.name in proofs)
    return tuple(host for host in known if why_not(host, proofs[host.name]) is None)


def quorum_at_stake(hosts: Sequence[Host], proofs: Mapping[str, HostProof]) -> frozenset[str]:
    """Return the etcd hosts that must stay powered because more than (members - 1) / 2 of them may be down.

    See "What is failure tolerance?" in the etcd FAQ. A member that SSH cannot reach may still vote. Membership is not
    always known, so three groups are checked: control-plane hosts, hosts with etcd settings, and known members.
    """
    groups = (
        [host for host in hosts if Role.CONTROL_PLANE in host.roles],
        [host for host in hosts if host.etcd_data_dir or host.etcd_metrics_url],
        list(etcd_hosts(hosts)),
    )
    at_stake: set[str] = set()
    for group in groups:
        away = [h for h in group if _may_be_down(proofs.get(h.name))]
        if len(away) > (len(group) - 1) // 2:
            at_stake |= {host.name for host in away}
    return frozenset(at_stake)


def _may_be_down(proof: HostProof | None) -> bool:
    """A host that never answered, for example because the login hangs, may not be voting either (I11)."""
    if proof is None or proof.state in _AWAY:
        return True
    return proof.state is HostState.UNVERIFIED and proof.took_s is None


def ready_line(host: Host) -> str:
    """Return the fence command as a shell line, or an empty string if there is none."""
    return shlex.join(host.fence)


def fence(host: Host, proof: HostProof, deadline_s: float = FENCE_DEADLINE_S) -> HostProof:
    """Fence `host` if allowed and record the result in its proof. Fencing never makes a host proven."""
    if why_not(host, proof) is not None:
        return proof
    ran = _run(host.fence, deadline_s)
    said = f": {ran.said[-1]}" if ran.said else ""
    if ran.problem:
        return _unfenced(proof, f"{ran.problem}{said}")
    detail = f"fenced, not proven (exit 0, {ran.took_s:.1f} s){said}"
    return replace(proof, state=HostState.UNVERIFIED, detail=detail)


def _unfenced(proof: HostProof, why: str) -> HostProof:
    return replace(proof, detail=f"fence failed, {why}; {proof.detail}")


def fence_all(
    hosts: Sequence[Host], proofs: Mapping[str, HostProof], deadline_s: float = FENCE_DEADLINE_S
) -> Iterator[HostProof]:
    """Fence all eligible hosts concurrently and yield the updated proofs. The caller must check quorum first."""
    chosen = fenceable(hosts, proofs)
    answers: SimpleQueue[HostProof] = SimpleQueue()

    def one(host: Host) -> None:
        answers.put(fence(host, proofs[host.name], deadline_s))

    for host in chosen:
        in_thread(partial(one, host), f"fence-{host.name}")
    limit_s = deadline_s + OVERRUN_S
    deadline, silent = Deadline.after(limit_s), {host.name for host in chosen}
    while silent and not deadline.passed():
        with contextlib.suppress(Empty):
            proof = answers.get(timeout=deadline.remaining_s())
            silent.discard(proof.host)
            yield proof
    for name in sorted(silent):
        yield _unfenced(proofs[name], f"not started within {limit_s:.0f} s; it may still run")


def _run(argv: tuple[str, ...], deadline_s: float) -> _Ran:
    """Run `argv` in a new process group, which is killed at the deadline."""
    deadline = Deadline.after(deadline_s)
    try:
        ended = run_child(argv, b"", deadline)
    except (OSError, ValueError) as error:
        return _Ran(f"cannot start {argv[0]}: {error}", deadline.took_s(), ())
    said = _lines(ended.stdout + b"\n" + ended.stderr)
    if ended.returncode is None:
        return _Ran(f"timed out after {deadline_s:.0f} s", deadline.took_s(), said)
    problem = f"exit {ended.returncode}" if ended.returncode else ""
    return _Ran(problem, deadline.took_s(), said)


def _lines(output: bytes) -> tuple[str, ...]:
    """Return the last non-empty lines, with control characters replaced."""
    texts = (line.strip() for line in output.decode("utf-8", "replace").splitlines())
    clean = ("".join(c if c.isprintable() else "?" for c in text) for text in texts if text)
    return tuple(line[:LINE_LENGTH] for line in clean)[-LINES_KEPT:]
