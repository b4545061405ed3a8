"""Check StorageClasses, storage isolation from etcd, and control-plane failure domains."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from stressor.common.checks import CheckFinding, CheckLevel, make_unknown_finding

STORAGE_CLASS_CHECK = "storage-class"
NO_PROVISIONER = "kubernetes.io/no-provisioner"
NODE_LOCAL_PROVISIONERS = frozenset({"rancher.io/local-path", "openebs.io/local", "microk8s.io/hostpath"})
"""Provisioners that use the node's filesystem, with no size limit. On a control-plane node it may be etcd's."""
_LIST_CLASSES_COMMAND = "kubectl get storageclasses"


@dataclass(frozen=True, slots=True)
class StorageClass:
    """A StorageClass. `binding` is Immediate or WaitForFirstConsumer, `reclaim` is Delete or Retain; "" if unset."""

    name: str
    provisioner: str
    binding: str
    reclaim: str
    default: bool


def check_storage_classes(
    requested: Sequence[str | None], classes: Sequence[StorageClass] | None, problem: str = ""
) -> tuple[CheckFinding, ...]:
    """Check the classes that phases request (None: the default class). `classes` is None if listing failed.

    A missing class is FAIL. A cluster without any is WARN even if no phase needs one.
    """
    if not requested:
        return (_report_unused_classes(classes),)
    if classes is None:
        return (
            make_unknown_finding(
                STORAGE_CLASS_CHECK,
                "",
                CheckLevel.FAIL,
                problem or "no response",
                _LIST_CLASSES_COMMAND,
                code="storage-classes-unknown",
            ),
        )
    return tuple(finding for name in dict.fromkeys(requested) for finding in _check_requested_class(name, classes))


def _report_unused_classes(classes: Sequence[StorageClass] | None) -> CheckFinding:
    if classes is None:
        return CheckFinding(STORAGE_CLASS_CHECK, "", CheckLevel.SKIP, "no phase uses a StorageClass")
    if not classes:
        text = "no StorageClass exists: a PersistentVolumeClaim would stay Pending"
        remedy = "install a CSI driver and its StorageClass, if workloads need persistent storage"
        return CheckFinding(STORAGE_CLASS_CHECK, "", CheckLevel.WARN, text, remedy, code="no-storage-classes")
    names = ", ".join(storage_class.name for storage_class in classes)
    return CheckFinding(STORAGE_CLASS_CHECK, "", CheckLevel.SKIP, f"no phase uses a StorageClass; available: {names}")


def _check_requested_class(name: str | None, classes: Sequence[StorageClass]) -> tuple[CheckFinding, ...]:
    matches = [
        storage_class
        for storage_class in classes
        if (storage_class.default if name is None else storage_class.name == name)
    ]
    if not matches:
        names = ", ".join(storage_class.name for storage_class in classes) or "none"
        text = "no StorageClass is the default" if name is None else f"no StorageClass {name}"
        remedy = f"set params: {{storage_class: NAME}}; available: {names}"
        return (CheckFinding(STORAGE_CLASS_CHECK, "", CheckLevel.FAIL, text, remedy, code="storage-class-missing"),)
    if len(matches) > 1:
        names = ", ".join(storage_class.name for storage_class in matches)
        text = f"{names} are all marked as default: Kubernetes uses the newest"
        return (
            CheckFinding(
                STORAGE_CLASS_CHECK,
                "",
                CheckLevel.WARN,
                text,
                "set params: {storage_class: NAME}",
                code="multiple-default-classes",
            ),
        )
    (storage_class,) = matches
    text = f"{storage_class.name} ({storage_class.provisioner}) binds where its pod is scheduled"
    return tuple(_find_class_problems(storage_class)) or (CheckFinding(STORAGE_CLASS_CHECK, "", CheckLevel.PASS, text),)


def _find_class_problems(storage_class: StorageClass) -> Iterator[CheckFinding]:
    if storage_class.provisioner == NO_PROVISIONER:
        text = f"{storage_class.name} has no provisioner: each pod needs an existing, unclaimed volume"
        remedy = f"kubectl get persistentvolumes | grep {storage_class.name}; or use a class with a provisioner"
        yield CheckFinding(STORAGE_CLASS_CHECK, "", CheckLevel.WARN, text, remedy, code="storage-class-static")
    if storage_class.provisioner in NODE_LOCAL_PROVISIONERS:
        text = f"{storage_class.name} ({storage_class.provisioner}) uses the node's local disk, with no size limit"
        remedy = "keep such phases off etcd nodes with placement: {role: worker}"
        yield CheckFinding(STORAGE_CLASS_CHECK, "", CheckLevel.WARN, text, remedy, code="storage-class-node-local")
    if storage_class.binding == "Immediate":
        text = f"{storage_class.name} binds immediately: the volume may be in a different zone from its node"
        remedy = "use a class with volumeBindingMode: WaitForFirstConsumer"
        yield CheckFinding(
            STORAGE_CLASS_CHECK, "", CheckLevel.WARN, text, remedy, code="storage-class-immediate-binding"
        )
    elif not storage_class.binding:
        remedy = f"kubectl get storageclass {storage_class.name} --output yaml"
        yield make_unknown_finding(
            STORAGE_CLASS_CHECK,
            "",
            CheckLevel.WARN,
            f"the volumeBindingMode of {storage_class.name}",
            remedy,
            code="storage-class-binding-unknown",
        )
    if storage_class.reclaim == "Retain":
        text = f"{storage_class.name} keeps its volumes after the run (reclaimPolicy: Retain)"
        remedy = f"kubectl get persistentvolumes | grep {storage_class.name} after the run, and delete them"
        yield CheckFinding(STORAGE_CLASS_CHECK, "", CheckLevel.WARN, text, remedy, code="storage-class-retains-volumes")
