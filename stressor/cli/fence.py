import shlex
from collections.abc import Callable, Mapping, Sequence

from stressor.cli.abort_task import FenceMode
from stressor.engine.fence import FENCE_DEADLINE_S, fence_hosts, find_quorum_critical_hosts, list_fenceable_hosts
from stressor.model import Host, HostProof

WIDTH = 64
PrintLine = Callable[[str], None]


def apply_fencing(
    mode: FenceMode,
    hosts: Sequence[Host],
    proofs: Mapping[str, HostProof],
    print_line: PrintLine,
    excluded: frozenset[str] = frozenset(),
) -> dict[str, HostProof]:
    """Fence the eligible hosts, except `excluded`, if `mode` allows it. Return the updated proofs."""
    updated = dict(proofs)
    if mode is FenceMode.NO:
        return updated
    quorum_hosts = _find_hosts_needed_for_quorum(hosts, proofs) if mode is FenceMode.YES else frozenset[str]()
    eligible = [host for host in list_fenceable_hosts(hosts, proofs) if host.name not in quorum_hosts | excluded]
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
    excluded: frozenset[str] = frozenset(),
) -> None:
    """Print the fence commands that were not run, omitting hosts that etcd needs for quorum."""
    quorum_hosts = _find_hosts_needed_for_quorum(hosts, proofs)
    not_fenced = {host.name for host in hosts} if mode is FenceMode.NO else excluded
    eligible = [host for host in list_fenceable_hosts(hosts, proofs) if host.name in not_fenced - quorum_hosts]
    if eligible:
        print_line("FENCE    last resort, not run: these commands cut the power")
    for host in eligible:
        for line in wrap_shell_command(host.fence) or (f"# {host.name[:20]}: too wide; stressor abort --fence",):
            print_line(line)
    if mode is FenceMode.NO:
        _print_quorum_warning(quorum_hosts, print_line)


def _find_hosts_needed_for_quorum(hosts: Sequence[Host], proofs: Mapping[str, HostProof]) -> frozenset[str]:
    return find_quorum_critical_hosts(hosts, proofs) & {host.name for host in list_fenceable_hosts(hosts, proofs)}


def _print_quorum_warning(quorum_hosts: frozenset[str], print_line: PrintLine) -> None:
    if quorum_hosts:
        print_line(f"FENCE    {len(quorum_hosts)} etcd hosts skipped: quorum would be lost")
        print_line("         override: stressor abort --fence --fence-quorum")


def wrap_shell_command(argv: Sequence[str], width: int = WIDTH) -> tuple[str, ...]:
    """Wrap a command with backslash continuations. Return () if a quoted argument does not fit `width`."""
    lines, line = list[str](), ""
    for arg in (shlex.quote(arg) for arg in argv):
        if line and len(line) + 1 + len(arg) > width - 2:
            lines.append(f"{line} \\")
            line = ""
        line = f"{line} {arg}" if line else arg
        while len(line) > width - 2:
            if line.startswith("'") or "'" in arg:
                return ()
            lines.append(f"{line[: width - 2]}\\")
            line = line[width - 2 :]
    return (*lines, line)
