"""Check capacity for a plan: quotas, limit ranges, node resources, memory and journal space.

A run's namespace is new, so other quotas apply only if automation adds them to every namespace. That cannot be queried;
an identical quota in three or more namespaces is taken as evidence. OpenShift cluster quotas apply even before the
namespace exists.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from stressor.access.kube.capacity import FreeResources, compute_pod_capacity
from stressor.access.kube.job import (
    LoadRequirements,
    build_job_manifest,
    build_namespace_manifests,
    get_ephemeral_limit_bytes,
)
from stressor.access.kube.model import LimitFacts, LimitRangeFacts, QuotaFacts
from stressor.access.kube.taints import list_tolerations
from stressor.base.common.checks import Check, CheckFinding, CheckLevel, HostReading, build_script_argv
from stressor.base.common.framing import parse_unsigned_int
from stressor.base.common.units import format_number
from stressor.base.model.hosts import Host, Taint
from stressor.base.model.plans import Plan, Step
from stressor.base.model.signals import ProbeVerb
from stressor.engine.controller.parts import expand_parts, list_part_steps
from stressor.engine.journal.records import STEADY_AFTER_S
from stressor.measure.registry import count_step_jobs, count_step_pods, get_workload, is_podless_step, size_pod
from stressor.measure.workloads.base import disk_job
from stressor.measure.workloads.base.analysis import READYZ_LATENCY_SIGNAL
from stressor.measure.workloads.base.need_params import read_layout, split_by_node
from stressor.measure.workloads.base.soak_part import STAGE
from stressor.safety.kubelet.limits import compute_memory_reserve_bytes

QUOTA_CHECK = "quotas"
_QUOTA = Check(QUOTA_CHECK)
_SOAK_LOAD_PODS = 4
"""Beside its idle pods, a soak has its own pod, its network pod, the API generator and a pod of its churn."""
DEFAULT_QUOTA_MIN_COPIES = 3
"""An identical quota in this many namespaces suggests automation. Two copies may be manual."""
_SCOPE_COUNTS_LOAD: Mapping[str, bool] = {
    "Terminating": True,
    "NotBestEffort": True,
    "NotTerminating": False,
    "BestEffort": False,
    "CrossNamespacePodAffinity": False,
}
"""Whether each quota scope counts load pods, which have a deadline and resource requests."""
_RUN_QUOTA_NAME = "stressor"
"""Name of the quota in each run's namespace. Copies from earlier runs do not indicate automation."""
_TOLERANCE = 1e-6
"""Tolerance for float sums. Kubernetes counts in millicores and bytes."""
_DESCRIBE_COMMANDS = {"quota": "kubectl describe quota --all-namespaces", "range": "kubectl describe limits -A"}


@dataclass(frozen=True, slots=True)
class StepDemand:
    """One step's `pods` on each of `nodes` (inventory names). `may_wait` allows more pods than fit.

    Steps run one at a time, but the objects of all steps remain until cleanup. `paced_param` sets the size of a
    step with paced pods, which cannot wait.
    """

    index: int
    nodes: tuple[str, ...]
    pod: LoadRequirements
    pods: int = 1
    may_wait: bool = False
    phase: str = "PHASE"
    is_ramp: bool = False
    is_soak_part: bool = False
    is_spare: bool = False
    """A spare step equals an earlier one, so it only adds to the number of objects."""
    paced_param: str = ""
    is_stage: bool = False
    is_placed: bool = False
    """Planning has put these pods where they fit."""


@dataclass(frozen=True, slots=True)
class NodeCapacity:
    """A load node's allocatable and requested resources; None if unknown. `free` is the difference."""

    host: str
    node: str
    cpu_cores: float | None
    memory_bytes: float | None
    cpu_requested_cores: float | None
    memory_requested_bytes: float | None
    free: FreeResources | None = None


@dataclass(frozen=True, slots=True)
class _Violation:
    """A reason why a quota or limit range rejects the plan. `is_certain` is false if a value is unknown."""

    text: str
    is_certain: bool = True


