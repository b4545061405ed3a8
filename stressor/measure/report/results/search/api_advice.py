"""What ended a search of the API rate, and the settings with which the next one can go higher."""

import math
from dataclasses import dataclass, replace

from stressor.base.common.results import Capacity
from stressor.base.common.search_results import ApiLimit, SearchLimit, SearchSummary, TrialPurpose
from stressor.base.common.units import format_amount, parse_quantity, try_parse_size
from stressor.base.model.plans import Plan, Ramp, RampStopReason, Step
from stressor.engine.controller.capacity.credit import compute_shortest_s
from stressor.engine.journal.reader import Journal
from stressor.engine.journal.records import RecordKind
from stressor.engine.signals.etcd import DB_SIZE_SIGNAL
from stressor.measure.report.replay.run import replay_journal
from stressor.measure.workloads.api_distributed import budget, spec
from stressor.measure.workloads.base.search_result import CONFIRMING_PURPOSES
from stressor.safety.cluster.config_snapshot import ConfigTopic, deserialize_snapshot

CEILING_FACTOR = 4
"""That adds only seven short rises, and one run then covers a limit that lies at or above twice the ceiling."""
MIN_GAIN_FACTOR = 1.1
"""A rise of under a tenth is not worth a run."""


@dataclass(frozen=True, slots=True)
class ApiAdvice:
    """`settings` are empty if no run can go higher. `obstacle` says what only the operator can change, or is empty."""

    settings: tuple[str, ...] = ()
    obstacle: str = ""


def find_api_limit(capacity: Capacity, search: SearchSummary, ramp: Ramp, step: Step) -> ApiLimit | None:
    """Return None if the evidence shows none of the four, as after one stall or a level that was not measured."""
    load_budget = None if ramp.rules is None else ramp.rules.load_budget
    if capacity.exceeded is not None:
        return ApiLimit.SERVER
    if search.ended_by is SearchLimit.GENERATOR:
        return ApiLimit.GENERATOR
    if search.ended_by is SearchLimit.CEILING:
        if load_budget is None or not step.hold_s:
            return ApiLimit.CEILING
        is_lowered = ramp.levels[-1].value >= budget.compute_highest_ceiling(load_budget, step.hold_s)
        return ApiLimit.ETCD_QUOTA if is_lowered else ApiLimit.CEILING
    if search.stop_reason is RampStopReason.ETCD_SPACE:
        return ApiLimit.ETCD_QUOTA
    if search.stop_reason is RampStopReason.STEP_LIMIT and load_budget is not None and search.last_load is not None:
        rise_s = compute_shortest_s(TrialPurpose.RISE, step.hold_s)
        used = sum(t.value * (step.hold_s if t.purpose in CONFIRMING_PURPOSES else rise_s) for t in search.trials)
        if used + search.last_load * step.hold_s > load_budget:
            return ApiLimit.ETCD_QUOTA
    return None


def find_planned_step(plan: Plan, phase: str) -> Step | None:
    """Return the phase's first step with the parameters that the advice needs, or None if they are damaged."""
    for step in plan.steps:
        if step.phase == phase:
            params = {name: value for name, value in step.params.items() if name in ("pods", "writes")}
            return None if spec.validate_params(params) else replace(step, params=params)
    return None


def advise_higher_rate(limit: ApiLimit, held_per_s: float, ramp: Ramp, step: Step, journal: Journal) -> ApiAdvice:
    """Advise on a search of kind `api_distributed` that confirmed `held_per_s`, and did not find the server's limit."""
    pods, ceiling = spec.get_count(step.params, "pods"), round(ramp.levels[-1].value)
    max_pods = max(pods, _count_usable_pods(step, journal))
    wanted = min(CEILING_FACTOR * ceiling, max_pods * spec.MAX_RATE_PER_S)
    pod_rate_per_s = held_per_s / pods
    if limit is ApiLimit.GENERATOR:
        if max_pods == pods:
            return ApiAdvice(obstacle=_describe_full_generator(step))
        wanted = max(ceiling, min(wanted, round(max_pods * pod_rate_per_s)))
        if ceiling != spec.DEFAULT_CEILING_PER_S:
            wanted = ceiling  # The operator chose this ceiling, and the search has not reached it.
    else:
        pod_rate_per_s = max(pod_rate_per_s, spec.DEFAULT_CEILING_PER_S)
        if wanted < MIN_GAIN_FACTOR * ceiling:
            return ApiAdvice(obstacle=_describe_full_generator(step))

    obstacle = ""
    space = read_etcd_space(ramp, step, journal)
    if space is not None and (space.highest_per_s < wanted or limit is ApiLimit.ETCD_QUOTA):
        obstacle = describe_etcd_space(space, step, wanted)
        wanted = min(wanted, space.highest_per_s)
        if wanted < MIN_GAIN_FACTOR * held_per_s:
            return ApiAdvice(obstacle=obstacle)

    # The search starts at a confirmed rate, so that no load is more than one rise above what the cluster has carried.
    settings = [f"ramp.from={max(spec.MIN_RATE_PER_S, round(held_per_s))}"]
    if wanted > ceiling:
        settings.append(f"ramp.to={wanted}")
    needed_pods = min(max_pods, math.ceil(wanted / pod_rate_per_s))
    # Each pod has a lowest rate, so too many pods would lift the first level far above the confirmed one.
    needed_pods = min(needed_pods, max(pods + 1, math.floor(held_per_s / spec.MIN_RATE_PER_S)))
    if needed_pods > pods:
        settings.append(f"params.pods={needed_pods}")
    return ApiAdvice(tuple(settings), obstacle)


