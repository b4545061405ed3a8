"""Each phase's runs as the judge sees them, and whether two of them measured in the same way.

A change on stressor's side starts a new series, and so do nodes of another number or size, and a filled node's
maxPods, which sets the size of the load. No other change in the cluster does.
"""

import math
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from stressor.base.common.results import Measurement
from stressor.base.common.search_results import SearchLimit
from stressor.base.common.text import format_name_list
from stressor.base.common.units import format_amount, format_number
from stressor.base.objective.render import format_objective
from stressor.measure.registry import WORKLOADS_BY_KIND
from stressor.measure.workloads.base.metric import CEILING_LATENCY
from stressor.safety.cluster.config_snapshot import ConfigSnapshot, ConfigTopic
from stressor.safety.cluster.node_hardware import NodeHardware, parse_hardware
from stressor.track.history.model import (
    FillConditions,
    RunConditions,
    SearchConditions,
    SearchMethod,
    StoredPhase,
    StoredRun,
)
from stressor.track.regression.metrics import find_metric, find_ratio_parts

CEILING_TOLERANCE = 0.1
"""A ceiling that is a share of spare memory or of etcd's free quota is never the same twice."""


class MetricKey(NamedTuple):
    """`source` has `*` for any host, or names the host if a run has a value for each of several hosts."""

    name: str
    source: str


class Setup(NamedTuple):
    """How a run measured a phase. `load` is a digest, and it and `tools` are empty for the first release."""

    version: str
    plan: str
    load: str
    tools: str
    probe_rate_per_s: float
    fill: FillConditions | None
    search: SearchConditions | None
    nodes: tuple[str, ...]


@dataclass(frozen=True, slots=True, eq=False)
class PhaseRun:
    """One phase of the run at `position` in its history. `values` are the valid ones of `measurements`."""

    position: int
    run: StoredRun
    phase: StoredPhase
    setup: Setup
    measurements: Mapping[MetricKey, Measurement]
    values: Mapping[MetricKey, float]

    def format_name(self, key: MetricKey) -> str:
        """Return `phase/name`, with the source if the run has the name from several, as `history show` does."""
        is_ambiguous = any(other.name == key.name and other != key for other in self.measurements)
        return f"{self.phase.phase}/{key.name}" + (f" ({key.source})" if is_ambiguous else "")


def list_phase_runs(runs: Sequence[StoredRun]) -> list[dict[str, PhaseRun]]:
    """Return the phases of each run by name."""
    per_host = set[tuple[str, str, str]]()
    for run in runs:
        keys = [(item.phase, m.measurement.name, m.source_pattern) for item in run.phases for m in item.measurements]
        per_host.update(key for key, count in Counter(keys).items() if count > 1)
    tools_by_image = {
        run.conditions.image: run.conditions.tools for run in runs if run.conditions and run.conditions.tools
    }
    phase_runs: list[dict[str, PhaseRun]] = []
    for position, run in enumerate(runs):
        by_name = {}
        for phase in run.phases:
            setup, measurements = _read_setup(run, phase, tools_by_image), {}
            previous = phase_runs[-1].get(phase.phase) if phase_runs else None
            if previous is not None and previous.setup == setup:
                # Each run is compared with 60 others, and one object is far quicker to compare with itself.
                setup = previous.setup
            for stored in phase.measurements:
                name = stored.measurement.name
                is_per_host = (phase.phase, name, stored.source_pattern) in per_host
                source = stored.measurement.source if is_per_host else stored.source_pattern
                measurements[MetricKey(name, source)] = stored.measurement
            for derived in _derive_measurements(phase.kind, measurements, setup.search):
                measurements[MetricKey(derived.name, derived.source)] = derived
            values = {key: item.value for key, item in measurements.items() if item.value is not None}
            valid = {} if phase.invalid_reason else values
            by_name[phase.phase] = PhaseRun(position, run, phase, setup, measurements, valid)
        phase_runs.append(by_name)
    return phase_runs


def _derive_measurements(
    kind: str, stored: Mapping[MetricKey, Measurement], search: SearchConditions | None
) -> list[Measurement]:
    values = {key.name: measurement.value for key, measurement in stored.items()}
    derived = []
    for name, (numerator, divisor) in find_ratio_parts(kind, tuple(values)).items():
        if (value := values[numerator]) and (cpu_s := values[divisor]):
            derived.append(Measurement(name, value / cpu_s, find_metric(kind, name).ratio_source))
    if search is not None and search.ended_by is SearchLimit.CEILING and search.p50_s is not None:
        derived.append(Measurement(CEILING_LATENCY.name, search.p50_s, "the latency probe"))
    return derived


_FIRST_RELEASE = RunConditions(0.0, "", {}, {})


def _read_setup(run: StoredRun, phase: StoredPhase, tools_by_image: Mapping[str, Mapping[str, str]]) -> Setup:
    conditions, name = run.conditions or _FIRST_RELEASE, phase.phase
    # A run that could not read its tools' versions has those that were read for its image.
    versions = conditions.tools or tools_by_image.get(conditions.image, {})
    tools = []
    for tool in WORKLOADS_BY_KIND[phase.kind].tracking.tools if phase.kind in WORKLOADS_BY_KIND else ():
        version = versions.get(tool) or f"of image {conditions.image or '?'}"
        tools.append(f"{tool} {version}")
    return Setup(
        run.version,
        run.plan,
        conditions.loads.get(name, ""),
        ", ".join(tools),
        conditions.probe_rate_per_s,
        conditions.fills.get(name),
        conditions.searches.get(name),
        conditions.nodes.get(name, ()),
    )


