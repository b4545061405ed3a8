"""Decide whether a hop needs the SSH agent, if it could also offer a key file.

Only the host knows which key it accepts. Preflight therefore tries one login without the agent, and the other commands
follow what it pinned. A hop that is pinned with the agent is not tried again, because sshd penalizes refused logins.
"""

from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace

from stressor.access.ssh.base import Completed, Unreachable, UnreachableReason
from stressor.access.ssh.connect import connect
from stressor.access.ssh.identities import read_key_file
from stressor.access.state.lifeline import mask_agent_socket
from stressor.base.common.concurrency import Deadline
from stressor.base.model.hosts import Host, Route, Transport

LOGIN_TIMEOUT_S = 8.0
TOTAL_TIMEOUT_S = 30.0
MAX_PARALLEL_LOGINS = 6
"""Below sshd's default MaxStartups of 10, because the logins may share a jump host."""

LoginProbe = Callable[[Route, float], bool | None]
"""Returns whether the route's last hop accepts its key files, or None if the login failed for another reason."""


def probe_login(route: Route, timeout_s: float) -> bool | None:
    """See LoginProbe."""
    with closing(connect(Host(route.address, (route,), transport=Transport.OPENSSH))) as remote:
        outcome = remote.run(("true",), deadline_s=timeout_s)
    if isinstance(outcome, Unreachable) and outcome.reason is UnreachableReason.AUTH:
        return False
    return True if isinstance(outcome, Completed) else None


def drop_unneeded_agents(hosts: Sequence[Host], pinned: Iterable[Route], probe: LoginProbe | None) -> tuple[Host, ...]:
    """Remove the agent from each hop that accepts a key file. Without `probe`, only the pinned routes decide."""
    pinned_hops = {mask_agent_socket(hop) for route in pinned for hop in _split_hops(route)}
    routes = [route for host in hosts for route in host.routes]
    deadline, keyed_hops = Deadline.after(TOTAL_TIMEOUT_S), set[Route]()

    def apply(route: Route) -> Route:
        *jumps, last = (replace(h, agent_socket=None) if h in keyed_hops else h for h in _split_hops(route))
        return replace(last, jumps=tuple(jumps))

    def accepts_key_file(hop: Route, jumps: tuple[Route, ...]) -> bool:
        without_agent = replace(hop, agent_socket=None)
        is_pinned_without_agent = without_agent in pinned_hops
        if not _has_usable_key_file(hop) or (mask_agent_socket(hop) in pinned_hops and not is_pinned_without_agent):
            return False
        timeout_s = min(LOGIN_TIMEOUT_S, deadline.remaining_s())
        is_accepted = probe(apply(replace(without_agent, jumps=jumps)), timeout_s) if probe and timeout_s > 0 else None
        return is_pinned_without_agent if is_accepted is None else is_accepted

    # Outer hops first, so that the inner ones are tried through the jump hosts as they will be used.
    for depth in range(max((len(route.jumps) for route in routes), default=0) + 1):
        chains = (hops[: depth + 1] for hops in map(_split_hops, routes) if len(hops) > depth)
        jumps_by_hop = {chain[-1]: chain[:-1] for chain in chains if chain[-1].agent_socket}
        with ThreadPoolExecutor(MAX_PARALLEL_LOGINS, thread_name_prefix="probe-key") as pool:
            results = list(pool.map(accepts_key_file, jumps_by_hop, jumps_by_hop.values()))
        keyed_hops.update(hop for hop, is_accepted in zip(jumps_by_hop, results, strict=True) if is_accepted)
    return tuple(replace(host, routes=tuple(map(apply, host.routes))) for host in hosts)


def _split_hops(route: Route) -> tuple[Route, ...]:
    return (*route.jumps, replace(route, jumps=()))


def _has_usable_key_file(hop: Route) -> bool:
    keys = map(read_key_file, filter(None, (hop.key_path, *hop.extra_key_paths)))
    return any(key is not None and not key.is_locked and not key.needs_touch for key in keys)
