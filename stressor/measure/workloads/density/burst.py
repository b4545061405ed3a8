"""Read the pods of one step, and evaluate their startup latency from API timestamps.

Each stage has a separate verdict, so a slow kubelet or network is never blamed on the scheduler.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from stressor.access.kube.pull_events import ImageState
from stressor.base.common.results import BurstStage, BurstStartup, Finding, Measurement, PhaseResult
from stressor.base.common.units import format_number
from stressor.base.common.verdict import merge_verdicts
from stressor.base.model.outcomes import Verdict
from stressor.measure.workloads.base.analysis import (
    PhaseEvidence,
    StepEvidence,
    TimeWindow,
    describe_leader_change,
    get_number,
)
from stressor.measure.workloads.base.metric import HIGHER, PERCENTILE, Metric
from stressor.measure.workloads.base.start_metrics import START_TIME
from stressor.measure.workloads.density.spec import DEFAULT_STARTUP_LIMIT_S
from stressor.measure.workloads.density.startup_latency import (
    IMAGE_TOPIC,
    MAX_CLOCK_OFFSET_S,
    PodStartup,
    StartupStage,
    compute_median_rate,
    compute_start_rates,
    estimate_clock_offsets_s,
    measure_kubelet_stage,
    measure_scheduler_stage,
    split_kubelet_stage,
)
from stressor.measure.workloads.density.watched_stages import QUANTILES

START_WINDOW_S = 60.0
"""A pod may start up to this long after its Job was created (enforced by the entrypoint)."""
_SOURCES = {
    "scheduler": "API stamps of 1 s",
    "kubelet": "API and node stamps of 1 s",
    "sandbox": "API and node stamps of 1 s",
    "container": "node stamps of 1 s",
}
COMPONENTS = {"scheduler": "the scheduler", "kubelet": "kubelet, runtime and network"}
STAGE_QUANTILES = {
    (stage, name): Metric(
        f"{stage}_{name}_s", HIGHER, PERCENTILE, decides=stage in COMPONENTS and name == "p50", replaced_by=START_TIME
    )
    for stage in _SOURCES
    for name in QUANTILES
}
"""These decide only without a watch: a timestamp jumps by a whole second, which looks like a change."""
ADVICE = {
    "scheduler": "check the scheduler's log, and measure etcd writes with a control-plane phase",
    "kubelet": "on a node, check the kubelet and CNI logs and the container runtime's disk",
}


@dataclass(frozen=True, slots=True)
class Burst:
    """The pods of one step. `late_s` has the reporting delay of each node that reports late."""

    step: StepEvidence
    pods: tuple[PodStartup, ...]
    expected: int
    invalid_reasons: tuple[str, ...]
    late_s: Mapping[str, float]

    @property
    def limit_s(self) -> float:
        """The pod startup SLO (sig-scalability) is a p99 of 5 s overall, with images present. A burst is harder than
        the churn that it assumes, so for written steps the limit applies to the p50 of each stage."""
        return get_number(self.step.params, "startup_limit_s") or DEFAULT_STARTUP_LIMIT_S


@dataclass(frozen=True, slots=True)
class _StageResult:
    """A startup stage with its verdict, and the reason for an UNKNOWN."""

    stage: StartupStage
    verdict: Verdict
    reason: str = ""


def select_largest_burst(bursts: Sequence[Burst]) -> Burst:
    """Return the largest valid burst, or else the largest."""
    return max([entry for entry in bursts if not entry.invalid_reasons] or bursts, key=lambda entry: entry.expected)


def evaluate_timestamps(phase: PhaseEvidence, burst: Burst) -> PhaseResult:
    """Evaluate one burst stage by stage from its API timestamps. The result leaves out whether the burst is valid."""
    limit_s = burst.limit_s
    stages = tuple(_evaluate_stage(burst, stage, limit_s) for stage in _measure_stages(burst))
    rates = compute_start_rates(_select_pods_without_pull(burst))
    scheduler, kubelet = (BurstStage(entry.verdict, entry.stage.get_quantile(0.5)) for entry in stages)
    node_count = len(burst.step.nodes)
    return PhaseResult(
        phase=phase.phase,
        kind=phase.kind,
        verdict=merge_verdicts(entry.verdict for entry in stages),
        measured=_summarize_stages(stages, compute_median_rate(rates)),
        limit=f"p50 under {limit_s:g} s per stage, API ready",
        bottleneck=name_slow_stages({entry.stage.name: entry.verdict for entry in stages}),
        confidence=f"{len(burst.pods)} of {burst.expected} pods, 1 s resolution",
        measurements=(*_measure_quantiles(burst), _measure_start_rate(burst, rates)),
        reasons=tuple(entry.reason for entry in stages if entry.reason),
        findings=tuple(_report_slow_stages(stages, limit_s)),
        burst=BurstStartup(burst.expected // max(1, node_count), node_count, limit_s, scheduler, kubelet),
    )


def name_slow_stages(verdicts: Mapping[str, Verdict]) -> str:
    """Name the components of the stages that failed. `verdicts` are by stage."""
    return "; ".join(COMPONENTS[stage] for stage, verdict in verdicts.items() if verdict is Verdict.FAIL)


def report_nodes(burst: Burst) -> Iterator[Finding]:
    """Report kubelets that report late, and how many such pods the nodes had room for."""
    yield from _report_late_kubelets(burst)
    yield from _report_capacity(read_capacities(burst.step))


def read_burst(phase: PhaseEvidence, step: StepEvidence) -> Burst:
    records: dict[tuple[str, str], Mapping[str, object]] = {}
    per_node = 0
    for data in step.get_facts("pods"):
        pods = data.get("pods")
        per_node = max(per_node, int(get_number(data, "expected") or 0))
        for name, record in pods.items() if isinstance(pods, Mapping) else ():
            records[str(data.get("node")), str(name)] = record if isinstance(record, Mapping) else {}
    startups = tuple(_parse_startup(node, record) for (node, _), record in records.items())
    invalid = tuple(_find_invalid_reasons(phase, step, startups))
    return Burst(step, startups, per_node * len(step.nodes), invalid, _find_reporting_delays_s(startups))


def _parse_startup(node: str, record: Mapping[str, object]) -> PodStartup:
    events = ("created", "scheduled", "networked", "started", "created_seen", "started_seen")
    return PodStartup(node, *(get_number(record, f"{event}_unix_s") for event in events))


def _find_invalid_reasons(phase: PhaseEvidence, step: StepEvidence, pods: tuple[PodStartup, ...]) -> Iterator[str]:
    """Only startup is measured, so later pod failures do not matter. But pods that completed unseen by their node's
    guard ran elsewhere, and a preempted pod ends its whole Job, with the pods that had yet to start."""
    if step.stopped:
        yield "the run was stopped during this step"
    if not pods:
        yield "the API showed none of its pods"
    for result in step.results:
        if result.is_preempted:
            yield from result.problems
        elif result.verdict is Verdict.PASS and not step.seen.get(result.node):
            yield f"{result.node}: no guard saw the load"
    end_s = step.held.to_s if step.held else step.ordered_s + START_WINDOW_S
    if reason := describe_leader_change(phase, TimeWindow(step.ordered_s, end_s)):
        yield reason


def _measure_stages(burst: Burst) -> tuple[StartupStage, StartupStage]:
    scheduler = measure_scheduler_stage(burst.pods, burst.expected)
    return scheduler, measure_kubelet_stage(_select_pods_without_pull(burst), burst.expected)


def _select_pods_without_pull(burst: Burst) -> tuple[PodStartup, ...]:
    """Return no pods if an image pull may be included, to keep pull times out of measurements and history."""
    return () if describe_image_pulls(burst.step) else burst.pods


def _evaluate_stage(burst: Burst, stage: StartupStage, limit_s: float) -> _StageResult:
    if stage.name == "kubelet" and (reason := describe_image_pulls(burst.step)):
        return _StageResult(stage, Verdict.UNKNOWN, reason)
    if not stage.has_majority:
        reason = f"{len(stage.durations_s)} of {stage.expected} pods got past {COMPONENTS[stage.name]}"
        return _StageResult(stage, Verdict.UNKNOWN, reason)
    if stage.name == "kubelet" and (reason := _describe_clock_offsets(burst)):
        return _StageResult(stage, Verdict.UNKNOWN, reason)
    p50_s, lag_s = stage.get_quantile(0.5) or 0.0, _get_stage_lag_s(burst, stage)
    if p50_s - stage.error_s <= limit_s < p50_s + stage.error_s + lag_s:
        took = f"p50 for {COMPONENTS[stage.name]} is {_format_seconds(p50_s)}"
        error_s = stage.error_s + lag_s
        reason = f"{took}, give or take {error_s:.0f} s: too close to the limit of {limit_s:g} s to decide"
        return _StageResult(stage, Verdict.UNKNOWN, reason)
    return _StageResult(stage, Verdict.FAIL if p50_s > limit_s else Verdict.PASS)


def describe_image_pulls(step: StepEvidence) -> str:
    """Describe the nodes whose pods may have waited for a pull. Any report of a pull takes precedence. Journals without
    image facts predate this check."""
    states_by_node: dict[str, set[str]] = {}
    for nodes in (data.get("nodes") for data in step.get_facts(IMAGE_TOPIC)):
        for node, image in nodes.items() if isinstance(nodes, Mapping) else ():
            states_by_node.setdefault(node, set()).add(str(image))
    if pulled := ", ".join(node for node, states in states_by_node.items() if ImageState.PULLED in states):
        return f"the image was pulled on {pulled}, which inflates kubelet latency: run `stressor pull` first"
    if unknown := ", ".join(node for node, states in states_by_node.items() if ImageState.PRESENT not in states):
        return f"whether the image was pulled on {unknown} is unknown: run `stressor pull` first"
    return ""


def _describe_clock_offsets(burst: Burst) -> str:
    """Describe the nodes whose clocks differ too much from the API servers'."""
    skewed = {
        node: offset_s
        for node, offset_s in estimate_clock_offsets_s(burst.pods).items()
        if abs(offset_s) > MAX_CLOCK_OFFSET_S and node not in burst.late_s
    }
    if not skewed:
        return ""
    offsets = ", ".join(f"{node} {offset_s:+.0f} s" for node, offset_s in sorted(skewed.items()))
    return f"kubelet latency is invalid because node clocks differ from the API servers': {offsets}"


