"""Any step is invalid if its load was missing, the etcd leader changed, or signals have gaps."""

from collections.abc import Iterator

from stressor.common.results import MIN_READINGS_RATIO
from stressor.core.evidence import PhaseEvidence, SignalSeries, StepEvidence, TimeWindow
from stressor.model import Verdict


def find_invalid_reasons(phase: PhaseEvidence, step: StepEvidence, *, guard_visible: bool = True) -> tuple[str, ...]:
    """Return the reasons why a step is invalid. `guard_visible`: guards can see this kind of load."""
    return tuple(_iter_invalid_reasons(phase, step, guard_visible))


def find_etcd_leaders(phase: PhaseEvidence, window: TimeWindow) -> frozenset[str]:
    """Return the hosts whose etcd was leader in the window, including leaders of bystander clusters."""
    return frozenset(
        series.source
        for series in phase.get_series("etcd_is_leader")
        if any(value == 1.0 for _, value in series.get_readings(window))
    )


def describe_leader_change(phase: PhaseEvidence, window: TimeWindow) -> str:
    """Describe a leader change in the window, or return an empty string."""
    members = phase.get_series("etcd_is_leader")
    values_by_host = {series.source: {value for _, value in series.get_readings(window)} for series in members}
    hosts = sorted(host for host, values in values_by_host.items() if values >= {0.0, 1.0})
    if hosts:
        between = f" between {' and '.join(hosts)}" if len(hosts) > 1 else ""
        return f"etcd's leader moved{between}"
    changes = (series.get_readings(window) for series in phase.get_series("etcd_leader_changes_count"))
    if any(value for readings in changes for _, value in readings):
        return "etcd's leader changed"
    return ""


def describe_missing_readings(series: SignalSeries, window: TimeWindow) -> str:
    """Describe a shortage of readings in the window, or return an empty string."""
    expected = int(window.length_s / series.period_s)
    received = sum(value is not None for _, value in series.get_readings(window))
    if received >= max(1.0, MIN_READINGS_RATIO * expected):
        return ""
    return f"{series.signal} of {series.source}: {received} of {expected} readings"


def _iter_invalid_reasons(phase: PhaseEvidence, step: StepEvidence, guard_visible: bool) -> Iterator[str]:
    if step.stopped:
        # A short or missing result is expected after a stop.
        yield "the run was stopped during this step"
    else:
        yield from _check_load_results(step, guard_visible)
    if step.held is None:
        yield "no load was held"
    elif change := describe_leader_change(phase, step.held):
        yield change


def _check_load_results(step: StepEvidence, guard_visible: bool) -> Iterator[str]:
    """Report each node that has no result, whose tool failed, or whose guard never saw the load."""
    by_node = {result.node: result for result in step.results}
    for node in step.nodes:
        result = by_node.get(node)
        if result is None:
            yield f"no result from {node}"
        elif result.verdict is not Verdict.PASS:
            yield f"{node}: {'; '.join(result.problems) or result.verdict}"
        elif guard_visible and not step.seen.get(node):
            yield f"{node}: no guard saw the load"
