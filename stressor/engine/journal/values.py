"""Decode a record's data into its typed value: an event, an effect, the plan or a note.

A missing or mistyped field is unknown, never an error: every readable journal must yield a report.
"""

import math
import sys
from collections.abc import Mapping
from dataclasses import replace
from functools import lru_cache
from itertools import starmap
from typing import Any, get_args

from stressor.base import wire
from stressor.base.common.phase_change import PhaseChange
from stressor.base.common.results import Capacity, Finding, Measurement, PhaseResult
from stressor.base.decoding import LenientDecoder
from stressor.base.model import plans
from stressor.base.model.hosts import ExcludedNode
from stressor.base.model.outcomes import HostProof, HostState, LoadResult, Survivor, Verdict
from stressor.base.model.plans import Plan
from stressor.base.model.signals import Breach, Comparison, Gate, GateAction, ProbeVerb, ProbeWindow, Sample
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.dependencies import ResumedRun, SustainedLoad
from stressor.engine.journal import notes
from stressor.engine.journal.records import RecordKind
from stressor.engine.journal.unpacking import DAMAGE_ERRORS

UNKNOWN_INT = -1
"""Stands in for a damaged step index, count or exit code. NaN stands in for a damaged measurement or limit."""
EMPTY_PLAN = Plan("", "", "", 0.0, (), (), {}, {}, 0.0, "", "")
DEFAULT_PERIOD_S = 1.0
"""For a signal without a period in the plan; that of the fastest signals."""
_VERBS = {verb.value: verb for verb in ProbeVerb}
_MAX_BUCKET, _MAX_COUNT = 1000, 100_000
"""Far above what the probe sends in five minutes. Larger values are damage, and would overflow or exhaust memory."""

RECORD_CLASSES: Mapping[str, type] = {
    **{f"event.{wire.DECLARATIONS[cls].tag}": cls for cls in get_args(ev.Event)},
    **{f"effect.{wire.DECLARATIONS[cls].tag}": cls for cls in get_args(fx.Effect)},
    RecordKind.PLAN: Plan,
    RecordKind.CONTINUED: ResumedRun,
    RecordKind.CLEANUP_REPEATED: ev.CleanupDone,
    RecordKind.TEXT: notes.TextNote,
    RecordKind.FACT: notes.FactNote,
    RecordKind.MANUAL_ABORT: notes.ManualAbort,
    RecordKind.VERDICT: notes.RunVerdict,
    RecordKind.HOST_UPTIME: notes.HostUptime,
    RecordKind.HOSTS_VERIFIED: notes.HostsVerified,
    RecordKind.MOVE_LEADER: notes.MoveLeader,
    RecordKind.LEADER_MOVED: notes.LeaderMoved,
    RecordKind.EXTEND_IDLE: notes.ExtendIdle,
    RecordKind.SET_BASELINE: notes.SetBaseline,
}
"""By kind. The other notes belong to packages above the journal, which decode them."""


def _keep_text(value: object) -> str:
    """A later version may have added a member to the enum, and reports can still show its name."""
    return value if isinstance(value, str) else ""


_TIMES = dict.fromkeys(("at_s", "issued_at_s", "until_s"), 0.0)
"""Readers take the time from the record."""
_COMMON = {**_TIMES, **dict.fromkeys(("step", "count", "created", "exit_code"), UNKNOWN_INT)}
STAND_INS: Mapping[type, Mapping[str, object]] = {
    **dict.fromkeys(RECORD_CLASSES.values(), _COMMON),
    fx.StartLoad: _TIMES,
    fx.AddLoad: _TIMES,
    fx.StopLoad: {"reason": _keep_text},
    ev.GuardAcknowledged: {**_TIMES, "round_trip_s": math.nan},
    Sample: _TIMES,
    # A damaged proof or result must still keep the run from passing (I5).
    ev.HostProven: {**_TIMES, "proof": HostProof("", HostState.UNVERIFIED)},
    ev.LoadFinished: {**_COMMON, "result": LoadResult("", Verdict.UNKNOWN)},
    HostProof: {"state": HostState.UNVERIFIED},
    Survivor: {"pid": UNKNOWN_INT, "age_s": math.nan},
    # A gate that fired fails the run, whatever else is known about it.
    Breach: {"at_s": math.nan, "since_s": math.nan},
    Gate: {"comparison": _keep_text, "action": _keep_text, "limit": math.nan},
    Plan: dict.fromkeys(("baseline_s", "deadline_s", "beat_timeout_s"), 0.0),
    plans.Step: {"index": UNKNOWN_INT, **dict.fromkeys(("warm_up_s", "hold_s", "cool_down_s", "deadline_s"), 0.0)},
    plans.StepPart: {"duration_s": 0.0},
    plans.Objective: {"within_s": 0.0, "share": 0.0},
    plans.Ramp: {"stride": 1, "max_steps": 1},
    plans.SearchRules: {"growth": 0.0},
    **{cls: {} for cls in (plans.RampLevel, plans.RampStop, plans.DeferredPhase, plans.UnmeasuredPhase)},
    **{cls: {} for cls in (plans.AcceptedFailure, ExcludedNode, LoadResult, SustainedLoad)},
    **{cls: {} for cls in (PhaseResult, Capacity, Measurement, Finding, PhaseChange)},
}
"""The classes in which a damaged field loses only itself. Any other holds counts and times, and is left out whole."""
_decode_fields = LenientDecoder(STAND_INS).decode_fields


