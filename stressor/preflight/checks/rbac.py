"""Check that the credentials have every permission that a run, its cleanup and preflight need.

Permissions name specific objects where possible, because roles can be restricted by name. A permission that is missing
mid-run can leave Jobs that cannot be deleted.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from stressor.common.checks import CheckFinding, CheckLevel, make_unknown_finding

RBAC_CHECK = "rbac"
_LOCK_NAMESPACE, _LOCK = "kube-system", "stressor"


@dataclass(frozen=True, slots=True)
class Permission:
    """`verb` on `resource` or a non-resource URL. An empty `namespace` or `name` means any.

    Without an optional permission some facts stay unknown, but load can run.
    """

    verb: str
    resource: str
    group: str = ""
    subresource: str = ""
    namespace: str = ""
    name: str = ""
    is_optional: bool = False


@dataclass(frozen=True, slots=True)
class PermissionResult:
    """Result of checking a permission. If `allowed` is None, `reason` explains why it is unknown."""

    permission: Permission
    allowed: bool | None
    reason: str = ""


def list_run_permissions(
    namespace: str,
    *,
    storage_class: bool,
    cluster_quotas: bool,
    ceph: bool = False,
    api_load: bool = False,
    calico: bool = False,
) -> tuple[Permission, ...]:
    """List the permissions for a run in `namespace` (empty: any).

    The flags add permissions for volumes, OpenShift cluster quotas, Ceph volume lookup, API load and Calico.
    """
    return (
        *_list_cluster_permissions(),
        *_list_namespace_permissions(namespace),
        *_list_job_permissions(namespace),
        *(_list_api_load_permissions(namespace) if api_load else ()),
        *_list_lock_permissions(),
        *_list_monitoring_permissions(),
        *_list_optional_permissions(storage_class=storage_class, cluster_quotas=cluster_quotas, ceph=ceph),
        *(_list_calico_permissions() if calico else ()),
    )


def list_preflight_permissions(
    *, storage_class: bool, cluster_quotas: bool, ceph: bool = False
) -> tuple[Permission, ...]:
    """List the permissions for preflight's reads. Its dry runs need the same permissions as a run."""
    optional = _list_optional_permissions(storage_class=storage_class, cluster_quotas=cluster_quotas, ceph=ceph)
    return (*_list_cluster_permissions(), *optional)


def list_profiling_permissions() -> tuple[Permission, ...]:
    """List the permissions for `stressor profile collect`. nodes/proxy also allows running commands in pods."""
    return (
        Permission("get", "namespaces", namespace="kube-system", name="kube-system"),
        Permission("list", "nodes"),
        Permission("get", "nodes", subresource="proxy"),
        Permission("get", "/debug/pprof/profile"),
        # Granted to all users by default.
        Permission("create", "selfsubjectaccessreviews", "authorization.k8s.io", is_optional=True),
    )


def _list_cluster_permissions() -> Iterator[Permission]:
    yield Permission("get", "namespaces", namespace="kube-system", name="kube-system")
    yield Permission("list", "nodes")
    yield Permission("list", "namespaces")
    yield Permission("list", "jobs", "batch")
    yield Permission("list", "pods")


def _list_namespace_permissions(namespace: str) -> Iterator[Permission]:
    """Getting or deleting a namespace is authorized within it; creating one is not."""
    yield Permission("create", "namespaces")
    yield Permission("get", "namespaces", namespace=namespace, name=namespace)
    yield Permission("delete", "namespaces", namespace=namespace, name=namespace)
    yield Permission("get", "serviceaccounts", namespace=namespace, name="default")
    yield Permission("create", "resourcequotas", namespace=namespace)
    yield Permission("get", "resourcequotas", namespace=namespace, name="stressor")


def _list_job_permissions(namespace: str) -> Iterator[Permission]:
    for verb in ("create", "get", "patch", "delete"):
        yield Permission(verb, "jobs", "batch", namespace=namespace)
    yield Permission("delete", "pods", namespace=namespace)
    yield Permission("get", "pods", subresource="log", namespace=namespace)


def _list_api_load_permissions(namespace: str) -> Iterator[Permission]:
    for verb in ("list", "watch", "create", "delete"):
        yield Permission(verb, "configmaps", namespace=namespace)


def _list_lock_permissions() -> Iterator[Permission]:
    group = "coordination.k8s.io"
    # RBAC cannot restrict `create` by name.
    yield Permission("create", "leases", group, namespace=_LOCK_NAMESPACE)
    for verb in ("get", "update", "delete"):
        yield Permission(verb, "leases", group, namespace=_LOCK_NAMESPACE, name=_LOCK)


