"""Fencing: powering off a host that is silent during an abort (see `abort.silence`). This is the last resort.

The inventory provides the command (`stressor_fence`) and a read-only variant for drills (`stressor_fence_check`).
Neither runs in a shell. Exit code 0 does not show that the right machine lost power, so a fenced host stays unverified
(I5).
"""

import contextlib
import shlex
import textwrap
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from queue import Empty, SimpleQueue

from stressor.access.ssh.dialer import try_start_thread
from stressor.access.ssh.process import run_child
from stressor.base.common.concurrency import Deadline
from stressor.base.model.hosts import Host, Role, Transport
from stressor.base.model.outcomes import PROVEN, HostProof, HostState
from stressor.engine.controller.quorum import list_etcd_hosts
from stressor.safety.abort.console import WIDTH
from stressor.safety.abort.kill import SshKiller
from stressor.safety.abort.race import AbortRace
from stressor.safety.abort.target import FenceMode

FENCE_DEADLINE_S = 30.0
"""ipmitool retries 4 times, and cloud clients start an interpreter and fetch a token. 20 s is common."""
OVERRUN_S = 2.0
"""Extra wait after the deadline. On a hung disk the command may not even have started."""
MAX_OUTPUT_LINES = 4
MAX_LINE_LENGTH = 160
FENCEABLE = frozenset({HostState.UNREACHABLE})
"""SURVIVORS and UNVERIFIED hosts still answer. With KEY_CHANGED, the command might power off another machine."""
_INTERRUPTED = "the abort was interrupted, and a kill may still be running"
_POSSIBLY_DOWN = frozenset({HostState.UNREACHABLE, HostState.KEY_CHANGED})


@dataclass(frozen=True, slots=True)
class FenceCheckResult:
    """The result of a host's read-only fence check.

    `works` and `took_s` are None if no check is configured. True shows that the power controller is reachable, not that
    it can power off the host. `output` holds the last lines printed.
    """

    host: str
    works: bool | None
    detail: str
    took_s: float | None = None
    output: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class _CommandResult:
    """The result of a command. `problem` is empty if it exited 0 before the deadline."""

    problem: str
    took_s: float
    output: tuple[str, ...]


def check_fence_command(host: Host, deadline_s: float) -> FenceCheckResult:
    """Run `host.fence_check` for at most `deadline_s`. Never runs `host.fence` and never raises."""
    if not host.fence:
        return FenceCheckResult(host.name, None, "no fence command in the inventory")
    if not host.fence_check or host.fence_check == host.fence:
        return FenceCheckResult(host.name, None, "no fence check command: set stressor_fence_check")
    result = _run_command(host.fence_check, deadline_s)
    detail = result.problem or f"exited 0 after {result.took_s:.1f} s"
    return FenceCheckResult(host.name, not result.problem, detail, result.took_s, result.output)


def find_fence_blocker(host: Host, proof: HostProof) -> str | None:
    """Return why the state or settings of `host` rule out fencing, or None."""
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


def list_fenceable_hosts(hosts: Sequence[Host], proofs: Mapping[str, HostProof]) -> tuple[Host, ...]:
    """Return the hosts whose state and settings allow fencing."""
    with_proof = (host for host in hosts if host.name in proofs)
    return tuple(host for host in with_proof if find_fence_blocker(host, proofs[host.name]) is None)


def find_quorum_critical_hosts(hosts: Sequence[Host], proofs: Mapping[str, HostProof]) -> frozenset[str]:
    """Return the etcd hosts that must stay powered because more than (members - 1) / 2 of them may be down.

    See "What is failure tolerance?" in the etcd FAQ. A member that SSH cannot reach may still vote. Membership is not
    always known, so three groups are checked: control-plane hosts, hosts with etcd settings, and known members.
    """
    groups = (
        [host for host in hosts if Role.CONTROL_PLANE in host.roles],
        [host for host in hosts if host.etcd_data_dir or host.etcd_metrics_url],
        list(list_etcd_hosts(hosts)),
    )
    critical: set[str] = set()
    for group in groups:
        down = [h for h in group if _is_possibly_down(proofs.get(h.name))]
        if len(down) > (len(group) - 1) // 2:
            critical |= {host.name for host in down}
    return frozenset(critical)