def check_quotas(
    steps: Sequence[StepDemand], quotas: Sequence[QuotaFacts], ranges: Sequence[LimitRangeFacts], *, run_namespace: str
) -> tuple[CheckFinding, ...]:
    """FAIL if a quota or limit range in the run's namespace would reject a pod, Job or claim.

    WARN if a value is unknown, or if the rule is only likely to be added there.
    """
    if not steps:
        return (_QUOTA.skip("no phase file given, so quotas were not checked"),)
    findings = _find_quota_problems(steps, quotas, ranges, run_namespace)
    phases = list(dict.fromkeys(step.phase for step in steps))
    oversized_phases = []
    for phase in phases:
        own_steps = [step for step in steps if step.phase == phase]
        if any(f.code == "quota-exceeded" for f in _find_quota_problems(own_steps, quotas, ranges, run_namespace)):
            oversized_phases.append(phase)
    # Objects add up, so the phases may exceed a quota only together. Only the operator knows which load to give up.
    settings = tuple(f"{phase}.params.KEY=VALUE" for phase in oversized_phases or phases)
    findings = tuple(replace(f, settings=settings) if f.code == "quota-exceeded" else f for f in findings)
    text = "no quota or limit range blocks the plan"
    return findings or (_QUOTA.ok(text),)


def _find_quota_problems(
    steps: Sequence[StepDemand], quotas: Sequence[QuotaFacts], ranges: Sequence[LimitRangeFacts], run_namespace: str
) -> tuple[CheckFinding, ...]:
    return (*_check_resource_quotas(steps, quotas, run_namespace), *_check_limit_ranges(steps, ranges, run_namespace))


def report_unreadable_quotas(reason: str) -> tuple[CheckFinding, ...]:
    """WARN that quotas or limit ranges could not be listed. A pod that a quota rejects does no harm."""
    reason = f"quotas and limit ranges: {reason}"
    return (_QUOTA.warn_unknown(reason, "kubectl auth can-i list resourcequotas -A", code="quotas-unknown"),)


def _check_resource_quotas(
    steps: Sequence[StepDemand], quotas: Sequence[QuotaFacts], run_namespace: str
) -> Iterator[CheckFinding]:
    demand = _compute_peak_usage(steps)
    identical: dict[object, list[QuotaFacts]] = defaultdict(list)
    for quota in quotas:
        if quota.namespace in ("", run_namespace):
            name = f"quota {quota.name}" if quota.namespace else f"cluster quota {quota.name}"
            violations = _find_quota_violations(quota.hard, quota.used, demand, quota.scopes)
            yield from _report_violations(name, violations, _DESCRIBE_COMMANDS["quota"])
        elif quota.name != _RUN_QUOTA_NAME:
            key = (quota.name, tuple(sorted(quota.hard.items(), key=str)), quota.scopes)
            identical[key].append(quota)
    for group in identical.values():
        if len(group) >= DEFAULT_QUOTA_MIN_COPIES:
            empty = dict.fromkeys(group[0].hard, 0.0)
            violations = _find_quota_violations(group[0].hard, empty, demand, group[0].scopes)
            yield from _report_default_violations("quota", group[0].name, len(group), violations)


def _check_limit_ranges(
    steps: Sequence[StepDemand], ranges: Sequence[LimitRangeFacts], run_namespace: str
) -> Iterator[CheckFinding]:
    identical: dict[object, list[LimitRangeFacts]] = defaultdict(list)
    for limit_range in ranges:
        if limit_range.namespace == run_namespace:
            name = f"limit range {limit_range.name}"
            yield from _report_violations(name, _find_range_violations(steps, limit_range), _DESCRIBE_COMMANDS["range"])
        else:
            identical[limit_range.name, str(limit_range.limits)].append(limit_range)
    for group in identical.values():
        if len(group) >= DEFAULT_QUOTA_MIN_COPIES:
            violations = _find_range_violations(steps, group[0])
            yield from _report_default_violations("limit range", group[0].name, len(group), violations)


def _report_violations(name: str, violations: Iterator[_Violation], describe_command: str) -> Iterator[CheckFinding]:
    for violation in violations:
        text = f"{name}: {violation.text}"
        if violation.is_certain:
            remedy = f"raise it, or lower the load with --set PHASE.params.KEY=VALUE; see `{describe_command}`"
            yield _QUOTA.fail(text, remedy, code="quota-exceeded")
        else:
            yield _QUOTA.warn_unknown(text, describe_command, code="quota-usage-unknown")


