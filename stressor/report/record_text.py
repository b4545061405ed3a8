"""Describe notable journal records in one line each."""

from collections.abc import Callable, Mapping
from types import MappingProxyType

from stressor.common.text import format_compact
from stressor.journal.records import JournalRecord
from stressor.model import HostState
from stressor.report.model import RecordData
from stressor.report.records import get_mapping, get_text, parse_breach, parse_host_proof, parse_load_result, parse_step
from stressor.report.request_lines import MISSES_TOPIC


def describe_record(record: JournalRecord) -> str | None:
    """Return None for a routine record. Text from hosts is not escaped; the caller must do that."""
    describe = _DESCRIBERS.get(record.kind)
    return None if describe is None else describe(record.data)


def _describe_start(data: RecordData) -> str:
    step = parse_step(get_mapping(data, "step"))
    return f"START {step.phase} on {', '.join(step.nodes)}"


def _describe_warning(data: RecordData) -> str:
    breach = parse_breach(get_mapping(data, "breach"))
    if breach is None:
        return "WARN"
    limit = f"{breach.comparison} {format_compact(breach.limit)}"
    return f"WARN {breach.signal} at {breach.source}: {format_compact(breach.value)} (limit: {limit})"


def _describe_result(data: RecordData) -> str:
    result = parse_load_result(get_mapping(data, "result"))
    return "; ".join((f"load on {result.node} ended: {result.verdict}", *result.problems))


def _describe_proof(data: RecordData) -> str | None:
    proof = parse_host_proof(get_mapping(data, "proof"), 0.0, via_new_connection=False)
    if proof.state is HostState.CLEAN:
        return None
    detail = f"{proof.stopped} killed" if proof.proven else "; ".join(proof.survivors) or proof.detail
    return f"proof {proof.host} {proof.state}: {detail}"


def _describe_note(data: RecordData) -> str | None:
    prefixes = {
        "results": "results cannot be read:",
        "waiting": "pod is not starting on",
        "probe": "latency probe:",
        MISSES_TOPIC: "MISSED",
    }
    prefix = prefixes.get(get_text(data, "topic"))
    return None if prefix is None else f"{prefix} {get_text(data, 'text')}"


def _describe_leader_move(data: RecordData) -> str | None:
    problem = get_text(data, "problem")
    return f"leader NOT moved: {problem}" if problem else None


def _build_formatter(template: str, *keys: str) -> Callable[[RecordData], str]:
    return lambda data: template.format(*(get_text(data, key) for key in keys)).rstrip()


_DESCRIBERS: Mapping[str, Callable[[RecordData], str | None]] = MappingProxyType(
    {
        "event.GuardArmed": _build_formatter("guard {} armed", "host"),
        "event.GuardRefused": _build_formatter("guard {} REFUSED: {}", "host", "reason"),
        "event.GuardLost": _build_formatter("guard {} LOST: {}", "host", "reason"),
        "event.StartDropped": _build_formatter("start dropped: {}", "reason"),
        "event.LoadFinished": _describe_result,
        "event.HostProven": _describe_proof,
        "event.LeaderMoved": _describe_leader_move,
        "note.Text": _describe_note,
        "effect.StartLoad": _describe_start,
        "effect.MoveLeader": _build_formatter("moving etcd leadership to {}", "to"),
        "effect.SkipPhase": _build_formatter("SKIP {}: {}", "phase", "why"),
        "effect.RecordDecision": _build_formatter("{}: {}", "phase", "text"),
        "effect.ExtendIdle": _build_formatter("extending the {}: {}", "period", "reason"),
        "effect.WarnOperator": _describe_warning,
        "effect.StopLoad": _build_formatter("ABORT {}", "detail"),
        "effect.ColdKill": _build_formatter("{}: no proof yet, killing over a new SSH connection", "host"),
    }
)
