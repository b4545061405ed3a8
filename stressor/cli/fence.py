import shlex
from collections.abc import Callable, Mapping, Sequence

from stressor.cli.abort_task import Fencing
from stressor.engine.fence import FENCE_DEADLINE_S, fence_all, fenceable, quorum_at_stake
from stressor.model import Host, HostProof

WIDTH = 64
Say = Callable[[str], None]


def last_resort(
    asked: Fencing,
    hosts: Sequence[Host],
    proofs: Mapping[str, HostProof],
    say: Say,
    spared: frozenset[str] = frozenset(),
) -> dict[str, HostProof]:
    """Fence the eligible hosts, except `excluded`, if `mode` allows it. Return the updated proofs."""
    known = dict(proofs)
    if asked is Fencing.NO:
        return known
    kept = _kept(hosts, proofs) if asked is Fencing.YES else frozenset[str]()
    chosen = [host for host in fenceable(hosts, proofs) if host.name not in kept | spared]
    if chosen or kept:
        say("-" * (WIDTH - 2))
    if chosen:
        say(f"FENCE    {len(chosen)} hosts, {FENCE_DEADLINE_S:.0f} s at most")
    _say_kept(kept, say)
    for proof in fence_all(chosen, proofs):
        known[proof.host] = proof
        say(f"       {proof.host[:24]}: {proof.detail}")
    return known


def say_ready(
    asked: Fencing,
    hosts: Sequence[Host],
    proofs: Mapping[str, HostProof],
    say: Say,
    spared: frozenset[str] = frozenset(),
) -> None:
    """Print the fence commands that were not run, omitting hosts that etcd needs for quorum."""
    kept = _kept(hosts, proofs)
    left = {host.name for host in hosts} if asked is Fencing.NO else spared
    chosen = [host for host in fenceable(hosts, proofs) if host.name in left - kept]
    if chosen:
        say("FENCE    last resort, not run: these commands cut the power")
    for host in chosen:
        for line in typed(host.fence) or (f"# {host.name[:20]}: too wide; stressor abort --fence",):
            say(line)
    if asked is Fencing.NO:
        _say_kept(kept, say)


def _kept(hosts: Sequence[Host], proofs: Mapping[str, HostProof]) -> frozenset[str]:
    return quorum_at_stake(hosts, proofs) & {host.name for host in fenceable(hosts, proofs)}


def _say_kept(kept: frozenset[str], say: Say) -> None:
    if kept:
        say(f"FENCE    {len(kept)} etcd hosts skipped: quorum would be lost")
        say("         override: stressor abort --fence --fence-quorum")


def typed(argv: Sequence[str], width: int = WIDTH) -> tuple[str, ...]:
    """Wrap a command with backslash continuations. Return () if a quoted argument does not fit `width`."""
    lines, line = list[str](), ""
    for word in (shlex.quote(word) for word in argv):
        if line and len(line) + 1 + len(word) > width - 2:
            lines.append(f"{line} \\")
            line = ""
        line = f"{line} {word}" if line else word
        while len(line) > width - 2:
            if line.startswith("'") or "'" in word:
                return ()
            lines.append(f"{line[: width - 2]}\\")
            line = line[width - 2 :]
    return (*lines, line)
