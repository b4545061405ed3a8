"""Check capacity for a plan: quotas, limit ranges, node resources, memory and journal space.

A run's namespace is new, so other quotas apply only if automation adds them to every namespace. That cannot be queried;
an identical quota in three or more namespaces is taken as evidence. OpenShift cluster quotas apply even before the
namespace exists.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from stressor.checks.base import Finding, Level, unknown
from stressor.core.ceilings import Free, ceiling
from stressor.formatting import format_number

NAME = "quotas"
TEMPLATE_FROM = 3
"""An identical quota in this many namespaces suggests automation. Two copies may be manual."""
_OF_PODS: Mapping[str, bool] = {
    "Terminating": True,
    "NotBestEffort": True,
    "NotTerminating": False,
    "BestEffort": False,
    "CrossNamespacePodAffinity": False,
}
"""Whether each quota scope counts load pods, which have a deadline and resource requests."""
_OWN_NAME = "stressor"
"""Name of the quota in each run's namespace. Copies from earlier runs do not indicate automation."""
_TOLERANCE = 1e-6
"""Tolerance for float sums. Kubernetes counts in millicores and bytes."""
_SHOW = {"quota": "kubectl describe quota --all-namespaces", "range": "kubectl describe limits -A"}


@dataclass(frozen=True, slots=True)
class PodDemand:
    """Requests and limits of one load pod, in cores and bytes. `claim_bytes` is 0 without a volume claim."""

    cpu_request_cores: float
    cpu_limit_cores: float
    memory_request_bytes: int
    memory_limit_bytes: int
    ephemeral_limit_bytes: int
    claim_bytes: int = 0
    storage_class: str = ""


@dataclass(frozen=True, slots=True)
class StepDemand:
    """One step's `pods` on each of `nodes` (inventory names). `may_wait` allows more pods than fit.

    Steps run one at a time, but the objects of all steps remain until cleanup.
    """

    index: int
    nodes: tuple[str, ...]
    pod: PodDemand
    pods: int = 1
    may_wait: bool = False


@dataclass(frozen=True, slots=True)
class Quota:
    """A ResourceQuota, or a cluster quota (empty `namespace`). Values are in base units, or None if unparsable."""

    namespace: str
    name: str
    hard: Mapping[str, float | None]
    used: Mapping[str, float | None]
    scopes: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Limit:
    """One item of a limit range; `kind` is Container, Pod or PersistentVolumeClaim."""

    kind: str
    most: Mapping[str, float | None]
    least: Mapping[str, float | None]
    most_ratio: Mapping[str, float | None]


@dataclass(frozen=True, slots=True)
class LimitRange:
    """A LimitRange."""

    namespace: str
    name: str
    limits: tuple[Limit, ...]


@dataclass(frozen=True, slots=True)
class Room:
    """A load node's allocatable and requested resources; None if unknown. `free` is the difference."""

    host: str
    node: str
    cpu_cores: float | None
    memory_bytes: float | None
    cpu_asked_cores: float | None
    memory_asked_bytes: float | None
    free: Free | None = None


@dataclass(frozen=True, slots=True)
class _Objection:
    """A reason why a quota or limit range rejects the plan. `is_certain` is false if a value is unknown."""

    text: str
    sure: bool = True


def judge(
    steps: Sequence[StepDemand], quotas: Sequence[Quota], ranges: Sequence[LimitRange], *, own: str
) -> tuple[Finding, ...]:
    """FAIL if a quota or limit range in the run's namespace would reject a pod, Job or claim.

    WARN if a value is unknown, or if the rule is only likely to be added there.
    """
    if not steps:
        return (Finding(NAME, "", Level.SKIP, "no phase file given, so quotas were not checked"),)
    found = (*_of_quotas(steps, quotas, own), *_of_ranges(steps, ranges, own))
    text = "no quota or limit range blocks the plan"
    return found or (Finding(NAME, "", Level.PASS, text),)


def unread(why: str) -> tuple[Finding, ...]:
    """WARN that quotas or limit ranges could not be listed. A pod that a quota rejects does no harm."""
    why = f"quotas and limit ranges: {why}"
    return (unknown(NAME, "", Level.WARN, why, "kubectl auth can-i list resourcequotas -A", code="quotas-unknown"),)


def _of_quotas(steps: Sequence[StepDemand], quotas: Sequence[Quota], own: str) -> Iterator[Finding]:
    demand = _demand(steps)
    alike: dict[object, list[Quota]] = defaultdict(list)
    for quota in quotas:
        if quota.namespace in ("", own):
            name = f"quota {quota.name}" if quota.namespace else f"cluster quota {quota.name}"
            objections = _refusals(quota.hard, quota.used, demand, quota.scopes)
            yield from _said(name, objections, _SHOW["quota"])
        elif quota.name != _OWN_NAME:
            key = (quota.name, tuple(sorted(quota.hard.items(), key=str)), quota.scopes)
            alike[key].append(quota)
    for group in alike.values():
        if len(group) >= TEMPLATE_FROM:
            empty = dict.fromkeys(group[0].hard, 0.0)
            objections = _refusals(group[0].hard, empty, demand, group[0].scopes)
            yield from _template("quota", group[0].name, len(group), objections)


