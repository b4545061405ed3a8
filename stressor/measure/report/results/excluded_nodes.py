"""The nodes that a run's result does not cover, because placement by role passed over them (I12)."""

from stressor.base.common.excluded_nodes import describe_excluded_nodes
from stressor.base.model.hosts import ExcludedNode
from stressor.measure.report.model import RunReport


def list_excluded_nodes(report: RunReport) -> tuple[ExcludedNode, ...]:
    """Include the nodes that the resumed runs passed over, because the report includes their phases."""
    earlier = () if report.continued is None else report.continued.excluded_nodes
    latest = () if report.plan is None else report.plan.excluded_nodes
    return tuple(dict.fromkeys((*earlier, *latest)))


def describe_exclusions(report: RunReport) -> str:
    """Return the excluded nodes with their reasons, or ""."""
    latest = () if report.plan is None else report.plan.excluded_nodes
    names = {node.name for node in latest}
    only_earlier = [node for node in list_excluded_nodes(report) if node.name not in names]
    texts = [describe_excluded_nodes(latest)] if latest else []
    if only_earlier:
        texts.append(f"in the resumed run, {describe_excluded_nodes(only_earlier)}")
    return "; ".join(texts)
