"""Parse journal records leniently, and describe the notable ones in a line.

A missing or mistyped field is unknown, never an error: every readable journal must yield a report.
"""

import sys
from collections.abc import Mapping
from dataclasses import replace

from stressor.core.effects import SkipPhase
from stressor.core.findings import Finding, Measurement, PhaseResult
from stressor.core.levels import SustainedLoad
from stressor.core.needs import ResumedRun
from stressor.model import DeferredPhase, HostState, Verdict
from stressor.report.facts import (
    BreachFact,
    Data,
    GateFact,
    PlanFact,
    ProofFact,
    RecoveryFact,
    ResultFact,
)


def number(data: Data, key: str) -> float | None:
    """Return a finite number, or None."""
    value = data.get(key)
    if not isinstance(value, int | float) or isinstance(value, bool):
        return None
    return float(value) if abs(value) <= sys.float_info.max else None


def whole(data: Data, key: str) -> int | None:
    """Return an integer, or None."""
    value = number(data, key)
    return None if value is None else int(value)


def text(data: Data, key: str) -> str:
    """Return a string, or ""."""
    value = data.get(key)
    return value if isinstance(value, str) else ""


def texts(data: Data, key: str) -> tuple[str, ...]:
    """Return a list's items as strings; empty if it is no list."""
    value = data.get(key)
    return tuple(str(item) for item in value) if isinstance(value, list) else ()


def part(data: Data, key: str) -> Data:
    """Return a nested mapping, or an empty one."""
    value = data.get(key)
    return value if isinstance(value, dict) else {}


def parts(data: Data, key: str) -> tuple[Data, ...]:
    """Return the mappings in a list; empty if it is no list."""
    value = data.get(key)
    return tuple(item for item in value if isinstance(item, dict)) if isinstance(value, list) else ()


def breach(data: Data) -> BreachFact | None:
    """Return None if the record has no breach."""
    gate = part(data, "gate")
    if not gate:
        return None
    return BreachFact(
        at_s=number(data, "at_s"),
        signal=text(gate, "signal"),
        source=text(data, "source"),
        value=number(data, "value"),
        comparison=text(gate, "comparison"),
        limit=number(gate, "limit"),
        since_s=number(data, "since_s"),
        stale=data.get("stale") is True,
        action=text(gate, "action"),
    )


def result(data: Data) -> ResultFact:
    """An unrecognised verdict becomes UNKNOWN."""
    metrics = part(data, "metrics")
    found = {name: number(metrics, name) for name in metrics}
    return ResultFact(
        node=text(data, "node"),
        verdict=_verdict(text(data, "verdict")),
        metrics={name: value for name, value in found.items() if value is not None},
        problems=texts(data, "problems"),
    )


def proof(data: Data, at_s: float, cold: bool) -> ProofFact:
    """An unrecognised state becomes UNVERIFIED."""
    state = text(data, "state")
    return ProofFact(
        host=text(data, "host"),
        state=HostState(state) if state in tuple(HostState) else HostState.UNVERIFIED,
        at_s=at_s,
        stopped=whole(data, "stopped") or 0,
        survivors=tuple(_survivor(one) for one in parts(data, "survivors")),
        detail=text(data, "detail"),
        cold=cold,
    )


def plan(data: Data) -> PlanFact:
    """List each gate once, in step order."""
    steps = parts(data, "steps")
    gates = dict.fromkeys(_gate(one) for step in steps for one in parts(step, "gates"))
    return PlanFact(
        guarded=texts(data, "guarded"),
        steps=len(steps),
        deadline_s=number(data, "deadline_s"),
        namespace=text(data, "namespace"),
        storage_notes=texts(data, "storage_notes"),
        accepted=texts(data, "accepted"),
        gates=tuple(gates),
    )


def recovery(data: Data) -> RecoveryFact:
    return RecoveryFact(
        quorum=text(data, "quorum"),
        why=text(data, "why"),
        budget_s=number(data, "budget_s"),
        next_command=text(data, "next_command"),
    )


def recovered(begun: RecoveryFact, data: Data) -> RecoveryFact:
    """Add the outcome. The initial next command stays unless the record has another."""
    return replace(
        begun,
        members=texts(data, "members"),
        rungs=texts(data, "rungs"),
        verdict=text(data, "verdict"),
        exit_code=whole(data, "exit_code"),
        next_command=text(data, "next_command") if "next_command" in data else begun.next_command,
    )


def phase(data: Data) -> PhaseResult:
    """Parse a phase result from a journal or a JSON report."""
    return PhaseResult(
        phase=text(data, "phase"),
        kind=text(data, "kind"),
        verdict=_verdict(text(data, "verdict")),
        measured=text(data, "measured"),
        limit=text(data, "limit"),
        bottleneck=text(data, "binds"),
        confidence=text(data, "confidence"),
        measurements=tuple(_figure(one) for one in parts(data, "figures")),
        reasons=texts(data, "reasons"),
        findings=tuple(_finding(one) for one in parts(data, "findings")),
    )


def skipped(data: Data) -> SkipPhase:
    return SkipPhase(text(data, "phase"), text(data, "kind"), text(data, "why"))


def continued(data: Data) -> ResumedRun:
    phases = tuple(phase(one) for one in parts(data, "phases"))
    passed_over = tuple(map(skipped, parts(data, "skipped")))
    return ResumedRun(text(data, "run"), phases, passed_over, tuple(map(_borne, parts(data, "borne"))))


def later(data: Data) -> DeferredPhase:
    return DeferredPhase(text(data, "name"), text(data, "kind"), texts(data, "needs"), texts(data, "stands_on"))


def _borne(data: Data) -> SustainedLoad:
    whose = (text(data, "run"), text(data, "phase"), text(data, "kind"))
    return SustainedLoad(*whose, texts(data, "nodes"), number(data, "amount"), text(data, "why"))


def _figure(data: Data) -> Measurement:
    return Measurement(
        name=text(data, "name"),
        value=number(data, "value"),
        source=text(data, "source"),
        n=whole(data, "n"),
        expected=whole(data, "expected"),
        low=number(data, "low"),
        high=number(data, "high"),
    )


def _finding(data: Data) -> Finding:
    severity = _verdict(text(data, "severity"))
    return Finding(severity, text(data, "text"), text(data, "advice"), code=text(data, "code"))


def _gate(data: Data) -> GateFact:
    return GateFact(
        signal=text(data, "signal"),
        comparison=text(data, "comparison"),
        limit=number(data, "limit"),
        action=text(data, "action"),
    )


def _survivor(data: Mapping[str, object]) -> str:
    age = number(data, "age_s")
    shown = "age unknown" if age is None else f"{age:.0f} s old"
    what = f"{text(data, 'comm')} pid {whole(data, 'pid')} state {text(data, 'state')}"
    return f"{what} in {text(data, 'wchan') or '?'}, {shown}"


def _verdict(word: str) -> Verdict:
    return Verdict(word) if word in tuple(Verdict) else Verdict.UNKNOWN
