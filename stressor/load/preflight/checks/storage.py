"""Check StorageClasses, storage isolation from etcd, and control-plane failure domains."""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

from stressor.access.kube.model import StorageClassFacts
from stressor.access.kube.taints import find_blocking_taints
from stressor.base.common.bystanders import describe_bystander_remedy
from stressor.base.common.checks import Check, CheckFinding, CheckLevel
from stressor.base.common.phase_change import format_set_options
from stressor.base.common.text import format_name_list
from stressor.base.common.workers_only import ETCD_NOT_WATCHED
from stressor.base.model.hosts import Host, Inventory, Taint
from stressor.base.model.plans import Plan
from stressor.load.preflight.checks.capacity import list_required_storage_classes
from stressor.safety.storage.isolation import FAILED_QUERY_HINT, Isolation, IsolationFinding, check_bystanders_declared

STORAGE_CLASS_CHECK = "storage-class"
_STORAGE_CLASS = Check(STORAGE_CLASS_CHECK)
NO_PROVISIONER = "kubernetes.io/no-provisioner"
NODE_LOCAL_PROVISIONERS = frozenset({"rancher.io/local-path", "openebs.io/local", "microk8s.io/hostpath"})
"""Provisioners that use the node's filesystem, with no size limit. On a control-plane node it may be etcd's."""
_LIST_CLASSES_COMMAND = "kubectl get storageclasses"


def check_storage_classes(
    requested: Sequence[str | None], classes: Sequence[StorageClassFacts] | None, problem: str = ""
) -> tuple[CheckFinding, ...]:
    """Check the classes that phases request (None: the default class). `classes` is None if listing failed.

    A missing class is FAIL. A cluster without any is WARN even if no phase needs one.
    """
    if not requested:
        return (_report_unused_classes(classes),)
    if classes is None:
        return (
            _STORAGE_CLASS.fail_unknown(
                problem or "no response", _LIST_CLASSES_COMMAND, code="storage-classes-unknown"
            ),
        )
    return tuple(finding for name in dict.fromkeys(requested) for finding in _check_requested_class(name, classes))


def advise_storage_class(finding: CheckFinding, plan: Plan, classes: Sequence[StorageClassFacts]) -> CheckFinding:
    """Add a setting for each phase whose StorageClass is missing or ambiguous."""
    if finding.code not in ("storage-class-missing", "multiple-default-classes") or not classes:
        return finding
    choice = classes[0].name if len(classes) == 1 else "NAME"
    settings = []
    for step in plan.steps:
        requested = list_required_storage_classes(replace(plan, steps=(step,)))
        if finding in check_storage_classes(requested, classes):
            settings.append(f"{step.phase}.params.storage_class={choice}")
    distinct = tuple(dict.fromkeys(settings))
    return replace(finding, remedy=f"{finding.remedy}; add {format_set_options(distinct)}", settings=distinct)


def _report_unused_classes(classes: Sequence[StorageClassFacts] | None) -> CheckFinding:
    if classes is None:
        return _STORAGE_CLASS.skip("no phase uses a StorageClass")
    if not classes:
        text = "no StorageClass exists: a PersistentVolumeClaim would stay Pending"
        remedy = (
            "if workloads need persistent storage, install a CSI driver and its StorageClass; for local disks, create"
            f" a StorageClass with provisioner: {NO_PROVISIONER} and a PersistentVolume for each disk"
        )
        return _STORAGE_CLASS.warn(text, remedy, code="no-storage-classes")
    names = ", ".join(storage_class.name for storage_class in classes)
    return _STORAGE_CLASS.skip(f"no phase uses a StorageClass; available: {names}")


def _check_requested_class(name: str | None, classes: Sequence[StorageClassFacts]) -> tuple[CheckFinding, ...]:
    matches = [
        storage_class
        for storage_class in classes
        if (storage_class.default if name is None else storage_class.name == name)
    ]
    if not matches:
        names = ", ".join(storage_class.name for storage_class in classes) or "none"
        text = "no StorageClass is the default" if name is None else f"no StorageClass {name}"
        remedy = f"use a StorageClass that exists; available: {names}"
        return (_STORAGE_CLASS.fail(text, remedy, code="storage-class-missing"),)
    if len(matches) > 1:
        names = ", ".join(storage_class.name for storage_class in matches)
        text = f"{names} are all marked as default: Kubernetes uses the newest"
        return (_STORAGE_CLASS.warn(text, "choose one of them", code="multiple-default-classes"),)
    (storage_class,) = matches
    text = f"{storage_class.name} ({storage_class.provisioner}) binds where its pod is scheduled"
    return tuple(_find_class_problems(storage_class)) or (_STORAGE_CLASS.ok(text),)