def _is_possibly_down(proof: HostProof | None) -> bool:
    """A host that never answered, for example because the login hangs, may not be voting either (I11)."""
    if proof is None or proof.state in _POSSIBLY_DOWN:
        return True
    return proof.state is HostState.UNVERIFIED and proof.took_s is None


def fence_host(host: Host, proof: HostProof, deadline_s: float = FENCE_DEADLINE_S) -> HostProof:
    """Fence `host` if allowed and record the result in its proof. Fencing never makes a host proven."""
    if find_fence_blocker(host, proof) is not None:
        return proof
    result = _run_command(host.fence, deadline_s)
    last_line = f": {result.output[-1]}" if result.output else ""
    if result.problem:
        return _mark_fence_failed(proof, f"{result.problem}{last_line}")
    detail = f"fenced, not proven (exit 0, {result.took_s:.1f} s){last_line}"
    return replace(proof, state=HostState.UNVERIFIED, detail=detail)


def _mark_fence_failed(proof: HostProof, reason: str) -> HostProof:
    return replace(proof, detail=f"fence failed, {reason}; {proof.detail}")


def fence_hosts(
    hosts: Sequence[Host], proofs: Mapping[str, HostProof], deadline_s: float = FENCE_DEADLINE_S
) -> Iterator[HostProof]:
    """Fence all eligible hosts concurrently and yield the updated proofs. The caller checks silence and quorum."""
    eligible = list_fenceable_hosts(hosts, proofs)
    results: SimpleQueue[HostProof] = SimpleQueue()

    def fence_and_report(host: Host) -> None:
        results.put(fence_host(host, proofs[host.name], deadline_s))

    for host in eligible:
        try_start_thread(partial(fence_and_report, host), f"fence-{host.name}")
    limit_s = deadline_s + OVERRUN_S
    deadline, pending = Deadline.after(limit_s), {host.name for host in eligible}
    while pending and not deadline.is_expired():
        with contextlib.suppress(Empty):
            proof = results.get(timeout=deadline.remaining_s())
            pending.discard(proof.host)
            yield proof
    for name in sorted(pending):
        yield _mark_fence_failed(proofs[name], f"not started within {limit_s:.0f} s; it may still run")


def _run_command(argv: tuple[str, ...], deadline_s: float) -> _CommandResult:
    """Run `argv` in a new process group, which is killed at the deadline."""
    deadline = Deadline.after(deadline_s)
    try:
        process = run_child(argv, b"", deadline)
    except (OSError, ValueError) as error:
        return _CommandResult(f"cannot start {argv[0]}: {error}", deadline.elapsed_s(), ())
    output = _tail_output(process.stdout + b"\n" + process.stderr)
    if process.returncode is None:
        return _CommandResult(f"timed out after {deadline_s:.0f} s", deadline.elapsed_s(), output)
    problem = f"exit {process.returncode}" if process.returncode else ""
    return _CommandResult(problem, deadline.elapsed_s(), output)


def _tail_output(output: bytes) -> tuple[str, ...]:
    """Return the last non-empty lines, with control characters replaced."""
    texts = (line.strip() for line in output.decode("utf-8", "replace").splitlines())
    clean = ("".join(c if c.isprintable() else "?" for c in text) for text in texts if text)
    return tuple(line[:MAX_LINE_LENGTH] for line in clean)[-MAX_OUTPUT_LINES:]


PrintLine = Callable[[str], None]


def collect_fence_blockers(
    hosts: Sequence[Host],
    proofs: Mapping[str, HostProof],
    race: AbortRace,
    killer: SshKiller,
    print_line: PrintLine,
    excluded: Mapping[str, str],
) -> dict[str, str]:
    """Return why each host must not be fenced, apart from quorum. The others are confirmed silent.

    `excluded` holds the caller's reasons, by host name.
    """
    blockers, candidates = {}, []
    for host in hosts:
        blocker = find_fence_blocker(host, proofs[host.name]) or excluded.get(host.name)
        blocker = blocker or _find_race_blocker(host.name, race)
        if blocker is None:
            candidates.append(host)
        else:
            blockers[host.name] = blocker
    if not candidates:
        return blockers
    from stressor.safety.abort import silence  # Not at the top: loading its SSH backend would delay every kill.

    announce = partial(print_line, f"probe  unreachable hosts, {silence.CHECK_LIMIT_S:.0f} s at most")
    check = silence.SilenceCheck(killer.history, killer.dialer, lambda: race.interrupted, announce)
    blockers |= check.find_blockers(candidates)
    if race.interrupted:
        blockers |= {host.name: _INTERRUPTED for host in candidates}
    return blockers