def _report_default_violations(
    kind: str, name: str, count: int, violations: Iterator[_Violation]
) -> Iterator[CheckFinding]:
    for violation in violations:
        text = f"{kind} {name} is in {count} namespaces and may be added to the run's: "
        text += violation.text
        remedy = (
            "exempt namespaces with the label stressor.dev/run from that rule, add a label that it exempts to"
            " stressor_namespace_labels, or lower the load with --set PHASE.params.KEY=VALUE"
        )
        if violation.is_certain:
            yield _QUOTA.warn(text, remedy, code="default-quota-exceeded")
        else:
            yield _QUOTA.warn_unknown(text, remedy, code="default-quota-unknown")


def _compute_peak_usage(steps: Sequence[StepDemand]) -> Mapping[str, float]:
    """Return the plan's peak usage by quota resource name. Finished pods count only as objects."""
    peak: dict[str, float] = defaultdict(float)
    total: dict[str, float] = defaultdict(float)
    by_step: dict[tuple[int, str], float] = defaultdict(float)
    for step in steps:
        pods = len(step.nodes) * step.pods
        for name, value in _get_compute_usage(step.pod).items():
            # The parts of a step share its index, and run at the same time.
            by_step[step.index, name] += pods * value
            peak[name] = max(peak[name], by_step[step.index, name])
        total["count/jobs.batch"] += len(step.nodes)
        for name, value in _get_object_usage(step.pod).items():
            total[name] += pods * value
    return {**peak, **total}


def _get_compute_usage(pod: LoadRequirements) -> Mapping[str, float]:
    return {
        "pods": 1.0,
        "cpu": pod.cpu_request_cores,
        "requests.cpu": pod.cpu_request_cores,
        "limits.cpu": pod.cpu_limit_cores,
        "memory": pod.memory_request_bytes,
        "requests.memory": pod.memory_request_bytes,
        "limits.memory": pod.memory_limit_bytes,
        # A limit without a request also sets the request.
        "ephemeral-storage": get_ephemeral_limit_bytes(pod),
        "requests.ephemeral-storage": get_ephemeral_limit_bytes(pod),
        "limits.ephemeral-storage": get_ephemeral_limit_bytes(pod),
    }


def _get_object_usage(pod: LoadRequirements) -> Mapping[str, float]:
    pods = {"count/pods": 1.0}
    if not pod.claim_bytes:
        return pods
    class_prefix = f"{pod.storage_class or ''}.storageclass.storage.k8s.io/"
    count, size = 1.0, float(pod.claim_bytes)
    return pods | {
        "persistentvolumeclaims": count,
        "count/persistentvolumeclaims": count,
        "requests.storage": size,
        f"{class_prefix}persistentvolumeclaims": count,
        f"{class_prefix}requests.storage": size,
    }


def _find_quota_violations(
    hard: Mapping[str, float | None],
    used: Mapping[str, float | None],
    demand: Mapping[str, float],
    scopes: tuple[str, ...],
) -> Iterator[_Violation]:
    counted = [_SCOPE_COUNTS_LOAD.get(scope.removesuffix(" Exists")) for scope in scopes]
    if False in counted:
        return
    for name in sorted(hard.keys() & demand.keys()):
        limit, in_use, needed = hard[name], used.get(name), demand[name]
        if limit is None or in_use is None:
            yield _Violation(f"{name}: the remaining amount cannot be read", is_certain=False)
        elif needed - (limit - in_use) > _TOLERANCE:
            text = (
                f"{name}: the plan needs {format_number(needed)},"
                f" but only {format_number(limit - in_use)} of {format_number(limit)} remain"
            )
            yield _Violation(text, is_certain=None not in counted)


def _find_range_violations(steps: Sequence[StepDemand], limit_range: LimitRangeFacts) -> Iterator[_Violation]:
    steps = [step for step in steps if not step.is_spare]
    yield from dict.fromkeys(v for step in steps for item in limit_range.limits for v in _check_range_item(item, step))


