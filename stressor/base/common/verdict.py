"""Merge verdicts and map them to exit codes."""

from collections.abc import Iterable

from stressor.base.errors import ExitCode
from stressor.base.model.outcomes import LoadResult, OperatorStop, StopReason, Verdict

_FAILURE_CODES = frozenset({ExitCode.FAILED, ExitCode.REGRESSION, ExitCode.BREACH})
_SIGNAL_CODES = {StopReason.OPERATOR: ExitCode.INTERRUPTED, StopReason.TERMINATED: ExitCode.TERMINATED}
_OPERATOR_STOP_LABELS = {
    OperatorStop.STOPPED: "STOPPED by the operator",
    OperatorStop.AFTER_FAILURE: "STOPPED by the operator after a FAILED phase",
}


def merge_verdicts(verdicts: Iterable[Verdict]) -> Verdict:
    """Merge as Jepsen's checkers do: FAIL beats UNKNOWN beats PASS. No verdicts give UNKNOWN (I4)."""
    distinct = set(verdicts)
    if Verdict.FAIL in distinct:
        return Verdict.FAIL
    if Verdict.UNKNOWN in distinct or not distinct:
        return Verdict.UNKNOWN
    return Verdict.PASS


def merge_load_result(results: tuple[LoadResult, ...], new: LoadResult) -> tuple[LoadResult, ...]:
    """Add `new` to `results`. Of two results for one node, keep the worse."""
    others = tuple(r for r in results if r.node != new.node)
    for old in results:
        if old.node == new.node and merge_verdicts((old.verdict, new.verdict)) is old.verdict:
            new = old
    return (*others, new)


def verdict_to_exit_code(verdict: Verdict) -> ExitCode:
    """Return the exit code of a run that finished normally with all hosts proven clean."""
    return {Verdict.PASS: ExitCode.PASS, Verdict.FAIL: ExitCode.FAILED, Verdict.UNKNOWN: ExitCode.INCONCLUSIVE}[verdict]


def exit_code_to_verdict(code: int | None) -> Verdict:
    """Return the verdict that a run's exit code implies. None (no end was recorded) is UNKNOWN."""
    if code == ExitCode.PASS:
        return Verdict.PASS
    return Verdict.FAIL if code in _FAILURE_CODES else Verdict.UNKNOWN


def get_stop_exit_code(reason: StopReason, *, proven: bool) -> ExitCode:
    """Return the exit code of a stopped run: 98 unless the load is proven dead, whatever the reason."""
    return _SIGNAL_CODES.get(reason, ExitCode.BREACH) if proven else ExitCode.NOT_PROVEN_DEAD


def get_refusal_exit_code(reason: StopReason) -> ExitCode:
    """Return the exit code of a run that was stopped before any load started."""
    return _SIGNAL_CODES.get(reason, ExitCode.REFUSED)


def is_operator_request(reason: str, *, is_automatic: bool) -> bool:
    """Return whether an operator requested a stop. SIGTERM does not count: a CI timeout or an eviction sends it too."""
    return reason in (StopReason.OPERATOR, StopReason.ABORTED_ELSEWHERE) and not is_automatic


def format_verdict(verdict: Verdict, operator_stop: OperatorStop | None) -> str:
    """Return the verdict as people read it. An abort shares exit code 99 with a breach, but is no cluster failure."""
    return verdict.upper() if operator_stop is None else _OPERATOR_STOP_LABELS[operator_stop]


def get_verdict_tone(verdict: Verdict, operator_stop: OperatorStop | None) -> Verdict:
    """Return the verdict whose colour the text of `format_verdict` gets."""
    if operator_stop is None:
        return verdict
    return Verdict.FAIL if operator_stop is OperatorStop.AFTER_FAILURE else Verdict.UNKNOWN
