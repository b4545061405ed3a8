"""Count the requests of a run's health checks, and say in one line whether the services held."""

import math
from collections.abc import Iterator, Sequence
from dataclasses import replace

from stressor.base.common.text import format_name_list
from stressor.base.model.signals import HEALTH_SIGNAL
from stressor.base.objective.render import format_time
from stressor.engine.journal.reader import Journal
from stressor.engine.journal.readings import Readings
from stressor.engine.signals.health_checks import STATUS_SIGNAL
from stressor.measure.report.model import HealthFact, HealthFailure
from stressor.measure.report.replay.run import replay_journal


def summarize_health_checks(journal: Journal) -> Iterator[HealthFact]:
    anchor_unix_s = journal.header.anchor_unix_s if journal.header else 0.0
    for name in replay_journal(journal).plan.sources.get(HEALTH_SIGNAL, ()):
        results = journal.digest.series.get((HEALTH_SIGNAL, name), Readings())
        statuses = journal.digest.series.get((STATUS_SIGNAL, name), Readings())
        failures = _list_failures(results, statuses, anchor_unix_s)
        longest = max(failures, key=lambda failure: failure.requests, default=None)
        yield HealthFact(name, len(results), sum(failure.requests for failure in failures), longest)


def _list_failures(results: Readings, statuses: Readings, anchor_unix_s: float) -> list[HealthFailure]:
    """Return each stretch of failed requests. Both series have one sample for each request."""
    failures: list[HealthFailure] = []
    index, is_failing = 0, False
    for group in results.iter_groups():
        if group.value != 1.0 and is_failing:
            failures[-1] = replace(failures[-1], requests=failures[-1].requests + group.samples)
        elif group.value != 1.0:
            status = statuses[index] if index < len(statuses) else None
            at_unix_s, is_timeout = round(anchor_unix_s + group.from_s, 3), math.isnan(group.value)
            failures.append(
                HealthFailure(at_unix_s, group.samples, None if status is None else int(status), is_timeout)
            )
        index, is_failing = index + group.samples, group.value != 1.0
    return failures


def describe_health_checks(facts: Sequence[HealthFact]) -> str:
    """Name the services that failed first. A single failed request is no outage, but is counted (I12)."""
    clauses, held = [], []
    for fact in sorted(facts, key=lambda fact: -fact.failed):
        if not fact.requests:
            clauses.append(f"{fact.name} was not measured")
        elif fact.longest_failure is None:
            held.append(fact.name)
        else:
            clauses.append(_describe_failures(fact, fact.longest_failure))
    if held:
        clauses.append(f"{format_name_list(held)} answered every health check of this run")
    return "; ".join(clauses)


def _describe_failures(fact: HealthFact, longest: HealthFailure) -> str:
    cause = "no answer in time" if longest.is_timeout else "connection error"
    if longest.status is not None:
        cause = f"HTTP {longest.status}"
    counts = f"{fact.failed:,} of {fact.requests:,} health checks"
    start = format_time(longest.at_unix_s)
    if longest.requests == 1:
        return f"{fact.name} failed {counts}, never two in a row, first at {start} ({cause})"
    return f"{fact.name} failed {counts}, {longest.requests} in a row from {start} ({cause})"