def _of_ranges(steps: Sequence[StepDemand], ranges: Sequence[LimitRange], own: str) -> Iterator[Finding]:
    alike: dict[object, list[LimitRange]] = defaultdict(list)
    for one in ranges:
        if one.namespace == own:
            name = f"limit range {one.name}"
            yield from _said(name, _out_of_range(steps, one), _SHOW["range"])
        else:
            alike[one.name, str(one.limits)].append(one)
    for group in alike.values():
        if len(group) >= TEMPLATE_FROM:
            objections = _out_of_range(steps, group[0])
            yield from _template("limit range", group[0].name, len(group), objections)


def _said(name: str, objections: Iterator[_Objection], show: str) -> Iterator[Finding]:
    for objection in objections:
        text = f"{name}: {objection.text}"
        if objection.sure:
            yield Finding(
                NAME, "", Level.FAIL, text, f"raise it, or lower the params; see {show}", code="quota-exceeded"
            )
        else:
            yield unknown(NAME, "", Level.WARN, text, show, code="quota-usage-unknown")


def _template(kind: str, name: str, count: int, objections: Iterator[_Objection]) -> Iterator[Finding]:
    for objection in objections:
        text = f"{kind} {name} is in {count} namespaces and may be added to the run's: "
        text += objection.text
        remedy = "exempt namespaces with the label stressor.dev/run from that rule"
        if objection.sure:
            yield Finding(NAME, "", Level.WARN, text, remedy, code="default-quota-exceeded")
        else:
            yield unknown(NAME, "", Level.WARN, text, remedy, code="default-quota-unknown")


def _demand(steps: Sequence[StepDemand]) -> Mapping[str, float]:
    """Return the plan's peak usage by quota resource name. Finished pods count only as objects."""
    most: dict[str, float] = defaultdict(float)
    total: dict[str, float] = defaultdict(float)
    for step in steps:
        pods = len(step.nodes) * step.pods
        for name, figure in _compute(step.pod).items():
            most[name] = max(most[name], pods * figure)
        total["count/jobs.batch"] += len(step.nodes)
        for name, figure in _objects(step.pod).items():
            total[name] += pods * figure
    return {**most, **total}


def _compute(pod: PodDemand) -> Mapping[str, float]:
    return {
        "pods": 1.0,
        "cpu": pod.cpu_request_cores,
        "requests.cpu": pod.cpu_request_cores,
        "limits.cpu": pod.cpu_limit_cores,
        "memory": pod.memory_request_bytes,
        "requests.memory": pod.memory_request_bytes,
        "limits.memory": pod.memory_limit_bytes,
        # A limit without a request also sets the request.
        "ephemeral-storage": pod.ephemeral_limit_bytes,
        "requests.ephemeral-storage": pod.ephemeral_limit_bytes,
        "limits.ephemeral-storage": pod.ephemeral_limit_bytes,
    }


def _objects(pod: PodDemand) -> Mapping[str, float]:
    pods = {"count/pods": 1.0}
    if not pod.claim_bytes:
        return pods
    of_class = f"{pod.storage_class}.storageclass.storage.k8s.io/"
    count, size = 1.0, float(pod.claim_bytes)
    return pods | {
        "persistentvolumeclaims": count,
        "count/persistentvolumeclaims": count,
        "requests.storage": size,
        f"{of_class}persistentvolumeclaims": count,
        f"{of_class}requests.storage": size,
    }


def _refusals(
    hard: Mapping[str, float | None],
    used: Mapping[str, float | None],
    demand: Mapping[str, float],
    scopes: tuple[str, ...],
) -> Iterator[_Objection]:
    counted = [_OF_PODS.get(scope.removesuffix(" Exists")) for scope in scopes]
    if False in counted:
        return
    for name in sorted(hard.keys() & demand.keys()):
        limit, taken, wanted = hard[name], used.get(name), demand[name]
        if limit is None or taken is None:
            yield _Objection(f"{name}: the remaining amount cannot be read", sure=False)
        elif wanted - (limit - taken) > _TOLERANCE:
            text = (
                f"{name}: the plan needs {format_number(wanted)},"
                f" but only {format_number(limit - taken)} of {format_number(limit)} remain"
            )
            yield _Objection(text, sure=None not in counted)


