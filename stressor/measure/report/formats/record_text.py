"""Describe notable journal records in one line each."""

from stressor.base.model.outcomes import HostState
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.journal import notes
from stressor.engine.journal.records import MISSES_TOPIC, JournalRecord
from stressor.measure.report.model import summarize_breach
from stressor.measure.report.replay.records import summarize_proof
from stressor.measure.report.results.signal_text import describe_breach, describe_proof_detail

_NOTE_PREFIXES = {
    "results": "results cannot be read:",
    "waiting": "pod is not starting on",
    "probe": "latency probe:",
    MISSES_TOPIC: "MISSED",
}


def describe_record(record: JournalRecord) -> str | None:
    """Return None for a routine record. Text from hosts is not escaped; the caller must do that."""
    text = _describe_event(record.value) or _describe_effect(record.value)
    return text.rstrip() or None


def _describe_event(value: object) -> str:
    match value:
        case ev.GuardArmed(host=host):
            return f"guard {host} armed"
        case ev.GuardRefused(host=host, reason=reason):
            return f"guard {host} REFUSED: {reason}"
        case ev.GuardLost(host=host, reason=reason):
            return f"guard {host} LOST: {reason}"
        case ev.StartDropped(reason=reason):
            return f"start dropped: {reason}"
        case ev.LoadFinished(result=result):
            return "; ".join((f"load on {result.node} ended: {result.verdict}", *result.problems))
        case ev.HostProven(proof=proof) if proof.state is not HostState.CLEAN:
            fact = summarize_proof(value, 0.0)
            problem = "; ".join(fact.survivors) or describe_proof_detail(proof.detail)
            return f"proof {proof.host} {proof.state}: {f'{proof.stopped} killed' if fact.proven else problem}"
        case notes.LeaderMoved(problem=problem) if problem:
            return f"leader NOT moved: {problem}"
        case notes.TextNote(topic, text) if topic in _NOTE_PREFIXES:
            return f"{_NOTE_PREFIXES[topic]} {text}"
    return ""


def _describe_effect(value: object) -> str:
    match value:
        case fx.StartLoad(step):
            return f"START {step.phase} on {', '.join(step.nodes)}"
        case notes.MoveLeader(to):
            return f"moving etcd leadership to {to}"
        case fx.SkipPhase(phase=phase, reason=reason):
            return f"SKIP {phase}: {reason}"
        case fx.RecordDecision(phase, text):
            return f"{phase}: {text}"
        case notes.ExtendIdle(period, reason):
            return f"extending the {period}: {reason}"
        case fx.RecordSilence(host):
            return f"guard {host} answers again"
        case fx.WarnOperator(breach):
            return f"WARN {describe_breach(summarize_breach(breach))}"
        case fx.StopLoad(detail=detail):
            return f"ABORT {detail}"
        case fx.KillOverSsh(host):
            return f"{host}: no proof yet, killing over a new SSH connection"
        case _:
            return ""