def _find_race_blocker(host: str, race: AbortRace) -> str | None:
    if race.interrupted:
        return _INTERRUPTED
    if host in race.acknowledged:
        return "its guard acknowledged the kill; repeat the abort"
    if not race.has_finished_attempt(host):
        return f"no attempt finished within the budget of {race.budget_s:g} s; raise --budget"
    return None


def apply_fencing(
    mode: FenceMode,
    hosts: Sequence[Host],
    proofs: Mapping[str, HostProof],
    print_line: PrintLine,
    blockers: Mapping[str, str],
) -> dict[str, HostProof]:
    """Fence the hosts without a blocker, if `mode` allows it. Return the updated proofs."""
    updated = dict(proofs)
    if mode is FenceMode.NO:
        return updated
    eligible, quorum_hosts = _select_hosts(mode, hosts, proofs, blockers)
    if eligible or quorum_hosts:
        print_line("-" * (WIDTH - 2))
    if eligible:
        print_line(f"FENCE    {len(eligible)} hosts, {FENCE_DEADLINE_S:.0f} s at most")
    _print_quorum_warning(quorum_hosts, print_line)
    for proof in fence_hosts(eligible, proofs):
        updated[proof.host] = proof
        print_line(f"       {proof.host[:24]}: {proof.detail}")
    return updated


def print_fence_commands(
    mode: FenceMode,
    hosts: Sequence[Host],
    proofs: Mapping[str, HostProof],
    print_line: PrintLine,
    blockers: Mapping[str, str],
) -> None:
    """Print why hosts were not fenced. Without --fence, also print the commands that it would have run."""
    names_by_blocker: dict[str, list[str]] = {}
    for host in hosts:
        is_fencing_expected = bool(host.fence) or mode is not FenceMode.NO
        if is_fencing_expected and host.name in blockers and proofs[host.name].state not in PROVEN:
            names_by_blocker.setdefault(blockers[host.name], []).append(host.name)
    for blocker, names in names_by_blocker.items():
        text = f"FENCE    not fenced: {', '.join(names)}: {blocker}"
        for line in textwrap.wrap(
            text, WIDTH, subsequent_indent=" " * 9, break_long_words=False, break_on_hyphens=False
        ):
            print_line(line)
    if mode is not FenceMode.NO:
        return
    eligible, quorum_hosts = _select_hosts(mode, hosts, proofs, blockers)
    if eligible:
        print_line("FENCE    last resort, not run: these commands cut the power")
    for host in eligible:
        print_line(shlex.join(host.fence))
    _print_quorum_warning(quorum_hosts, print_line)


def _select_hosts(
    mode: FenceMode, hosts: Sequence[Host], proofs: Mapping[str, HostProof], blockers: Mapping[str, str]
) -> tuple[list[Host], frozenset[str]]:
    """Return the hosts to fence, and the names of those that only etcd's quorum protects."""
    silent = [host for host in list_fenceable_hosts(hosts, proofs) if host.name not in blockers]
    if mode is FenceMode.WITH_QUORUM:
        return silent, frozenset()
    quorum_hosts = find_quorum_critical_hosts(hosts, proofs) & {host.name for host in silent}
    return [host for host in silent if host.name not in quorum_hosts], quorum_hosts


def _print_quorum_warning(quorum_hosts: frozenset[str], print_line: PrintLine) -> None:
    if quorum_hosts:
        print_line(f"FENCE    {len(quorum_hosts)} etcd hosts skipped: quorum would be lost")
        print_line("         override: stressor abort --fence --fence-quorum")
