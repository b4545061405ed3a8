"""Check that the credentials have every permission that a run, its cleanup and preflight need.

Permissions name specific objects where possible, because roles can be restricted by name. A permission that is missing
mid-run can leave Jobs that cannot be deleted.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from stressor.checks.base import Finding, Level, unknown

NAME = "rbac"
_LOCK_NAMESPACE, _LOCK = "kube-system", "stressor"


@dataclass(frozen=True, slots=True)
class Need:
    """`verb` on `resource` or a non-resource URL. An empty `namespace` or `name` means any.

    Without an optional permission some facts stay unknown, but load can run.
    """

    verb: str
    resource: str
    group: str = ""
    subresource: str = ""
    namespace: str = ""
    name: str = ""
    looks: bool = False


@dataclass(frozen=True, slots=True)
class Answered:
    """Result of checking a permission. If `allowed` is None, `reason` explains why it is unknown."""

    need: Need
    allowed: bool | None
    reason: str = ""


def needed(
    namespace: str,
    *,
    storage_class: bool,
    cluster_quotas: bool,
    ceph: bool = False,
    api_load: bool = False,
    calico: bool = False,
) -> tuple[Need, ...]:
    """List the permissions for a run in `namespace` (empty: any).

    The flags add permissions for volumes, OpenShift cluster quotas, Ceph volume lookup, API load and Calico.
    """
    return (
        *_of_cluster(),
        *_of_namespace(namespace),
        *_of_load(namespace),
        *(_of_api_load(namespace) if api_load else ()),
        *_of_lock(),
        *_looks_under_load(),
        *_looks(storage_class=storage_class, cluster_quotas=cluster_quotas, ceph=ceph),
        *(_of_calico() if calico else ()),
    )


def looked_at(*, storage_class: bool, cluster_quotas: bool, ceph: bool = False) -> tuple[Need, ...]:
    """List the permissions for preflight's reads. Its dry runs need the same permissions as a run."""
    looks = _looks(storage_class=storage_class, cluster_quotas=cluster_quotas, ceph=ceph)
    return (*_of_cluster(), *looks)


def profiled() -> tuple[Need, ...]:
    """List the permissions for `stressor profile collect`. nodes/proxy also allows running commands in pods."""
    return (
        Need("get", "namespaces", namespace="kube-system", name="kube-system"),
        Need("list", "nodes"),
        Need("get", "nodes", subresource="proxy"),
        Need("get", "/debug/pprof/profile"),
        # Granted to all users by default.
        Need("create", "selfsubjectaccessreviews", "authorization.k8s.io", looks=True),
    )


def _of_cluster() -> Iterator[Need]:
    yield Need("get", "namespaces", namespace="kube-system", name="kube-system")
    yield Need("list", "nodes")
    yield Need("list", "namespaces")
    yield Need("list", "jobs", "batch")
    yield Need("list", "pods")


def _of_namespace(namespace: str) -> Iterator[Need]:
    """Getting or deleting a namespace is authorized within it; creating one is not."""
    yield Need("create", "namespaces")
    yield Need("get", "namespaces", namespace=namespace, name=namespace)
    yield Need("delete", "namespaces", namespace=namespace, name=namespace)
    yield Need("get", "serviceaccounts", namespace=namespace, name="default")
    yield Need("create", "resourcequotas", namespace=namespace)
    yield Need("get", "resourcequotas", namespace=namespace, name="stressor")


def _of_load(namespace: str) -> Iterator[Need]:
    for verb in ("create", "get", "patch", "delete"):
        yield Need(verb, "jobs", "batch", namespace=namespace)
    yield Need("delete", "pods", namespace=namespace)
    yield Need("get", "pods", subresource="log", namespace=namespace)


def _of_api_load(namespace: str) -> Iterator[Need]:
    for verb in ("list", "watch", "create", "delete"):
        yield Need(verb, "configmaps", namespace=namespace)


