"""Rebuild the model's Plan from a journal, so that live views can use the controller's functions."""

from collections.abc import Iterator

from stressor.model import Comparison, Gate, GateAction, Plan, Step
from stressor.report import read
from stressor.report.facts import RecordData

DEFAULT_PERIOD_S = 1.0
"""For a signal without a period in the plan; that of the fastest signals."""


def parse_plan(data: RecordData) -> Plan:
    """Parse steps, hosts and signals. Missing durations are 0. Never raises."""
    sources, periods_s = read.get_mapping(data, "sources"), read.get_mapping(data, "periods_s")
    return Plan(
        run=read.get_text(data, "run"),
        cluster=read.get_text(data, "cluster"),
        suite=read.get_text(data, "suite"),
        baseline_s=_get_duration(data, "baseline_s"),
        steps=tuple(map(parse_step, read.get_mappings(data, "steps"))),
        guarded=read.get_texts(data, "guarded"),
        sources={signal: read.get_texts(sources, signal) for signal in sources},
        periods_s={name: _get_duration(periods_s, name) or DEFAULT_PERIOD_S for name in (*sources, *periods_s)},
        deadline_s=_get_duration(data, "deadline_s"),
        namespace=read.get_text(data, "namespace"),
        image=read.get_text(data, "image"),
        members=read.get_texts(data, "members"),
    )


def parse_step(data: RecordData) -> Step:
    """Gates that this version does not understand are dropped."""
    return Step(
        index=read.get_int(data, "index") or 0,
        phase=read.get_text(data, "phase"),
        kind=read.get_text(data, "kind"),
        nodes=read.get_texts(data, "nodes"),
        params={name: str(value) for name, value in read.get_mapping(data, "params").items()},
        warm_up_s=_get_duration(data, "warm_up_s"),
        hold_s=_get_duration(data, "hold_s"),
        cool_down_s=_get_duration(data, "cool_down_s"),
        deadline_s=_get_duration(data, "deadline_s"),
        gates=tuple(_parse_gates(data)),
        leader=read.get_text(data, "leader"),
    )


def _parse_gates(step: RecordData) -> Iterator[Gate]:
    for gate in read.get_mappings(step, "gates"):
        comparison, action = read.get_text(gate, "comparison"), read.get_text(gate, "action")
        limit, spans_s = read.get_number(gate, "limit"), ("hold_s", "window_s")
        if limit is not None and comparison in tuple(Comparison) and action in tuple(GateAction):
            hold_s, window_s = (_get_duration(gate, name) for name in spans_s)
            signal = read.get_text(gate, "signal")
            yield Gate(signal, Comparison(comparison), limit, hold_s, window_s, GateAction(action))


def _get_duration(data: RecordData, key: str) -> float:
    return max(0.0, read.get_number(data, key) or 0.0)