def _find_class_problems(storage_class: StorageClassFacts) -> Iterator[CheckFinding]:
    if storage_class.provisioner == NO_PROVISIONER:
        text = f"{storage_class.name} has no provisioner: each pod needs an existing, unclaimed volume"
        remedy = f"`kubectl get persistentvolumes | grep {storage_class.name}`; or use a class with a provisioner"
        yield _STORAGE_CLASS.warn(text, remedy, code="storage-class-static")
    if storage_class.provisioner in NODE_LOCAL_PROVISIONERS:
        text = f"{storage_class.name} ({storage_class.provisioner}) uses the node's local disk, with no size limit"
        remedy = "keep such phases off etcd nodes with placement: {role: worker}"
        yield _STORAGE_CLASS.warn(text, remedy, code="storage-class-node-local")
    if storage_class.binding == "Immediate":
        text = f"{storage_class.name} binds immediately: the volume may be in a different zone from its node"
        remedy = "use a class with volumeBindingMode: WaitForFirstConsumer"
        yield _STORAGE_CLASS.warn(text, remedy, code="storage-class-immediate-binding")
    elif not storage_class.binding:
        remedy = f"`kubectl get storageclass {storage_class.name} --output yaml`"
        yield _STORAGE_CLASS.warn_unknown(
            f"the volumeBindingMode of {storage_class.name}", remedy, code="storage-class-binding-unknown"
        )
    if storage_class.reclaim == "Retain":
        text = f"{storage_class.name} keeps its volumes after the run (reclaimPolicy: Retain)"
        remedy = f"`kubectl get persistentvolumes | grep {storage_class.name}` after the run, and delete them"
        yield _STORAGE_CLASS.warn(text, remedy, code="storage-class-retains-volumes")


# Shared or unknown storage forbids storage load (`storage.isolation`). Host pairs with the same cause are reported
# together.

ISOLATION_CHECK = "storage"
_ISOLATION = Check(ISOLATION_CHECK)
_UNKNOWN_STORAGE_REMEDY = '`run --accept-unknown-storage "REASON"`, or place the load elsewhere'
_SHARED_STORAGE_REMEDY = "place the load on storage that no etcd uses"
_MAX_LISTED_HOSTS = 3


def check_storage_isolation(
    pairs: Sequence[IsolationFinding], inventory: Inventory, *, needed: bool, unknown_reason: str | None
) -> tuple[CheckFinding, ...]:
    """Return one finding per cause: FAIL if the plan has storage load (`needed`), otherwise WARN.

    A risk that the inventory or `unknown_reason` accepts is also WARN.
    """
    level = CheckLevel.FAIL if needed else CheckLevel.WARN
    remedy = describe_bystander_remedy(inventory.source_path)
    findings = tuple(
        _ISOLATION.report(level, problem, remedy, code="bystanders-not-configured")
        for problem in check_bystanders_declared(inventory)
    )
    findings = (*findings, *_report_by_cause(pairs, inventory, level, unknown_reason))
    reason = ETCD_NOT_WATCHED if inventory.workers_only else "no etcd and no load in the inventory"
    return findings or (_ISOLATION.skip(reason),)


def _report_by_cause(
    pairs: Sequence[IsolationFinding], inventory: Inventory, level: CheckLevel, unknown_reason: str | None
) -> Iterator[CheckFinding]:
    for isolation, reason in dict.fromkeys((pair.isolation, pair.reason) for pair in pairs):
        group = [pair for pair in pairs if (pair.isolation, pair.reason) == (isolation, reason)]
        load = format_name_list(dict.fromkeys(pair.load_host for pair in group), _MAX_LISTED_HOSTS)
        etcd = format_name_list(dict.fromkeys(pair.etcd_host for pair in group), _MAX_LISTED_HOSTS)
        text = f"load on {load}, etcd on {etcd}: {isolation} ({reason})"
        if isolation is Isolation.DISJOINT:
            yield _ISOLATION.ok(text)
            continue
        is_unknown = isolation is Isolation.UNKNOWN
        remedy = _UNKNOWN_STORAGE_REMEDY if is_unknown else _SHARED_STORAGE_REMEDY
        code = "storage-isolation-unknown" if is_unknown else "storage-shared-with-etcd"
        if inventory.disposable:
            text = f"{text}; allowed: disposable: true"
            yield _ISOLATION.report(CheckLevel.WARN, text, remedy, code=code, unknown=is_unknown)
        elif any(pair.query_failed for pair in group):
            yield _ISOLATION.report(level, text, FAILED_QUERY_HINT, code="storage-query-failed", unknown=is_unknown)
        elif is_unknown and unknown_reason:
            yield _ISOLATION.report(
                CheckLevel.WARN, f"{text}; allowed: {unknown_reason}", remedy, code=code, unknown=True
            )
        else:
            yield _ISOLATION.report(level, text, remedy, code=code, unknown=is_unknown)


