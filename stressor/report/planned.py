"""Rebuild the model's Plan from a journal, so that live views can use the controller's functions."""

from collections.abc import Iterator

from stressor.model import Comparison, Gate, GateAction, Plan, Step
from stressor.report import read
from stressor.report.facts import Data

PERIOD_S = 1.0
"""For a signal without a period in the plan; that of the fastest signals."""


def plan_of(data: Data) -> Plan:
    """Parse steps, hosts and signals. Missing durations are 0. Never raises."""
    sources, periods_s = read.part(data, "sources"), read.part(data, "periods_s")
    return Plan(
        run=read.text(data, "run"),
        cluster=read.text(data, "cluster"),
        suite=read.text(data, "suite"),
        baseline_s=_span_s(data, "baseline_s"),
        steps=tuple(map(step_of, read.parts(data, "steps"))),
        guarded=read.texts(data, "guarded"),
        sources={signal: read.texts(sources, signal) for signal in sources},
        periods_s={name: _span_s(periods_s, name) or PERIOD_S for name in (*sources, *periods_s)},
        deadline_s=_span_s(data, "deadline_s"),
        namespace=read.text(data, "namespace"),
        image=read.text(data, "image"),
        members=read.texts(data, "members"),
    )


def step_of(data: Data) -> Step:
    """Gates that this version does not understand are dropped."""
    return Step(
        index=read.whole(data, "index") or 0,
        phase=read.text(data, "phase"),
        kind=read.text(data, "kind"),
        nodes=read.texts(data, "nodes"),
        params={name: str(value) for name, value in read.part(data, "params").items()},
        warm_up_s=_span_s(data, "warm_up_s"),
        hold_s=_span_s(data, "hold_s"),
        cool_down_s=_span_s(data, "cool_down_s"),
        deadline_s=_span_s(data, "deadline_s"),
        gates=tuple(_gates(data)),
        leader=read.text(data, "leader"),
    )


def _gates(step: Data) -> Iterator[Gate]:
    for gate in read.parts(step, "gates"):
        side, action = read.text(gate, "comparison"), read.text(gate, "action")
        limit, spans_s = read.number(gate, "limit"), ("hold_s", "window_s")
        if limit is not None and side in tuple(Comparison) and action in tuple(GateAction):
            hold_s, window_s = (_span_s(gate, name) for name in spans_s)
            signal = read.text(gate, "signal")
            yield Gate(signal, Comparison(side), limit, hold_s, window_s, GateAction(action))


def _span_s(data: Data, key: str) -> float:
    return max(0.0, read.number(data, key) or 0.0)