def _check_range_item(limit: LimitFacts, step: StepDemand) -> Iterator[_Violation]:
    for name, (request, bound) in _get_requests_and_limits(limit.kind, step.pod).items():
        subject = f"{name} of a {limit.kind} of step {step.index}"
        ratio = bound / request if request else 0.0
        max_text, min_text = (
            f"its limit is {format_number(bound)}, the maximum is",
            f"it requests {format_number(request)}, the minimum is",
        )
        ratio_text = f"its limit is {format_number(ratio)} times its request, the maximum is"
        yield from _compare_with_bound(f"{subject}: {max_text}", bound, limit.maximum, name)
        yield from _compare_with_bound(f"{subject}: {ratio_text}", ratio, limit.max_ratio, name)
        yield from _compare_with_bound(f"{subject}: {min_text}", request, limit.minimum, name, lower=True)


def _compare_with_bound(
    prefix: str, value: float, rule: Mapping[str, float | None], name: str, *, lower: bool = False
) -> Iterator[_Violation]:
    if name not in rule:
        return
    bound = rule[name]
    if bound is None:
        yield _Violation(f"{prefix} unreadable", is_certain=False)
        return
    excess = bound - value if lower else value - bound
    if excess > _TOLERANCE:
        yield _Violation(f"{prefix} {format_number(bound)}")


def _get_requests_and_limits(kind: str, pod: LoadRequirements) -> Mapping[str, tuple[float, float]]:
    """Return (request, limit) by resource. A load pod has one container."""
    if kind == "PersistentVolumeClaim":
        return {"storage": (pod.claim_bytes, pod.claim_bytes)} if pod.claim_bytes else {}
    ephemeral = get_ephemeral_limit_bytes(pod)
    return {
        "cpu": (pod.cpu_request_cores, pod.cpu_limit_cores),
        "memory": (pod.memory_request_bytes, pod.memory_limit_bytes),
        "ephemeral-storage": (ephemeral, ephemeral),
    }


def check_node_capacity(steps: Sequence[StepDemand], capacities: Sequence[NodeCapacity]) -> tuple[CheckFinding, ...]:
    """FAIL if a node lacks capacity for the load's requests, because the pod would miss its start time.

    WARN if a value is unknown.
    """
    steps = [step for step in steps if not step.is_spare]
    return tuple(finding for capacity in capacities for finding in _check_node(steps, capacity))


def _check_node(steps: Sequence[StepDemand], capacity: NodeCapacity) -> Iterator[CheckFinding]:
    pods = [step.pod for step in steps if capacity.host in step.nodes]
    if not pods:
        return
    resources = (
        ("CPU", max(p.cpu_request_cores for p in pods), capacity.cpu_cores, capacity.cpu_requested_cores),
        (
            "bytes of memory",
            float(max(p.memory_request_bytes for p in pods)),
            capacity.memory_bytes,
            capacity.memory_requested_bytes,
        ),
    )
    findings = tuple(finding for resource in resources for finding in _check_resource(capacity, *resource))
    findings = findings or tuple(f for s in steps if capacity.host in s.nodes for f in _check_pod_count(capacity, s))
    text = f"node {capacity.node} has capacity for the load's requests"
    yield from findings or (_QUOTA.ok(text, capacity.host),)


def _report_too_many_pods(step: StepDemand, host: str, text: str, max_pods: int) -> CheckFinding:
    """Advise the key that this phase accepts: a ramp and a soak both refuse `params.pods`."""
    if step.is_stage:
        return _QUOTA.fail(text, "lower the highest of --stages, or free pod slots", host, code="pods-do-not-fit")
    if step.paced_param and not step.is_soak_part:
        key = f"{step.phase}.ramp.to" if step.is_ramp else f"{step.phase}.params.{step.paced_param}"
        return replace(
            _QUOTA.fail(text, f"add --set {key}=80%", host, code="pods-do-not-fit"), settings=(f"{key}=80%",)
        )
    level = CheckLevel.WARN if step.may_wait else CheckLevel.FAIL
    setting = f"{step.phase}.params.pods"
    remedy = f"add --set {step.phase}.params.beyond_ceiling=true to let pods wait"
    if step.is_soak_part:
        setting = f"{step.phase}.params.idle_pods"
        remedy = f"add --set {setting}=null to leave them out"
        max_pods -= _SOAK_LOAD_PODS
    finding = _QUOTA.report(level, text, remedy, host, code="pods-do-not-fit")
    # A density phase may set `pods` in each step, and then refuses that option. It always accepts this one.
    wait_setting = f"{step.phase}.params.beyond_ceiling=true"
    if max_pods < 1 and step.is_soak_part:
        return replace(finding, settings=(f"{setting}=null",))
    if max_pods < 1:
        return finding if step.may_wait else replace(finding, settings=(wait_setting,))
    finding = replace(finding, remedy=f"add --set {setting}={max_pods}, or {remedy}")
    if step.is_soak_part:
        return replace(finding, setting=setting, max_value=max_pods)
    return finding if step.may_wait else replace(finding, settings=(wait_setting,))


