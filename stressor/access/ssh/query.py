"""Run a `HostQuery` on one host or on many. A reading is the query's value, or a `QueryFailure` with the reason.

A query is sent once and never repeated. Only the output of a command that finished is parsed, so a timeout or a lost
connection never gives a value (I4, I11).
"""

from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass

from stressor.access.ssh.base import (
    CommandOutcome,
    Completed,
    Connect,
    Remote,
    Unreachable,
    UnreachableReason,
    describe_no_answer,
)
from stressor.base.common.framing import HostQuery
from stressor.base.errors import RemoteError
from stressor.base.model.hosts import Host


@dataclass(frozen=True, slots=True)
class QueryFailure:
    """Why a query has no value. `outcome` is Completed if the host answered, but the answer cannot be used."""

    outcome: CommandOutcome
    reason: str


def parse_outcome[T](query: HostQuery[T], outcome: CommandOutcome) -> T | QueryFailure:
    """Return the reading in the outcome of the query's command."""
    if not isinstance(outcome, Completed):
        return QueryFailure(outcome, describe_no_answer(outcome))
    if query.requires_success and outcome.returncode != 0:
        return QueryFailure(outcome, f"exit code {outcome.returncode}")
    value = query.parse(outcome.stdout.decode("utf-8", "replace"))
    return QueryFailure(outcome, query.incomplete_reason) if value is None else value


def run_query[T](remote: Remote, query: HostQuery[T], deadline_s: float) -> T | QueryFailure:
    """Run the query on a connection that stays open."""
    return parse_outcome(query, remote.run(query.argv, deadline_s=deadline_s))


def query_host[T](
    connect: Callable[[Host], Remote], host: Host, query: HostQuery[T], deadline_s: float
) -> T | QueryFailure:
    """Run the query on a new connection. `deadline_s` includes the login."""
    try:
        remote = connect(host)
    except IndexError:
        reason = "it has no route"
        return QueryFailure(Unreachable(host.name, UnreachableReason.NO_ROUTE, reason), reason)
    with closing(remote):
        return run_query(remote, query, deadline_s)


def run_on_hosts[T](function: Callable[[Host], T], hosts: Iterable[Host], max_parallel: int) -> dict[str, T]:
    """Call `function` for up to `max_parallel` hosts at a time. Return its results by host name, in order."""
    with ThreadPoolExecutor(max(max_parallel, 1), thread_name_prefix="hosts") as pool:
        return dict(pool.map(lambda host: (host.name, function(host)), hosts))


def get_value[T](reading: T | QueryFailure) -> T | None:
    """Return the value, or None if it is unknown."""
    return None if isinstance(reading, QueryFailure) else reading


def require_value[T](reading: T | QueryFailure) -> T:
    """Return the value. Raises RemoteError with the reason if there is none."""
    if isinstance(reading, QueryFailure):
        raise RemoteError(reading.reason)
    return reading


def connect_first_route(connect: Connect, host: Host, timeout_s: float) -> Remote:
    """Connect on the first route that works within `timeout_s`, or else the last one.

    Routes are tried with a harmless command, because one that times out may still have run it.
    """
    *others, last = range(max(len(host.routes), 1))
    for route in others:
        remote = connect(host, route)
        if isinstance(remote.run(("true",), deadline_s=timeout_s), Completed):
            return remote
        remote.close()
    return connect(host, last)