def _count_usable_pods(step: Step, journal: Journal) -> int:
    """Return how many generator pods the node has CPU for. If that is unknown, only the parameter's limit applies."""
    cores_by_node = _read_setting(journal, ConfigTopic.NODE, "allocatable cpu")
    for node in step.nodes:
        if cores := parse_quantity(cores_by_node.get(node)):
            return min(spec.MAX_PODS, math.ceil(cores / spec.GENERATOR_CORES))
    return spec.MAX_PODS


def _describe_full_generator(step: Step) -> str:
    pods = format_amount(spec.get_count(step.params, "pods"), "pods")
    return (
        f"the generator has {pods}, the most that {', '.join(step.nodes)} can use (one for every"
        f" {spec.GENERATOR_CORES} cores, up to {spec.MAX_PODS}): to go higher, place the phase on a faster worker"
    )


@dataclass(frozen=True, slots=True)
class EtcdSpace:
    """etcd's free quota, and the ceiling that planning allows with it. `quota_bytes` is None if it was not recorded."""

    free_bytes: float
    quota_bytes: int | None
    highest_per_s: int


def read_etcd_space(ramp: Ramp, step: Step, journal: Journal) -> EtcdSpace | None:
    """Return the space after the run, whose own writes have used some, or else before it. None: it only reads."""
    write_percent = spec.get_write_percent(step.params)
    if ramp.rules is None or ramp.rules.load_budget is None or not write_percent or not step.hold_s:
        return None
    sizes_bytes = {}
    for (signal, source), readings in journal.digest.series.items():
        if signal == DB_SIZE_SIGNAL and (known_bytes := list(filter(None, readings))):
            sizes_bytes[source] = known_bytes[-1]
    quotas_bytes = []
    for host, quota in _read_setting(journal, ConfigTopic.ETCD, "quota").items():
        if host in sizes_bytes and (quota_bytes := try_parse_size(quota)):
            quotas_bytes.append(quota_bytes)

    bytes_per_request = budget.compute_free_bytes_per_request(write_percent)
    requests = ramp.rules.load_budget
    if quotas_bytes:
        requests = max(0.0, min(quotas_bytes) - max(sizes_bytes.values())) / bytes_per_request
    highest_per_s = budget.compute_highest_ceiling(requests, step.hold_s)
    return EtcdSpace(requests * bytes_per_request, min(quotas_bytes, default=None), highest_per_s)


def describe_etcd_space(space: EtcdSpace, step: Step, wanted_per_s: float) -> str:
    free = format_amount(space.free_bytes, "bytes")
    if space.quota_bytes is None:
        text = f"before the run, {free} of etcd's quota was free"
    else:
        text = f"{free} of etcd's quota of {format_amount(space.quota_bytes, 'bytes')} is free"
    text += f", enough to search up to {space.highest_per_s:,} requests/s"
    if wanted_per_s > space.highest_per_s:
        needed_bytes = budget.compute_needed_free_bytes(wanted_per_s, step.hold_s, spec.get_write_percent(step.params))
        text += f"; {wanted_per_s:,.0f} needs {format_amount(needed_bytes, 'bytes')}"
    return (
        f"{text}: run `stressor etcd compact` and `stressor etcd defrag`, or raise etcd's --quota-backend-bytes,"
        " then measure again"
    )


def _read_setting(journal: Journal, topic: ConfigTopic, name: str) -> dict[str, str]:
    """Return a setting's value by node, as recorded at the start of the run."""
    values: dict[str, str] = {}
    for group in deserialize_snapshot(replay_journal(journal).note_data.get(RecordKind.CONFIG_SNAPSHOT, {})):
        settings = dict(group.settings)
        if group.topic is topic and name in settings:
            values.update(dict.fromkeys(group.nodes, settings[name]))
    return values