def _check_pod_count(capacity: NodeCapacity, step: StepDemand) -> Iterator[CheckFinding]:
    """Check that all pods of a multi-pod step fit on the node."""
    if step.pods == 1 or step.is_placed or capacity.free is None:
        return
    pod_capacity = compute_pod_capacity(capacity.free, step.pod.cpu_request_cores, step.pod.memory_request_bytes)
    # A soak's other pods start after its idle ones, and must still find a slot.
    pods = step.pods + (_SOAK_LOAD_PODS if step.is_soak_part and step.paced_param else 0)
    if pod_capacity is not None and pod_capacity.pods < pods:
        text = f"node {capacity.node} fits {pod_capacity.pods} of the {pods} pods of step {step.index}"
        text += f"; bottleneck: {pod_capacity.bottleneck}"
        yield _report_too_many_pods(step, capacity.host, text, pod_capacity.pods)
    elif pod_capacity is None or pod_capacity.unknown:
        missing = " and ".join(pod_capacity.unknown) if pod_capacity else "any resource"
        text = f"pod capacity of node {capacity.node}: could not read {missing}"
        remedy = f"`kubectl describe node {capacity.node}`"
        yield _QUOTA.warn_unknown(text, remedy, capacity.host, code="pod-capacity-unknown")


def _check_resource(
    capacity: NodeCapacity, label: str, needed: float, allocatable: float | None, requested: float | None
) -> Iterator[CheckFinding]:
    remedy = f"`kubectl describe node {capacity.node}`"
    if allocatable is None or requested is None:
        text = f"{label} available on node {capacity.node}"
        yield _QUOTA.warn_unknown(text, remedy, capacity.host, code="node-capacity-unknown")
    elif needed - (allocatable - requested) > _TOLERANCE:
        text = (
            f"node {capacity.node} has {format_number(allocatable - requested)} {label} available,"
            f" but the load requests {format_number(needed)}"
        )
        yield _QUOTA.fail(text, remedy, capacity.host, code="node-capacity-insufficient")


# Load that does not fit in memory only triggers the OOM killer, which may kill etcd, sshd or a guard instead. Such a
# plan is refused regardless of the kubelet's eviction settings.

MEMORY_CHECK = "memory-room"
_MEMORY = Check(MEMORY_CHECK)
_MEMINFO_SCRIPT = "grep -E '^Mem(Total|Available):' /proc/meminfo </dev/null | sed 's/: */=/'"
_MIB = 2**20


@dataclass(frozen=True, slots=True)
class MemoryCheck:
    """Host check for available memory. `held_bytes` is the load's peak memory by host."""

    held_bytes: Mapping[str, int]
    has_parts: bool = False
    NAME = MEMORY_CHECK

    def build_command(self, host: Host) -> tuple[str, ...]:
        return build_script_argv(MEMORY_CHECK, _MEMINFO_SCRIPT)

    def evaluate_reading(self, reading: HostReading) -> tuple[CheckFinding, ...]:
        """FAIL if the load does not fit or available memory is unknown."""
        needed = self.held_bytes.get(reading.host, 0)
        if not needed:
            return (_MEMORY.skip("no memory load on this host", reading.host),)
        total, free = (_parse_meminfo_bytes(reading.facts.get_last(f"Mem{field}")) for field in ("Total", "Available"))
        if total is None or free is None:
            reason = "/proc/meminfo has no MemTotal or MemAvailable"
            return (
                _MEMORY.fail_unknown(reason, "grep Mem /proc/meminfo", reading.host, code="available-memory-unknown"),
            )
        reserve = compute_memory_reserve_bytes(total)
        text = f"the load needs {needed // _MIB} MiB, {free // _MIB} MiB are available"
        if needed + reserve <= free:
            return (_MEMORY.ok(text, reading.host),)
        max_mib = max(0, free - reserve) // _MIB
        remedy = f"set bytes: {max_mib}MiB or less, so that {reserve // _MIB} MiB stay free"
        if self.has_parts:
            excess_mib = needed // _MIB - max_mib
            remedy = f"that includes the soak's pods: lower --stages, `bytes` or `idle_pods` by {excess_mib} MiB in all"
        return (_MEMORY.fail(text, remedy, reading.host, code="memory-insufficient"),)