def decode_value(kind: str, data: Mapping[str, object]) -> object:
    """Return None for a kind without a class, and for a record that says nothing without its damaged field."""
    cls = RECORD_CLASSES.get(kind)
    if cls is ev.ProbeMeasured:
        return ev.ProbeMeasured(0.0, _decode_windows(data.get("windows")))
    if cls is Plan:
        return _complete_plan(_decode_fields(Plan, data))
    if cls is ResumedRun:
        # A damaged part of a soak must not be left out (I11), so the soak's report decodes the parts.
        resumed = _decode_fields(ResumedRun, {**data, "soak_parts": ()})
        return replace(resumed, excluded_nodes=_drop_taints(resumed.excluded_nodes))
    try:
        return None if cls is None else _decode_fields(cls, data)
    except ValueError:
        return None


def get_known(number: float) -> float | None:
    """Return None for the stand-in of a damaged measurement or limit."""
    return None if math.isnan(number) else number


def list_known_gates(step: plans.Step) -> list[Gate]:
    """Return the gates that this version can evaluate."""
    gates = []
    for gate in step.gates:
        if isinstance(gate.comparison, Comparison) and isinstance(gate.action, GateAction):
            gates.append(gate)
    return [gate for gate in gates if not math.isnan(gate.limit)]


def _complete_plan(plan: Plan) -> Plan:
    """Leave no value that the controller's functions cannot work with: live views call them."""
    periods_s = dict.fromkeys(plan.sources, DEFAULT_PERIOD_S)
    periods_s |= {signal: period_s for signal, period_s in plan.periods_s.items() if period_s > 0}
    objectives = {}
    for phase, objective in plan.objectives.items():
        if objective.within_s > 0 and 0 < objective.share <= 1:
            objectives[phase] = objective
    return replace(
        plan,
        periods_s=periods_s,
        objectives=objectives,
        ramps={phase: ramp for phase, ramp in plan.ramps.items() if ramp.levels},
        election_timeout_s=max(0.0, plan.election_timeout_s) or EMPTY_PLAN.election_timeout_s,
        excluded_nodes=_drop_taints(plan.excluded_nodes),
    )


def _drop_taints(nodes: tuple[ExcludedNode, ...]) -> tuple[ExcludedNode, ...]:
    """They matter only for placement, and a report's JSON does not have them."""
    return tuple(replace(node, taints=()) for node in nodes)


def _decode_windows(entries: object) -> tuple[ProbeWindow, ...]:
    """Leave a damaged window out whole: a part of it could look fast."""
    windows = []
    for entry in entries if isinstance(entries, list) else ():
        try:
            windows.append(_decode_window(entry))
        except DAMAGE_ERRORS:
            continue
    return tuple(windows)


def _decode_window(data: Any) -> ProbeWindow:
    """Written by hand, because a day has a million windows."""
    from_s, to_s, misses = data["from_s"], data["to_s"], (data["timeouts"], data["errors"], data.get("skipped", 0))
    if type(from_s) is bool or type(to_s) is bool or not math.isfinite(from_s + to_s):
        raise ValueError("invalid time")
    for count in misses:
        if type(count) is not int or not 0 <= count <= _MAX_COUNT:
            raise ValueError("invalid count")
    if not isinstance(data["counts"], (list, zip)):
        raise ValueError("invalid histogram")
    server, counts = sys.intern(_keep_text(data.get("server"))), tuple(starmap(_decode_bucket, data["counts"]))
    return ProbeWindow(server, _VERBS[data["verb"]], from_s, to_s, counts, *misses, _keep_text(data.get("first_error")))


@lru_cache(maxsize=32_768, typed=True)
def _decode_bucket(bucket: object, count: object) -> tuple[int, int]:
    """Cached, because a day has two million of these pairs and few different ones."""
    if isinstance(bucket, int) and isinstance(count, int) and 0 <= bucket <= _MAX_BUCKET and 0 <= count <= _MAX_COUNT:
        return bucket, count
    raise ValueError("invalid histogram bucket")