def _list_monitoring_permissions() -> Iterator[Permission]:
    """Without these, some results stay unknown."""
    yield Permission("list", "events", is_optional=True)
    yield Permission("get", "/metrics", is_optional=True)


def _list_calico_permissions() -> Iterator[Permission]:
    yield Permission("list", "felixconfigurations", "crd.projectcalico.org", is_optional=True)


def _list_optional_permissions(*, storage_class: bool, cluster_quotas: bool, ceph: bool) -> Iterator[Permission]:
    yield Permission("create", "selfsubjectaccessreviews", "authorization.k8s.io", is_optional=True)
    yield Permission("list", "resourcequotas", is_optional=True)
    yield Permission("list", "limitranges", is_optional=True)
    if storage_class:
        yield Permission("list", "storageclasses", "storage.k8s.io", is_optional=True)
    if storage_class and ceph:
        yield Permission("list", "persistentvolumes", is_optional=True)
    if cluster_quotas:
        yield Permission("list", "clusterresourcequotas", "quota.openshift.io", is_optional=True)


def check_permissions(results: Sequence[PermissionResult]) -> tuple[CheckFinding, ...]:
    """FAIL for denied or unknown permissions, one finding per resource; WARN if they are optional."""
    if not results:
        return (
            make_unknown_finding(
                RBAC_CHECK,
                "",
                CheckLevel.FAIL,
                "no permissions were checked",
                "kubectl auth can-i --list",
                code="permissions-unknown",
            ),
        )
    findings = (*_report_denied(results), *_report_unknown(results))
    text = f"all {len(results)} permissions that a run needs are granted"
    return findings or (CheckFinding(RBAC_CHECK, "", CheckLevel.PASS, text),)


def _report_denied(results: Sequence[PermissionResult]) -> Iterator[CheckFinding]:
    groups: dict[tuple[str, str, CheckLevel], list[str]] = defaultdict(list)
    for result in results:
        if result.allowed is False:
            permission = result.permission
            groups[_format_resource(permission), _format_scope(permission), _get_level(permission)].append(
                permission.verb
            )
    for (resource, scope, level), verbs in groups.items():
        verb_list, name = ",".join(verbs), resource.strip("/").replace("/", "-").split(".")[0]
        flag = "non-resource-url" if resource.startswith("/") else "resource"
        remedy = f"kubectl create clusterrole stressor-{name} --verb={verb_list} --{flag}={resource}"
        text = f"not allowed to {', '.join(verbs)} {resource}{scope}"
        yield CheckFinding(RBAC_CHECK, "", level, text, f"{remedy}, and bind it to this user", code="permission-denied")


def _report_unknown(results: Sequence[PermissionResult]) -> Iterator[CheckFinding]:
    groups: dict[tuple[str, CheckLevel], list[Permission]] = defaultdict(list)
    for result in results:
        if result.allowed is None:
            groups[result.reason, _get_level(result.permission)].append(result.permission)
    for (reason, level), permissions in groups.items():
        first = permissions[0]
        more = f" and {len(permissions) - 1} more" if len(permissions) > 1 else ""
        detail = f"{first.verb} {_format_resource(first)}{_format_scope(first)}{more}: {reason or 'no response'}"
        yield make_unknown_finding(
            RBAC_CHECK, "", level, f"permission to {detail}", _build_can_i_command(first), code="permissions-unknown"
        )


def _get_level(permission: Permission) -> CheckLevel:
    return CheckLevel.WARN if permission.is_optional else CheckLevel.FAIL


def _format_resource(permission: Permission) -> str:
    """Format a resource as kubectl does: `jobs.batch`, `pods/log`."""
    dotted = f"{permission.resource}.{permission.group}" if permission.group else permission.resource
    return f"{dotted}/{permission.subresource}" if permission.subresource else dotted


def _format_scope(permission: Permission) -> str:
    return f" in namespace {permission.namespace}" if permission.namespace else ""


def _build_can_i_command(permission: Permission) -> str:
    if permission.resource.startswith("/"):
        return f"kubectl auth can-i {permission.verb} {permission.resource}"
    scope = f" --namespace {permission.namespace}" if permission.namespace else " --all-namespaces"
    return f"kubectl auth can-i {permission.verb} {_format_resource(permission)}{scope}"
