"""Measurements of one step: latencies are those of the slowest server, and counts are summed over all."""

from collections.abc import Iterator, Sequence

from stressor.core.api_answers import Latencies, Level
from stressor.core.evidence import StepEvidence
from stressor.core.findings import Figure
from stressor.findings.api_facts import Account
from stressor.findings.part import span
from stressor.model import ApiVerb, LoadResult

LOOK_PERIOD_S = 10.0
"""The shortest interval at which the sampler reads a server's queues."""
WAITED_S = 0.005
"""The first bucket of the flow control histogram: shorter waits are not resolved."""


def figures(step: StepEvidence, accounts: Sequence[Account]) -> Iterator[Figure]:
    """Yield all measurements of a step."""
    made, asked = (
        int(sum(one.metrics.get(f"requests_{what}_count", 0.0) for one in step.results)) for what in ("made", "asked")
    )
    source = f"this run's clients, step {step.index}"
    yield Figure("requests_made_count", float(made), source, made, asked)
    for verb in ApiVerb:
        yield from _served(step, accounts, verb)
        yield from _seen(step, verb)
    yield _refused(step, accounts)
    yield from _flow_control(step, accounts)


def queued(accounts: Sequence[Account]) -> Iterator[str]:
    """Yield a message for each priority level that queued or rejected requests."""
    for account in accounts:
        for level in _levels(account):
            waited = level.waits is not None and level.waits.above_s >= WAITED_S
            if level.rejected:
                yield f"{account.server} rejected {level.rejected} requests at priority level {level.name}"
            elif waited and level.waits is not None:
                yield (
                    f"on {account.server} requests at priority level {level.name} waited up to "
                    f"{span(level.waits.p99_s)}"
                )


def exempt(accounts: Sequence[Account]) -> Iterator[str]:
    """Yield the servers that certainly exempted this run from flow control.

    Flow control times every request except at the `exempt` level (apf_filter.go), so a server that timed fewer requests
    than it answered for these clients exempted them.
    """
    for account in accounts:
        answered = sum(n for status, n in (account.answers or {}).items() if status.isdigit())
        timed = sum(0 if one.waits is None else one.waits.count for one in _levels(account))
        if account.served is not None and account.served.levels is not None and timed < answered:
            yield account.server


def _served(step: StepEvidence, accounts: Sequence[Account], verb: ApiVerb) -> Iterator[Figure]:
    """Yield server-side latencies. Watch durations are meaningless, so they are skipped."""
    if verb is ApiVerb.WATCH:
        return
    known = [
        (account.server, account.served.verbs[verb])
        for account in accounts
        if account.served is not None and verb in account.served.verbs
    ]
    server, found = max(known, key=lambda one: one[1].p99_s, default=("the API servers", None))
    source = f"apiserver_request_duration_seconds of {server}, step {step.index}"
    asked = next((_count(one, verb) for one in step.results if one.node == server), None)
    for name, value_s in _both(found):
        count = 0 if found is None else found.count
        yield Figure(f"api_{verb}_{name}", value_s, source, count, asked)


def _both(found: Latencies | None) -> tuple[tuple[str, float | None], ...]:
    if found is None:
        return (("p50_s", None), ("p99_s", None))
    return (("p50_s", found.p50_s), ("p99_s", found.p99_s))


def _count(result: LoadResult, verb: ApiVerb) -> int | None:
    count = result.metrics.get(f"client_{verb}_count")
    return None if count is None else int(count)


def _seen(step: StepEvidence, verb: ApiVerb) -> Iterator[Figure]:
    """Yield the client-side latencies of the slowest server."""
    known = [one for one in step.results if f"client_{verb}_p99_s" in one.metrics]
    if not known:
        return
    slowest = max(known, key=lambda one: one.metrics[f"client_{verb}_p99_s"])
    source = f"this run's clients of {slowest.node}, step {step.index}"
    for name in (f"client_{verb}_p50_s", f"client_{verb}_p99_s"):
        yield Figure(name, slowest.metrics.get(name), source, _count(slowest, verb))


def _refused(step: StepEvidence, accounts: Sequence[Account]) -> Figure:
    """Count 429 responses to all clients. The sum is unknown if any server does not report them."""
    told = [one.served.refused for one in accounts if one.served is not None]
    known = [count for count in told if count is not None]
    total = float(sum(known)) if known and len(known) == len(accounts) else None
    source = f"apiserver_request_total, step {step.index}"
    return Figure("api_429_count", total, source, len(known), len(accounts))


def _flow_control(step: StepEvidence, accounts: Sequence[Account]) -> Iterator[Figure]:
    names = sorted({level.name for account in accounts for level in _levels(account)})
    if not names:
        source = f"no API server tells of flow control, step {step.index}"
        yield Figure("queue_wait_p99_s", None, source, 0, len(accounts))
    for name in names:
        yield from _level(step, accounts, name)


def _level(step: StepEvidence, accounts: Sequence[Account], name: str) -> Iterator[Figure]:
    told = [one for one in accounts if one.served is not None and one.served.levels is not None]
    same = [(one.server, lv) for one in told for lv in _levels(one) if lv.name == name]
    waits = [(server, level.waits) for server, level in same if level.waits is not None]
    where = f"priority level {name}, step {step.index}"
    if waits:
        server, found = max(waits, key=lambda one: one[1].p99_s)
        yield Figure("queue_wait_p99_s", found.p99_s, f"{server}, {where}", found.count)
    rejected = float(sum(level.rejected for _, level in same))
    complete = len(told) == len(accounts)
    yield Figure("queue_rejected_count", rejected if complete else None, where, len(told), len(accounts))
    yield _inqueue(step, accounts, name, where)


def _inqueue(step: StepEvidence, accounts: Sequence[Account], name: str, where: str) -> Figure:
    """Measure the longest queue that any poll saw."""
    seen = [one.inqueue.get(name, 0) for one in accounts if one.inqueue is not None]
    held_s = 0.0 if step.held is None else step.held.length_s
    looks, expected = sum(one.looks for one in accounts), int(held_s / LOOK_PERIOD_S)
    most = float(max(seen)) if seen else None
    return Figure("queue_inqueue_count", most, where, looks, expected * len(accounts))


def _levels(account: Account) -> tuple[Level, ...]:
    return () if account.served is None else account.served.levels or ()
