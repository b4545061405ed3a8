"""Check StorageClasses, storage isolation from etcd, and control-plane failure domains."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from stressor.checks.base import Finding, Level, unknown

NAME = "storage-class"
NO_PROVISIONER = "kubernetes.io/no-provisioner"
ON_THE_NODE = frozenset({"rancher.io/local-path", "openebs.io/local", "microk8s.io/hostpath"})
"""Provisioners that use the node's filesystem, with no size limit. On a control-plane node it may be etcd's."""
_LIST = "kubectl get storageclasses"


@dataclass(frozen=True, slots=True)
class StorageClass:
    """A StorageClass. `binding` is Immediate or WaitForFirstConsumer, `reclaim` is Delete or Retain; "" if unset."""

    name: str
    provisioner: str
    binding: str
    reclaim: str
    default: bool


def judge(
    wanted: Sequence[str | None], classes: Sequence[StorageClass] | None, problem: str = ""
) -> tuple[Finding, ...]:
    """Check the classes that phases request (None: the default class). `classes` is None if listing failed.

    A missing class is FAIL. A cluster without any is WARN even if no phase needs one.
    """
    if not wanted:
        return (_unasked(classes),)
    if classes is None:
        return (unknown(NAME, "", Level.FAIL, problem or "no response", _LIST, code="storage-classes-unknown"),)
    return tuple(finding for name in dict.fromkeys(wanted) for finding in _wanted(name, classes))


def _unasked(classes: Sequence[StorageClass] | None) -> Finding:
    if classes is None:
        return Finding(NAME, "", Level.SKIP, "no phase uses a StorageClass")
    if not classes:
        text = "no StorageClass exists: a PersistentVolumeClaim would stay Pending"
        remedy = "install a CSI driver and its StorageClass, if workloads need persistent storage"
        return Finding(NAME, "", Level.WARN, text, remedy, code="no-storage-classes")
    names = ", ".join(one.name for one in classes)
    return Finding(NAME, "", Level.SKIP, f"no phase uses a StorageClass; available: {names}")


def _wanted(name: str | None, classes: Sequence[StorageClass]) -> tuple[Finding, ...]:
    chosen = [one for one in classes if (one.default if name is None else one.name == name)]
    if not chosen:
        names = ", ".join(one.name for one in classes) or "none"
        text = "no StorageClass is the default" if name is None else f"no StorageClass {name}"
        remedy = f"set params: {{storage_class: NAME}}; available: {names}"
        return (Finding(NAME, "", Level.FAIL, text, remedy, code="storage-class-missing"),)
    if len(chosen) > 1:
        names = ", ".join(one.name for one in chosen)
        text = f"{names} are all marked as default: Kubernetes uses the newest"
        return (
            Finding(NAME, "", Level.WARN, text, "set params: {storage_class: NAME}", code="multiple-default-classes"),
        )
    (one,) = chosen
    text = f"{one.name} ({one.provisioner}) binds where its pod is scheduled"
    return tuple(_against(one)) or (Finding(NAME, "", Level.PASS, text),)


def _against(one: StorageClass) -> Iterator[Finding]:
    if one.provisioner == NO_PROVISIONER:
        text = f"{one.name} has no provisioner: each pod needs an existing, unclaimed volume"
        remedy = f"kubectl get persistentvolumes | grep {one.name}; or use a class with a provisioner"
        yield Finding(NAME, "", Level.WARN, text, remedy, code="storage-class-static")
    if one.provisioner in ON_THE_NODE:
        text = f"{one.name} ({one.provisioner}) uses the node's local disk, with no size limit"
        remedy = "keep such phases off etcd nodes with placement: {role: worker}"
        yield Finding(NAME, "", Level.WARN, text, remedy, code="storage-class-node-local")
    if one.binding == "Immediate":
        text = f"{one.name} binds immediately: the volume may be in a different zone from its node"
        remedy = "use a class with volumeBindingMode: WaitForFirstConsumer"
        yield Finding(NAME, "", Level.WARN, text, remedy, code="storage-class-immediate-binding")
    elif not one.binding:
        remedy = f"kubectl get storageclass {one.name} --output yaml"
        yield unknown(
            NAME, "", Level.WARN, f"the volumeBindingMode of {one.name}", remedy, code="storage-class-binding-unknown"
        )
    if one.reclaim == "Retain":
        text = f"{one.name} keeps its volumes after the run (reclaimPolicy: Retain)"
        remedy = f"kubectl get persistentvolumes | grep {one.name} after the run, and delete them"
        yield Finding(NAME, "", Level.WARN, text, remedy, code="storage-class-retains-volumes")