def _parse_meminfo_bytes(text: str | None) -> int | None:
    """Parse `123 kB`, where the kernel's kB is 1024 bytes."""
    number, _, unit = (text or "").partition(" ")
    kib = parse_unsigned_int(number)
    return kib * 1024 if kib is not None and unit == "kB" else None


JOURNAL_CHECK = "journal-room"
_JOURNAL = Check(JOURNAL_CHECK)
JOURNAL_RECORD_BYTES = 200
"""A record on a line of its own takes 140 to 170 bytes plus its host's name."""
JOURNAL_ROW_BYTES = 20
"""For a sample or an acknowledgement in a packed line."""
JOURNAL_BUCKET_BYTES = 10
_JOURNAL_REMEDY = "free up space, or set STRESSOR_STATE to a directory on another disk"


def estimate_journal_bytes(plan: Plan) -> int:
    """Estimate the worst-case journal size: per second, a row for each signal, three for each guard, and the probe's
    histograms. In a step's first minute, each guard's report is a full record."""
    rows_per_s = sum(map(len, plan.sources.values())) + 3 * len(plan.guarded)
    servers = len(plan.sources.get(READYZ_LATENCY_SIGNAL, ())) if plan.probe_rate_per_s else 0
    probe_bytes = servers * (2 * len(ProbeVerb) * JOURNAL_ROW_BYTES + plan.probe_rate_per_s * JOURNAL_BUCKET_BYTES)
    record_bytes = JOURNAL_RECORD_BYTES + max(map(len, plan.guarded), default=0)
    step_records = sum(len(step.nodes) for step in plan.steps) * STEADY_AFTER_S
    bytes_per_s = rows_per_s * JOURNAL_ROW_BYTES + probe_bytes + JOURNAL_RECORD_BYTES
    return int(bytes_per_s * plan.deadline_s + step_records * record_bytes)


def check_journal_space(plan: Plan | None, free_bytes: int | None) -> tuple[CheckFinding, ...]:
    """Check space for the journal, because a full disk stops a run. `free_bytes` is None if unknown."""
    if plan is None:
        return ()
    needed = estimate_journal_bytes(plan)
    text = f"the journal needs up to {needed / 2**20:,.0f} MiB"
    if free_bytes is None:
        return (
            _JOURNAL.warn_unknown(
                f"{text}; free space could not be read", _JOURNAL_REMEDY, code="journal-space-unknown"
            ),
        )
    text = f"{text}, {free_bytes / 2**20:,.0f} MiB are free"
    if needed <= free_bytes:
        return (_JOURNAL.ok(text),)
    return (_JOURNAL.fail(text, _JOURNAL_REMEDY, code="journal-space-insufficient"),)


DRY_RUN_WINDOW_S = 3600


def get_step_requirements(step: Step) -> LoadRequirements:
    return get_workload(step.kind).get_requirements(step.params)


def list_step_demands(plan: Plan) -> tuple[StepDemand, ...]:
    """Return each step's demand on quotas and nodes. Steps without pods have none."""
    demands = []
    for step in expand_parts(plan.steps):
        layout = read_layout(step.params) if step.part else {}
        for node, groups in layout.items():
            for pods in groups:
                pod = size_pod(step, (pods.cpu_millicores / 1000, pods.memory_bytes))
                demands.append(
                    replace(_build_step_demand(step, plan), nodes=(node,), pod=pod, pods=pods.count, is_placed=True)
                )
        if not layout and not is_podless_step(step):
            demands += [_build_step_demand(on_nodes, plan) for on_nodes in split_by_node(step)]
    return tuple(demands)


