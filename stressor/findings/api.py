"""Evaluate an API load phase: failed requests, server-side latency, and API Priority and Fairness."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from stressor.core.api_answers import Served
from stressor.core.api_load import RATE_PER_S
from stressor.core.evidence import PhaseEvidence, StepEvidence
from stressor.core.findings import Figure, Finding, PhaseResult
from stressor.core.validity import flaws, moved
from stressor.core.verdict import merge
from stressor.findings import by_verb
from stressor.findings.api_facts import Account, accounts
from stressor.findings.api_figures import exempt, figures, queued
from stressor.findings.order import step_reasons, worst_first
from stressor.findings.part import span
from stressor.findings.readiness import readiness
from stressor.model import ApiVerb, LoadResult, Verdict

WRITE_LIMIT_S = 1.0
"""The p99 limit for single-object writes: the Kubernetes API call latency SLO (sig-scalability). The SLO for lists is
longer than the clients' timeout."""
_WRITES = (ApiVerb.CREATE, ApiVerb.DELETE)


@dataclass(frozen=True, slots=True)
class Try:
    """A step, with the statistics of each API server."""

    step: StepEvidence
    accounts: tuple[Account, ...]

    @property
    def rate_per_s(self) -> int:
        """The configured request rate per server."""
        rate = self.step.params.get("requests_per_s", RATE_PER_S)
        return rate if isinstance(rate, int) else RATE_PER_S


def judge(phase: PhaseEvidence) -> PhaseResult:
    """PASS if every step made all its requests, all succeeded, server-side write latency is within the limit, and every
    server stayed ready.

    An invalid step or missing server metrics give UNKNOWN. Failed requests count even if timeouts left the step short
    of its request count.
    """
    void = {step.index: flaws(phase, step, seen=False) for step in phase.steps}
    tries = [Try(one, tuple(accounts(one))) for one in phase.steps if not void[one.index]]
    ready = readiness(phase)
    tried = [
        Try(one, tuple(accounts(one)))
        for one in phase.steps
        if one.held and not one.stopped and not moved(phase, one.held)
    ]
    short = [(one, lines) for one in tried if (lines := tuple(_shortfalls(one)))]
    silent = tuple(_silent(tries))
    counted = Verdict.PASS if len(tries) == len(phase.steps) and not silent else Verdict.UNKNOWN
    carried = Verdict.FAIL if short else Verdict.PASS
    return PhaseResult(
        phase=phase.phase,
        kind=phase.kind,
        verdict=merge((carried, counted, ready.verdict)),
        measured=_measured([one for one in tries if not any(_shortfalls(one))]),
        limit=f"no errors, write p99 under {WRITE_LIMIT_S:g} s, API ready",
        binds=_binds(tries),
        confidence=f"{len(tries)} of {len(phase.steps)} steps valid",
        figures=(*(f for one in tries for f in _figures(phase, one)), *ready.figures),
        reasons=(*step_reasons(void), *silent, *ready.reasons),
        findings=worst_first((*_findings(short), *_exempt(tries), *_waits(tries), *ready.findings)),
    )


def _figures(phase: PhaseEvidence, one: Try) -> Iterator[Figure]:
    """Yield measurements of this run's requests, then of all clients' requests."""
    yield from figures(one.step, one.accounts)
    if one.step.held is not None:
        yield from by_verb.figures(phase, (one.step.held,), of=f", step {one.step.index}")


def _measured(carried: Sequence[Try]) -> str:
    if not carried:
        return "no step was sustained"
    best = max(carried, key=lambda one: one.rate_per_s)
    slowest = max(_write_latencies(best), default=None)
    within = "" if slowest is None else f", write p99 {span(slowest)}"
    return f"{best.rate_per_s} requests/s to each API server{within}"


def _write_latencies(one: Try) -> Iterator[float]:
    for account in one.accounts:
        verbs = {} if account.served is None else account.served.verbs
        yield from (verbs[verb].p99_s for verb in _WRITES if verb in verbs)


def _shortfalls(one: Try) -> Iterator[str]:
    """Yield a message for each rejection, failure or slow write."""
    for result in one.step.results:
        made = result.metrics.get("requests_made_count", 0.0)
        if refused := result.metrics.get("requests_refused_count"):
            yield f"{result.node} rejected {refused:.0f} of {made:.0f} requests (429)"
        if failed := result.metrics.get("requests_failed_count"):
            why = _why(one.accounts, result.node)
            yield f"{failed:.0f} of {made:.0f} requests to {result.node} failed{why}"
    for account in one.accounts:
        for verb, found in ({} if account.served is None else account.served.verbs).items():
            if verb in _WRITES and found.above_s >= WRITE_LIMIT_S:
                yield f"{account.server} took {span(found.p99_s)} to {verb} an object (p99, limit {WRITE_LIMIT_S:g} s)"


def _why(found: Sequence[Account], server: str) -> str:
    """Format the server's unsuccessful responses by status."""
    answers: Mapping[str, int] = next((a.answers or {} for a in found if a.server == server), {})
    bad = [f"{count} x {answer}" for answer, count in answers.items() if not answer.startswith("2")]
    return f" ({', '.join(bad)})" if bad else ""


def _silent(tries: Sequence[Try]) -> Iterator[str]:
    for one in tries:
        for account in one.accounts:
            if account.served is None:
                yield f"step {one.step.index}: no request metrics from {account.server}: {account.why}"
                continue
            for verb in _untimed(one.step.results, account.server, account.served):
                told = f"{account.server} reports no latency for {verb} requests"
                yield f"step {one.step.index}: {told}"


def _untimed(results: Sequence[LoadResult], server: str, served: Served) -> Iterator[ApiVerb]:
    """Yield the write verbs that clients completed but the server's metrics lack."""
    metrics = [one.metrics for one in results if one.node == server]
    for verb in _WRITES:
        if verb not in served.verbs and any(one.get(f"client_{verb}_count") for one in metrics):
            yield verb


def _findings(short: Sequence[tuple[Try, tuple[str, ...]]]) -> Iterator[Finding]:
    for one, lines in short:
        text = f"{one.rate_per_s} requests/s per API server was not sustained: {'; '.join(lines)}"
        advice = "add API servers, give etcd faster disks, or reduce the clients that list and watch"
        yield Finding(Verdict.FAIL, text, advice, code="api-rate-not-sustained")


def _exempt(tries: Sequence[Try]) -> Iterator[Finding]:
    """Report once for all steps, because the cause is the credentials."""
    servers = sorted({server for one in tries for server in exempt(one.accounts)})
    if servers:
        where = ", ".join(servers)
        text = f"these credentials are exempt from flow control on {where}, so flow control was not tested"
        advice = "use a kubeconfig whose user is not in the group system:masters"
        yield Finding(Verdict.UNKNOWN, text, advice, code="api-flow-control-exempt")


def _waits(tries: Sequence[Try]) -> Iterator[Finding]:
    """Queuing is normal flow control, so it is informational."""
    for one in tries:
        for level in queued(one.accounts):
            text = f"at {one.rate_per_s} requests/s flow control throttled requests: {level}"
            advice = "kubectl get --raw /debug/api_priority_and_fairness/dump_priority_levels"
            yield Finding(Verdict.PASS, text, advice, code="api-flow-control-throttled")


def _binds(tries: Sequence[Try]) -> str:
    return "flow control" if any(True for one in tries for _ in queued(one.accounts)) else ""
