"""The last resort: cutting the power of a host that no abort could reach.

The inventory names the command (`stressor_fence`), and its harmless form that a drill may try
(`stressor_fence_check`). Neither is read by a shell. A fence command that ends with 0 proves
nothing: it may have cut another machine's power, or none, so a fenced host stays unverified (I5).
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
"""ipmitool gives up after 4 tries of some seconds, and a cloud's client starts an interpreter and
asks for a token first: 20 s are common, and whoever waits longer had better use the console."""
OVERRUN_S = 2.0
"""Longer than that after its deadline a command is not waited for: it may not even have started, on
a disk that hangs."""
LINES_KEPT = 4
LINE_LENGTH = 160
FENCEABLE = frozenset({HostState.UNREACHABLE})
"""Not SURVIVORS, not UNVERIFIED: those hosts answer, if slowly, and can be worked on. Not
KEY_CHANGED: another machine stands there now, and nobody knows whose power would be cut."""
_AWAY = frozenset({HostState.UNREACHABLE, HostState.KEY_CHANGED})


@dataclass(frozen=True, slots=True)
class FenceRehearsal:
    """What the harmless form of a host's fence command did.

    `works` None: there is none to try, so nothing is known; True: it ended with 0 in time, which
    shows that the way to the power is open, and not that the power can be cut. `took_s` is None
    where it was not tried. `said` are its last lines.
    """

    host: str
    works: bool | None
    detail: str
    took_s: float | None = None
    said: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class _Ran:
    """A command's end. `problem` is empty when it ended with 0 in time."""

    problem: str
    took_s: float
    said: tuple[str, ...]


def rehearse(host: Host, deadline_s: float) -> FenceRehearsal:
    """Run `host.fence_check` for at most `deadline_s` seconds. Never runs `host.fence`; raises
    nothing."""
    if not host.fence:
        return FenceRehearsal(host.name, None, "no fence command in the inventory")
    if not host.fence_check or host.fence_check == host.fence:
        return FenceRehearsal(host.name, None, "no harmless form: set stressor_fence_check")
    ran = _run(host.fence_check, deadline_s)
    detail = ran.problem or f"ended with 0 after {ran.took_s:.1f} s"
    return FenceRehearsal(host.name, not ran.problem, detail, ran.took_s, ran.said)


def why_not(host: Host, proof: HostProof) -> str | None:
    """Why `host` must not be fenced, None when it may be. Pure: this alone decides."""
    if proof.state in PROVEN:
        return "it is proven"
    if proof.state not in FENCEABLE:
        return f"it is {proof.state}"
    if Role.BYSTANDER in host.roles:
        return "a bystander carries no load of ours"
    if host.is_dedicated_etcd:
        return "a dedicated etcd host carries no load"
    if host.transport is Transport.LOCAL:
        return "it is this machine"
    return None if host.fence else "no fence command in the inventory"


def fenceable(hosts: Sequence[Host], proofs: Mapping[str, HostProof]) -> tuple[Host, ...]:
    """The hosts that `why_not` lets, each looked at alone."""
    known = (host for host in hosts if host.name in proofs)
    return tuple(host for host in known if why_not(host, proofs[host.name]) is None)


def quorum_at_stake(hosts: Sequence[Host], proofs: Mapping[str, HostProof]) -> frozenset[str]:
    """The members of etcd among `hosts` that must keep their power, because more are away than its
    quorum can lose: (members - 1) / 2 (etcd's FAQ, "What is failure tolerance?"). One that no login
    reaches may still vote. Whether a control-plane host is a member is not always known: they count
    as one group, the hosts that name their etcd as a second, and the known members as a third."""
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
    """A host that gave no answer at all, as when its login hangs, may not vote either (I11)."""
    if proof is None or proof.state in _AWAY:
        return True
    return proof.state is HostState.UNVERIFIED and proof.took_s is None


def ready_line(host: Host) -> str:
    """The fence command of `host` as somebody would type it; empty when it has none."""
    return shlex.join(host.fence)


def fence(host: Host, proof: HostProof, deadline_s: float = FENCE_DEADLINE_S) -> HostProof:
    """Run the fence command of `host`, if `why_not` lets it, and say so in the proof. A proof that
    may not be fenced comes back as it is. Whatever the command answers, the host is not proven."""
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
    """Fence every host that `why_not` lets, all at once; what `fence` says of each, as it comes.
    Who calls has looked at `quorum_at_stake`."""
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
        yield _unfenced(proofs[name], f"not started within {limit_s:.0f} s, and it may run later")


def _run(argv: tuple[str, ...], deadline_s: float) -> _Ran:
    """Run it in a process group of its own, which is killed at the deadline."""
    deadline = Deadline.after(deadline_s)
    try:
        ended = run_child(argv, b"", deadline)
    except (OSError, ValueError) as error:
        return _Ran(f"cannot start {argv[0]}: {error}", deadline.took_s(), ())
    said = _lines(ended.stdout + b"\n" + ended.stderr)
    if ended.returncode is None:
        return _Ran(f"no end within {deadline_s:.0f} s", deadline.took_s(), said)
    problem = f"exit {ended.returncode}" if ended.returncode else ""
    return _Ran(problem, deadline.took_s(), said)


def _lines(output: bytes) -> tuple[str, ...]:
    """The last lines that say something, without what could steer a terminal."""
    texts = (line.strip() for line in output.decode("utf-8", "replace").splitlines())
    clean = ("".join(c if c.isprintable() else "?" for c in text) for text in texts if text)
    return tuple(line[:LINE_LENGTH] for line in clean)[-LINES_KEPT:]