def _find_reporting_delays_s(pods: tuple[PodStartup, ...]) -> dict[str, float]:
    """Return the delay of each node whose timestamps are seen late.

    The cause is a starved kubelet or a clock that is behind. The latter only makes a stage look shorter, so it still
    counts, unless a pod appears to have started before it was scheduled.
    """
    behind = {
        pod.node for pod in pods if any(s < -MAX_CLOCK_OFFSET_S for s in measure_kubelet_stage((pod,), 1).durations_s)
    }
    offsets = estimate_clock_offsets_s(pods).items()
    return {node: -offset_s for node, offset_s in offsets if offset_s < -MAX_CLOCK_OFFSET_S and node not in behind}


def _get_stage_lag_s(burst: Burst, stage: StartupStage) -> float:
    """Return the extra uncertainty that late reporting adds to a stage."""
    return max(burst.late_s.values(), default=0.0) if stage.name in ("kubelet", "sandbox") else 0.0


def _report_late_kubelets(burst: Burst) -> Iterator[Finding]:
    if late_s := burst.late_s:
        delays = ", ".join(f"{node} by {delay_s:.0f} s" for node, delay_s in sorted(late_s.items()))
        text = f"kubelets report late, or their clocks are behind and startup took longer than shown: {delays}"
        yield Finding(
            Verdict.UNKNOWN, text, "run `stressor preflight --only clock` to find out", code="kubelet-reports-late"
        )


