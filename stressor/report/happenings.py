"""One-line descriptions of notable records."""

from collections.abc import Callable, Mapping
from types import MappingProxyType

from stressor.journal import JournalRecord
from stressor.model import HostState
from stressor.report import read
from stressor.report.facts import Data
from stressor.report.lines import number
from stressor.report.planned import step_of


def told(record: JournalRecord) -> str | None:
    """Return None for a routine record. Text from hosts is not escaped; the caller must do that."""
    words = _WORDS.get(record.kind)
    return None if words is None else words(record.data)


def _start(data: Data) -> str:
    step = step_of(read.part(data, "step"))
    return f"START {step.phase} on {', '.join(step.nodes)}"


def _warning(data: Data) -> str:
    breach = read.breach(read.part(data, "breach"))
    if breach is None:
        return "WARN"
    limit = f"{breach.comparison} {number(breach.limit)}"
    return f"WARN {breach.signal} at {breach.source}: {number(breach.value)} (limit: {limit})"


def _result(data: Data) -> str:
    result = read.result(read.part(data, "result"))
    return "; ".join((f"load on {result.node} ended: {result.verdict}", *result.problems))


def _proof(data: Data) -> str | None:
    proof = read.proof(read.part(data, "proof"), 0.0, cold=False)
    if proof.state is HostState.CLEAN:
        return None
    what = f"{proof.stopped} killed" if proof.proven else "; ".join(proof.survivors) or proof.detail
    return f"proof {proof.host} {proof.state}: {what}"


def _note(data: Data) -> str | None:
    openings = {"results": "results cannot be read:", "waiting": "pod is not starting on"}
    opening = openings.get(read.text(data, "topic"))
    return None if opening is None else f"{opening} {read.text(data, 'text')}"


def _moved(data: Data) -> str | None:
    problem = read.text(data, "problem")
    return f"leader NOT moved: {problem}" if problem else None


def _with(form: str, *keys: str) -> Callable[[Data], str]:
    return lambda data: form.format(*(read.text(data, key) for key in keys)).rstrip()


_WORDS: Mapping[str, Callable[[Data], str | None]] = MappingProxyType(
    {
        "event.GuardArmed": _with("guard {} armed", "host"),
        "event.GuardRefused": _with("guard {} REFUSED: {}", "host", "reason"),
        "event.GuardLost": _with("guard {} LOST: {}", "host", "reason"),
        "event.StartDropped": _with("start dropped: {}", "reason"),
        "event.LoadFinished": _result,
        "event.HostProven": _proof,
        "event.LeaderMoved": _moved,
        "note.Text": _note,
        "effect.StartLoad": _start,
        "effect.MoveLeader": _with("moving etcd leadership to {}", "to"),
        "effect.SkipPhase": _with("SKIP {}: {}", "phase", "why"),
        "effect.WarnOperator": _warning,
        "effect.StopLoad": _with("ABORT {}", "detail"),
        "effect.ColdKill": _with("{}: no proof yet, killing over a new SSH connection", "host"),
    }
)