def _build_step_demand(step: Step, plan: Plan) -> StepDemand:
    needs = size_pod(step)
    demand = StepDemand(step.index, step.nodes, needs, needs.pods, needs.may_wait, step.phase)
    workload = get_workload(step.kind)
    if workload.pacing is not None and workload.scale is not None:
        scale = workload.pacing.fill_scale if workload.pacing.fill_scale and needs.pods > 1 else workload.scale
        demand = replace(demand, paced_param=scale.param)
    demand = replace(demand, is_stage=any(STAGE in other.params for other in plan.steps if other.index == step.index))
    return replace(demand, is_ramp=step.phase in plan.ramps, is_soak_part=bool(step.part), is_spare=step.is_spare)


def list_required_storage_classes(plan: Plan) -> tuple[str, ...]:
    """List the StorageClasses that the plan uses."""
    named = (get_step_requirements(step).storage_class for step in plan.steps)
    return tuple(dict.fromkeys(name for name in named if name is not None))


def build_memory_check(plan: Plan | None) -> MemoryCheck:
    """Check the peak memory that the load deliberately fills on each host, with the requests of a step's parts."""
    peaks: dict[str, int] = {}
    steps = () if plan is None else plan.steps
    for step in steps:
        together = {node: get_step_requirements(own).held_bytes for own in split_by_node(step) for node in own.nodes}
        for part in list_part_steps(step):
            needs = get_step_requirements(part)
            for node in () if needs.on_host else part.nodes:
                together[node] += needs.pods * needs.memory_request_bytes
        for node, size_bytes in together.items():
            peaks[node] = max(peaks.get(node, 0), size_bytes)
    return MemoryCheck(peaks, has_parts=any(step.parts for step in steps))


def list_memory_loads(plan: Plan | None) -> Mapping[str, Sequence[LoadRequirements]]:
    """Return the pods that deliberately fill memory, by host."""
    loads: dict[str, list[LoadRequirements]] = {}
    for step in () if plan is None else (*split_by_node(step) for step in plan.steps):
        needs = get_step_requirements(step)
        for node in step.nodes if needs.held_bytes else ():
            loads.setdefault(node, []).append(needs)
    return loads


def get_probe_rates_per_s(plan: Plan | None) -> Mapping[str, int]:
    """Return the highest fsync probe rate of each phase that has a probe."""
    rates: dict[str, int] = {}
    for step in () if plan is None else plan.steps:
        if step.kind == disk_job.KIND and step.params.get("profile") == disk_job.DiskProfile.FSYNC:
            rates[step.phase] = max(rates.get(step.phase, 0), get_step_requirements(step).ios_per_s or 0)
    return rates


def build_dry_run_manifests(
    plan: Plan, namespace: str, taints: Mapping[str, tuple[Taint, ...]]
) -> tuple[dict[str, object], ...]:
    """Build the run's namespace and one Job per step in `namespace`, with far-future times, for a dry run.

    `taints` are those of each host's node.
    """
    needs = [get_step_requirements(step) for step in plan.steps]
    jobs = count_step_jobs(expand_parts(plan.steps))
    namespace_manifest, *_ = build_namespace_manifests(
        run=plan.run,
        namespace=plan.namespace,
        jobs=jobs,
        host_path=any(step_needs.host_path for step_needs in needs),
        host_network=any(step_needs.host_network for step_needs in needs),
        pods=count_step_pods(expand_parts(plan.steps)),
    )
    return (dict(namespace_manifest), *_build_dry_run_jobs(plan, namespace, taints))


def _build_dry_run_jobs(
    plan: Plan, namespace: str, taints: Mapping[str, tuple[Taint, ...]]
) -> Iterator[dict[str, object]]:
    far_unix_s = 4_000_000_000
    for step in expand_parts(plan.steps):
        # A spare step's Job equals that of an earlier step.
        if is_podless_step(step) or step.is_spare:
            continue
        kind = get_workload(step.kind)
        # Try the Job with the most tolerations, which admission may refuse.
        tolerations = {name: list_tolerations(step, name, taints.get(name)) for name in step.nodes}
        node = max(tolerations, key=lambda name: len(tolerations[name]))
        yield dict(
            build_job_manifest(
                run=plan.run,
                namespace=namespace,
                image=plan.image,
                step=step,
                node=node,
                argv=kind.build_command(step.params, step.warm_up_s + step.hold_s),
                start_by_unix_s=far_unix_s - DRY_RUN_WINDOW_S,
                end_by_unix_s=far_unix_s,
                deadline_s=step.deadline_s,
                needs=kind.get_requirements(step.params),
                tolerations=tolerations[node],
            )
        )