def _summarize_stages(stages: tuple[_StageResult, ...], rate_per_s: float | None) -> str:
    cells = [f"{result.stage.name} p50 {_format_seconds(result.stage.get_quantile(0.5))}" for result in stages]
    if rate_per_s is not None:
        cells.append(f"{format_number(rate_per_s, 2)} pods/s per node")
    return ", ".join(cells)


def _format_seconds(value: float | None) -> str:
    """Timestamps are truncated to seconds, so 0 means under 1 s."""
    if value is None:
        return "unknown"
    return f"{value:g} s" if value else "under 1 s"


def _measure_quantiles(burst: Burst) -> Iterator[Measurement]:
    for stage in (*_measure_stages(burst), *split_kubelet_stage(_select_pods_without_pull(burst), burst.expected)):
        for name, share in QUANTILES.items():
            value = stage.get_quantile(share)
            yield Measurement(
                name=STAGE_QUANTILES[stage.name, name].name,
                value=value,
                source=_SOURCES[stage.name],
                n=len(stage.durations_s),
                expected=stage.expected,
                low=None if value is None else max(0.0, value - stage.error_s),
                high=None if value is None else value + stage.error_s + _get_stage_lag_s(burst, stage),
            )


def _measure_start_rate(burst: Burst, rates: Mapping[str, float]) -> Measurement:
    """Measure pods per second. The interval runs from the slowest node to the fastest."""
    return Measurement(
        name="node_pods_per_s",
        value=compute_median_rate(rates),
        source="node stamps of 1 s",
        n=len(rates),
        expected=len(burst.step.nodes),
        low=min(rates.values(), default=None),
        high=max(rates.values(), default=None),
    )


def _report_slow_stages(stages: tuple[_StageResult, ...], limit_s: float) -> Iterator[Finding]:
    for result in stages:
        if result.verdict is not Verdict.FAIL:
            continue
        others = (
            f"; {COMPONENTS[other.stage.name]}: {_format_seconds(other.stage.get_quantile(0.5))}, not slow"
            for other in stages
            if other.verdict is Verdict.PASS
        )
        took = _format_seconds(result.stage.get_quantile(0.5))
        text = f"{COMPONENTS[result.stage.name]}: p50 {took} (limit {limit_s:g} s){''.join(others)}"
        yield Finding(Verdict.FAIL, text, ADVICE[result.stage.name], code=f"{result.stage.name}-startup-slow")


def read_capacities(step: StepEvidence) -> Mapping[str, tuple[int, str]]:
    """Return, by node, the pod capacity before the step and the limiting resource."""
    records = step.get_facts("ceiling")
    return {str(data.get("node")): (int(get_number(data, "pods") or 0), str(data.get("binds"))) for data in records}


def _report_capacity(capacities: Mapping[str, tuple[int, str]]) -> Iterator[Finding]:
    if capacities:
        node, (pods, resource) = min(capacities.items(), key=lambda item: item[1])
        total = sum(pods for pods, _ in capacities.values())
        text = f"capacity was {total} such pods; lowest on {node} with {pods}, limited by {resource}"
        yield Finding(Verdict.PASS, text, code="pod-capacity")
