"""Say when a soak used so little of the nodes that its PASS shows little about a busy cluster (I12)."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass

from stressor.access.kube.model import NodeFacts
from stressor.base.common.codes import Code
from stressor.base.common.need import holds_need
from stressor.base.common.results import Finding
from stressor.base.common.units import format_number
from stressor.base.model.outcomes import Verdict
from stressor.measure.soak import spec
from stressor.measure.soak.events import has_polls
from stressor.measure.soak.events_model import SIZES_TOPIC
from stressor.measure.workloads.base import cpu_stress, memory_stress
from stressor.measure.workloads.base.analysis import PhaseEvidence, StepEvidence, get_number

LIGHT_SHARE = 0.15
"""Our own choice. The default load is a little over a tenth of a node with two cores."""
HEAVIER_LOAD = ("params.cpu=50%", "params.bytes=50%")


@dataclass(frozen=True, slots=True)
class LoadNote:
    """`label` is for the headline. It is empty if the load was not light."""

    label: str = ""
    findings: tuple[Finding, ...] = ()


@dataclass(frozen=True, slots=True)
class _LoadShares:
    cpu: float
    memory: float
    loaded_count: int
    node_count: int

    @property
    def highest(self) -> float:
        return max(self.cpu, self.memory)


def sum_node_sizes(nodes: Mapping[str, NodeFacts], loaded: Collection[str]) -> Mapping[str, object]:
    """Build the fact of what is allocatable on the loaded nodes and all usable workers. It is empty if unknown."""
    if any(host not in nodes for host in loaded):
        return {}
    count, cpu_cores, memory_bytes = 0, 0.0, 0
    for host, node in nodes.items():
        is_usable_worker = node.ready and not node.unschedulable and not node.is_control_plane_or_etcd
        if host not in loaded and not is_usable_worker:
            continue
        if node.cpu_cores is None or node.memory_bytes is None:
            return {}
        count += 1
        cpu_cores += node.cpu_cores
        memory_bytes += node.memory_bytes
    return {"nodes": count, "cpu_cores": cpu_cores, "memory_bytes": memory_bytes}


def evaluate_load_size(phase: PhaseEvidence) -> LoadNote:
    """The load is light if every step stayed below LIGHT_SHARE of both CPU and memory. Older runs get no note."""
    steps = [step for step in phase.steps if step.held is not None and has_polls(step)]
    measured = [shares for shares in map(_measure_shares, steps) if shares is not None]
    # The requirements chose the load of a need, and its verdict names it.
    if not steps or holds_need(steps[0].params) or any(shares.highest >= LIGHT_SHARE for shares in measured):
        return LoadNote()
    if len(measured) < len(steps):
        text = "the nodes' sizes are unknown, so the load may have been a small share of them"
        advice = "compare it with Allocatable in `kubectl describe nodes`"
        return LoadNote("node sizes unknown", (Finding(Verdict.PASS, text, advice, code=Code.SOAK_LOAD_UNKNOWN),))
    heaviest = max(measured, key=lambda shares: shares.highest)
    return LoadNote("light load", (_report_light_load(heaviest),))


def _measure_shares(step: StepEvidence) -> _LoadShares | None:
    sizes = step.get_first_fact(SIZES_TOPIC)
    node_count, cpu_cores, memory_bytes = (get_number(sizes, key) for key in ("nodes", "cpu_cores", "memory_bytes"))
    if not node_count or not cpu_cores or not memory_bytes:
        return None
    params = {name: value for name, value in step.params.items() if isinstance(value, str | int | float)}
    try:
        busy_cores = cpu_stress.SCALE.measure_params({**spec.DEFAULTS, **params})
        held_bytes = memory_stress.get_requirements(params).held_bytes
    except ValueError:
        return None
    count = len(step.nodes)
    return _LoadShares(count * busy_cores / cpu_cores, count * held_bytes / memory_bytes, count, int(node_count))


def _report_light_load(shares: _LoadShares) -> Finding:
    cpu, memory = format_number(100 * shares.cpu, 2), format_number(100 * shares.memory, 2)
    text = (
        f"light load: {cpu}% of the nodes' CPU and {memory}% of their memory (both below {LIGHT_SHARE:.0%}), "
        f"on {shares.loaded_count} of {shares.node_count} nodes"
    )
    advice = "raise the levels, or take them from a run that reached more (`--levels-from RUN`)"
    if shares.loaded_count / shares.node_count / 2 < LIGHT_SHARE:
        # Even half of each loaded node would be light.
        advice = f"add workers to the inventory and the placement, then {advice}"
    return Finding(Verdict.PASS, text, advice, code=Code.SOAK_LIGHT_LOAD, settings=HEAVIER_LOAD)