def _of_lock() -> Iterator[Need]:
    group = "coordination.k8s.io"
    # RBAC cannot restrict `create` by name.
    yield Need("create", "leases", group, namespace=_LOCK_NAMESPACE)
    for verb in ("get", "update", "delete"):
        yield Need(verb, "leases", group, namespace=_LOCK_NAMESPACE, name=_LOCK)


def _looks_under_load() -> Iterator[Need]:
    """Without these, some results stay unknown."""
    yield Need("list", "events", looks=True)
    yield Need("get", "/metrics", looks=True)


def _of_calico() -> Iterator[Need]:
    yield Need("list", "felixconfigurations", "crd.projectcalico.org", looks=True)


def _looks(*, storage_class: bool, cluster_quotas: bool, ceph: bool) -> Iterator[Need]:
    yield Need("create", "selfsubjectaccessreviews", "authorization.k8s.io", looks=True)
    yield Need("list", "resourcequotas", looks=True)
    yield Need("list", "limitranges", looks=True)
    if storage_class:
        yield Need("list", "storageclasses", "storage.k8s.io", looks=True)
    if storage_class and ceph:
        yield Need("list", "persistentvolumes", looks=True)
    if cluster_quotas:
        yield Need("list", "clusterresourcequotas", "quota.openshift.io", looks=True)


def judge(answers: Sequence[Answered]) -> tuple[Finding, ...]:
    """FAIL for denied or unknown permissions, one finding per resource; WARN if they are optional."""
    if not answers:
        return (
            unknown(
                NAME,
                "",
                Level.FAIL,
                "no permissions were checked",
                "kubectl auth can-i --list",
                code="permissions-unknown",
            ),
        )
    found = (*_short(answers), *_unsure(answers))
    text = f"all {len(answers)} permissions that a run needs are granted"
    return found or (Finding(NAME, "", Level.PASS, text),)


def _short(answers: Sequence[Answered]) -> Iterator[Finding]:
    groups: dict[tuple[str, str, Level], list[str]] = defaultdict(list)
    for answer in answers:
        if answer.allowed is False:
            need = answer.need
            groups[_resource(need), _where(need), _level(need)].append(need.verb)
    for (resource, where, level), verbs in groups.items():
        words, name = ",".join(verbs), resource.strip("/").replace("/", "-").split(".")[0]
        flag = "non-resource-url" if resource.startswith("/") else "resource"
        remedy = f"kubectl create clusterrole stressor-{name} --verb={words} --{flag}={resource}"
        text = f"not allowed to {', '.join(verbs)} {resource}{where}"
        yield Finding(NAME, "", level, text, f"{remedy}, and bind it to this user", code="permission-denied")


def _unsure(answers: Sequence[Answered]) -> Iterator[Finding]:
    groups: dict[tuple[str, Level], list[Need]] = defaultdict(list)
    for answer in answers:
        if answer.allowed is None:
            groups[answer.reason, _level(answer.need)].append(answer.need)
    for (reason, level), needs in groups.items():
        first = needs[0]
        more = f" and {len(needs) - 1} more" if len(needs) > 1 else ""
        why = f"{first.verb} {_resource(first)}{_where(first)}{more}: {reason or 'no response'}"
        yield unknown(NAME, "", level, f"permission to {why}", _ask(first), code="permissions-unknown")


def _level(need: Need) -> Level:
    return Level.WARN if need.looks else Level.FAIL


def _resource(need: Need) -> str:
    """Format a resource as kubectl does: `jobs.batch`, `pods/log`."""
    dotted = f"{need.resource}.{need.group}" if need.group else need.resource
    return f"{dotted}/{need.subresource}" if need.subresource else dotted


def _where(need: Need) -> str:
    return f" in namespace {need.namespace}" if need.namespace else ""


def _ask(need: Need) -> str:
    if need.resource.startswith("/"):
        return f"kubectl auth can-i {need.verb} {need.resource}"
    where = f" --namespace {need.namespace}" if need.namespace else " --all-namespaces"
    return f"kubectl auth can-i {need.verb} {_resource(need)}{where}"