@dataclass(slots=True)
class SeriesComparer:
    """Says how two runs of a phase differ. It reads a run's snapshot only if the loaded nodes have changed."""

    read_snapshot: Callable[[StoredRun], ConfigSnapshot]
    _hardware: dict[str, NodeHardware | None] = field(default_factory=dict, init=False)

    def describe_break(self, old: PhaseRun, new: PhaseRun) -> str:
        """Return why the runs are in different series, or ""."""
        if old.setup is new.setup:
            return ""
        if reason := _describe_changed_load(old.setup, new.setup):
            return reason
        if old.setup.search and new.setup.search:
            # A search's nodes follow etcd's leader. Only its answer can say whether they matter.
            return _describe_changed_search(old.setup.search, new.setup.search)
        if not old.setup.nodes or not new.setup.nodes or self._has_like_nodes(old, new):
            return ""
        old_nodes, new_nodes = format_name_list(old.setup.nodes), format_name_list(new.setup.nodes)
        return f"the loaded nodes changed from {old_nodes} to {new_nodes}, of another number or size, or an unknown one"

    def list_passed_over_nodes(self, old: PhaseRun, new: PhaseRun) -> list[str]:
        """Return the nodes that only `old` loaded, although they were still in the cluster of `new`."""
        missing = [node for node in old.setup.nodes if node not in new.setup.nodes]
        if not missing or new.setup.search:
            return []
        groups = self.read_snapshot(new.run)
        present = {node for group in groups if group.topic is ConfigTopic.NODE for node in group.nodes}
        # Without a list of the cluster's nodes, none is known to have left (I11).
        return [node for node in missing if node in present or not present]

    def _has_like_nodes(self, old: PhaseRun, new: PhaseRun) -> bool:
        unmatched = [self._read_hardware(new.run, node) for node in new.setup.nodes if node not in old.setup.nodes]
        for node in set(old.setup.nodes).difference(new.setup.nodes):
            hardware = self._read_hardware(old.run, node)
            # A node whose hardware is unknown is like no other (I11).
            alike = [other for other in unmatched if hardware and other and hardware.is_like(other)]
            if not alike:
                return False
            unmatched.remove(alike[0])
        return not unmatched

    def _read_hardware(self, run: StoredRun, node: str) -> NodeHardware | None:
        if node not in self._hardware:
            self._hardware[node] = parse_hardware(self.read_snapshot(run), node)
        return self._hardware[node]


def _describe_changed_load(old: Setup, new: Setup) -> str:
    if old.probe_rate_per_s != new.probe_rate_per_s:
        rates = f"from {old.probe_rate_per_s:g} to {new.probe_rate_per_s:g}"
        return f"the latency probe's load changed {rates} requests/s per API server"
    if old.tools != new.tools:
        return f"{old.tools} was replaced by {new.tools}"
    if old.fill and new.fill and old.fill.max_pods != new.fill.max_pods:
        return (
            f"the node's maxPods changed from {format_number(old.fill.max_pods)} to {format_number(new.fill.max_pods)}"
        )
    if old.fill and new.fill and old.fill != new.fill:
        rates = f"from {format_number(old.fill.starts_per_s)} to {format_number(new.fill.starts_per_s)}"
        return f"the fill's limit changed {rates} starts a second"
    if bool(old.load) != bool(new.load):
        # The first release stored only a digest of its whole plan.
        return "another release of stressor ran another plan" if old.plan != new.plan else ""
    # Without an upgrade, a changed load is only a possible cause: a level that is relative to the node changes with it.
    if old.version != new.version and old.load != new.load and not new.search:
        return f"its load changed with the upgrade of stressor from {old.version} to {new.version}"
    return ""


def _describe_changed_search(old: SearchConditions, new: SearchConditions) -> str:
    if old.method and new.method and old.method is not new.method:
        return f"stressor's search method changed from {old.method} to {new.method}"
    if old.probe_rate_per_s != new.probe_rate_per_s:
        return "the latency probe's rate during the search changed"
    if (old.objective, old.judged) != (new.objective, new.judged):
        old_objective, new_objective = (format_objective(search.objective, search.judged) for search in (old, new))
        return f"the objective changed from {old_objective} to {new_objective}"
    if old.kind != new.kind:
        return f"the load generator changed from {old.kind} to {new.kind}"
    if old.params != new.params:
        changed = {name for name, _ in old.params.items() ^ new.params.items()}
        return f"the load's parameters changed: {format_name_list(sorted(changed))}"
    if len(old.nodes) != len(new.nodes):
        return f"the number of loaded nodes changed from {len(old.nodes)} to {len(new.nodes)}"
    return ""


def list_other_causes(old: SearchConditions, new: SearchConditions) -> Iterator[str]:
    """Yield why a lower answer does not show that the same load achieved less on the same node."""
    if set(old.nodes) != set(new.nodes):
        yield f"it loaded {format_name_list(new.nodes)} instead of {format_name_list(old.nodes)}"
    if new.ended_by is SearchLimit.CEILING and not math.isclose(old.ceiling, new.ceiling, rel_tol=CEILING_TOLERANCE):
        old_ceiling, new_ceiling = (format_amount(search.ceiling, search.unit) for search in (old, new))
        yield f"its ceiling changed from {old_ceiling} to {new_ceiling}"
    # In a fill, the node sets the pace.
    if new.ended_by is SearchLimit.GENERATOR and new.method is not SearchMethod.FILL:
        yield "the load generator ended the search"
    if new.ended_by is SearchLimit.NOT_MEASURED:
        yield "the search could not measure a higher level"
    if new.is_disturbed:
        yield "stalls disturbed the search"