def _out_of_range(steps: Sequence[StepDemand], one: LimitRange) -> Iterator[_Objection]:
    seen = set()
    for step in steps:
        for limit in one.limits:
            for objection in _beyond(limit, step):
                if objection not in seen:
                    seen.add(objection)
                    yield objection


def _beyond(limit: Limit, step: StepDemand) -> Iterator[_Objection]:
    for name, (request, bound) in _bounds(limit.kind, step.pod).items():
        who = f"{name} of a {limit.kind} of step {step.index}"
        ratio = bound / request if request else 0.0
        most, least = (
            f"its limit is {format_number(bound)}, the maximum is",
            f"it requests {format_number(request)}, the minimum is",
        )
        times = f"its limit is {format_number(ratio)} times its request, the maximum is"
        yield from _compared(f"{who}: {most}", bound, limit.most, name)
        yield from _compared(f"{who}: {times}", ratio, limit.most_ratio, name)
        yield from _compared(f"{who}: {least}", request, limit.least, name, lower=True)


def _compared(
    words: str,
    figure: float,
    rule: Mapping[str, float | None],
    name: str,
    *,
    lower: bool = False,
) -> Iterator[_Objection]:
    if name not in rule:
        return
    bound = rule[name]
    if bound is None:
        yield _Objection(f"{words} unreadable", sure=False)
        return
    beyond = bound - figure if lower else figure - bound
    if beyond > _TOLERANCE:
        yield _Objection(f"{words} {format_number(bound)}")


def _bounds(kind: str, pod: PodDemand) -> Mapping[str, tuple[float, float]]:
    """Return (request, limit) by resource. A load pod has one container."""
    if kind == "PersistentVolumeClaim":
        return {"storage": (pod.claim_bytes, pod.claim_bytes)} if pod.claim_bytes else {}
    ephemeral = pod.ephemeral_limit_bytes
    return {
        "cpu": (pod.cpu_request_cores, pod.cpu_limit_cores),
        "memory": (pod.memory_request_bytes, pod.memory_limit_bytes),
        "ephemeral-storage": (ephemeral, ephemeral),
    }


def judge_room(steps: Sequence[StepDemand], rooms: Sequence[Room]) -> tuple[Finding, ...]:
    """FAIL if a node lacks capacity for the load's requests, because the pod would miss its start time.

    WARN if a value is unknown.
    """
    return tuple(finding for room in rooms for finding in _room(steps, room))


def _room(steps: Sequence[StepDemand], room: Room) -> Iterator[Finding]:
    pods = [step.pod for step in steps if room.host in step.nodes]
    if not pods:
        return
    figures = (
        ("CPU", max(p.cpu_request_cores for p in pods), room.cpu_cores, room.cpu_asked_cores),
        (
            "bytes of memory",
            float(max(p.memory_request_bytes for p in pods)),
            room.memory_bytes,
            room.memory_asked_bytes,
        ),
    )
    found = tuple(finding for figure in figures for finding in _short(room, *figure))
    found = found or tuple(f for s in steps if room.host in s.nodes for f in _crowded(room, s))
    text = f"node {room.node} has capacity for the load's requests"
    yield from found or (Finding(NAME, room.host, Level.PASS, text),)


def _crowded(room: Room, step: StepDemand) -> Iterator[Finding]:
    """Check that all pods of a multi-pod step fit on the node."""
    if step.pods == 1 or room.free is None:
        return
    found = ceiling(room.free, step.pod.cpu_request_cores, step.pod.memory_request_bytes)
    if found is not None and found.pods < step.pods:
        text = f"node {room.node} fits {found.pods} of the {step.pods} pods of step {step.index}"
        level = Level.WARN if step.may_wait else Level.FAIL
        remedy = f"set pods: {found.pods}, or beyond_ceiling: true"
        yield Finding(NAME, room.host, level, f"{text}; bottleneck: {found.binds}", remedy, code="pods-do-not-fit")
    elif found is None or found.unknown:
        missing = " and ".join(found.unknown) if found else "any resource"
        text = f"pod capacity of node {room.node}: could not read {missing}"
        remedy = f"kubectl describe node {room.node}"
        yield unknown(NAME, room.host, Level.WARN, text, remedy, code="pod-capacity-unknown")


def _short(room: Room, what: str, wanted: float, there: float | None, asked: float | None) -> Iterator[Finding]:
    remedy = f"kubectl describe node {room.node}"
    if there is None or asked is None:
        text = f"{what} available on node {room.node}"
        yield unknown(NAME, room.host, Level.WARN, text, remedy, code="node-capacity-unknown")
    elif wanted - (there - asked) > _TOLERANCE:
        text = (
            f"node {room.node} has {format_number(there - asked)} {what} available,"
            f" but the load requests {format_number(wanted)}"
        )
        yield Finding(NAME, room.host, Level.FAIL, text, remedy, code="node-capacity-insufficient")