# Kubernetes cannot see hypervisors, so failure domains come from the inventory. Losing a machine that hosts most of
# etcd's voting members loses quorum.

FAILURE_DOMAIN_CHECK = "failure-domain"
_FAILURE_DOMAIN = Check(FAILURE_DOMAIN_CHECK)
QUORUM_LOSS_CODES = ("too-few-etcd-voters", "quorum-on-one-hypervisor")
_MIN_VOTERS = 3
"""The smallest etcd cluster that tolerates the loss of a member."""
_CONTROL_PLANE_TAINT = "node-role.kubernetes.io/control-plane:NoSchedule"
SET_HYPERVISOR_REMEDY = "set stressor_hypervisor for each in the inventory (on bare metal, to the host's name)"


@dataclass(frozen=True, slots=True)
class ControlPlaneNode:
    """A control-plane node. `worker` is its inventory name if it is in the workers group too."""

    name: str
    taints: tuple[Taint, ...]
    unschedulable: bool
    worker: str = ""


def check_hypervisors(voters: Sequence[Host], unread: Sequence[str] = ()) -> CheckFinding:
    """WARN if the loss of one hypervisor would leave etcd's `voters` without a majority.

    WARN as unknown if missing hypervisor names could change that, or if one of the `unread` voters may be a learner.
    """
    total = len(voters)
    if 0 < total < _MIN_VOTERS:
        text = f"etcd runs only on {' and '.join(host.name for host in voters)}: losing one host loses quorum"
        remedy = f"run {_MIN_VOTERS} voting members, each on its own hypervisor, and list them in the inventory"
        return _FAILURE_DOMAIN.warn(text, remedy, code="too-few-etcd-voters")
    counts = Counter(host.hypervisor for host in voters if host.hypervisor)
    hypervisor, count = counts.most_common(1)[0] if counts else ("", 0)
    if count and _is_quorum_lost(count, total):
        part = f"all {total}" if count == total else f"{count} of {total}"
        text = f"{part} voting members of etcd are on {hypervisor}: losing it loses quorum"
        remedy = f"move members until no hypervisor has more than {(total - 1) // 2}, then update stressor_hypervisor"
        return _FAILURE_DOMAIN.warn(text, remedy, code="quorum-on-one-hypervisor")
    unassigned = [host.name for host in voters if not host.hypervisor]
    if unassigned and _is_quorum_lost(count + len(unassigned), total):
        reason = f"the hypervisor of {', '.join(unassigned)} is not declared"
        return _FAILURE_DOMAIN.warn_unknown(reason, SET_HYPERVISOR_REMEDY, code="hypervisor-unknown")
    if unread or not voters:
        reason = f"whether etcd on {', '.join(unread)} has a vote" if unread else "no host runs a voting member of etcd"
        remedy = "fix what `stressor preflight --only etcd-metrics` reports"
        return _FAILURE_DOMAIN.warn_unknown(reason, remedy, code="etcd-voters-unknown")
    return _FAILURE_DOMAIN.ok(f"etcd's {total} voting members keep quorum if any one hypervisor is lost")


def _is_quorum_lost(lost: int, total: int) -> bool:
    """etcd needs more than half of its members."""
    return total - lost <= total // 2


def check_control_plane_taints(nodes: Sequence[ControlPlaneNode]) -> tuple[CheckFinding, ...]:
    """WARN for each control-plane node that accepts workloads, which compete with etcd."""
    if not nodes:
        remedy = "`kubectl get nodes --selector node-role.kubernetes.io/control-plane`"
        return (
            _FAILURE_DOMAIN.warn_unknown(
                "the API lists no control-plane node", remedy, code="control-plane-nodes-unknown"
            ),
        )
    findings = tuple(
        _FAILURE_DOMAIN.warn(
            f"control-plane node {node.name} accepts workloads", _suggest_taint(node), code="control-plane-schedulable"
        )
        for node in nodes
        if not find_blocking_taints(node.taints, (), cordoned=node.unschedulable)
    )
    return findings or (_FAILURE_DOMAIN.ok("control-plane nodes accept no workloads"),)


def _suggest_taint(node: ControlPlaneNode) -> str:
    """The taint alone would block the `role: worker` phases that select the node."""
    command = f"`kubectl taint node {node.name} {_CONTROL_PLANE_TAINT}`"
    if not node.worker:
        return command
    return f"remove {node.worker} from the inventory's workers group, then: {command}"
