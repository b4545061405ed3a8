"""Describe notable journal records in one line each."""

from collections.abc import Callable, Mapping
from types import MappingProxyType

from stressor.base.model.outcomes import HostState
from stressor.engine.journal.records import MISSES_TOPIC, JournalRecord, RecordKind
from stressor.measure.report.model import RecordData
from stressor.measure.report.replay.records import (
    get_mapping,
    get_text,
    parse_breach,
    parse_host_proof,
    parse_load_result,
    parse_step,
)
from stressor.measure.report.results.signal_text import describe_breach, describe_proof_detail


def describe_record(record: JournalRecord) -> str | None:
    """Return None for a routine record. Text from hosts is not escaped; the caller must do that."""
    describe = _DESCRIBERS.get(record.kind)
    return None if describe is None else describe(record.data)


def _describe_start(data: RecordData) -> str:
    step = parse_step(get_mapping(data, "step"))
    return f"START {step.phase} on {', '.join(step.nodes)}"


def _describe_warning(data: RecordData) -> str:
    breach = parse_breach(get_mapping(data, "breach"))
    return "WARN" if breach is None else f"WARN {describe_breach(breach)}"


def _describe_result(data: RecordData) -> str:
    result = parse_load_result(get_mapping(data, "result"))
    return "; ".join((f"load on {result.node} ended: {result.verdict}", *result.problems))


def _describe_proof(data: RecordData) -> str | None:
    proof = parse_host_proof(get_mapping(data, "proof"), 0.0, via_new_connection=False)
    if proof.state is HostState.CLEAN:
        return None
    detail = (
        f"{proof.stopped} killed" if proof.proven else "; ".join(proof.survivors) or describe_proof_detail(proof.detail)
    )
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
        RecordKind.GUARD_ARMED: _build_formatter("guard {} armed", "host"),
        RecordKind.GUARD_REFUSED: _build_formatter("guard {} REFUSED: {}", "host", "reason"),
        RecordKind.GUARD_LOST: _build_formatter("guard {} LOST: {}", "host", "reason"),
        RecordKind.START_DROPPED: _build_formatter("start dropped: {}", "reason"),
        RecordKind.LOAD_FINISHED: _describe_result,
        RecordKind.HOST_PROVEN: _describe_proof,
        RecordKind.LEADER_MOVED: _describe_leader_move,
        RecordKind.TEXT: _describe_note,
        RecordKind.START_LOAD: _describe_start,
        RecordKind.MOVE_LEADER: _build_formatter("moving etcd leadership to {}", "to"),
        RecordKind.SKIP_PHASE: _build_formatter("SKIP {}: {}", "phase", "why"),
        RecordKind.RECORD_DECISION: _build_formatter("{}: {}", "phase", "text"),
        RecordKind.EXTEND_IDLE: _build_formatter("extending the {}: {}", "period", "reason"),
        RecordKind.RECORD_SILENCE: _build_formatter("guard {} answers again", "host"),
        RecordKind.WARN_OPERATOR: _describe_warning,
        RecordKind.STOP_LOAD: _build_formatter("ABORT {}", "detail"),
        RecordKind.KILL_OVER_SSH: _build_formatter("{}: no proof yet, killing over a new SSH connection", "host"),
    }
)
