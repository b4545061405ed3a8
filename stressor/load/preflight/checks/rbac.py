"""Check that the credentials have every permission that a run, its cleanup and preflight need.

Permissions name specific objects where possible, because roles can be restricted by name. A permission that is missing
mid-run can leave Jobs that cannot be deleted.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence

from stressor.access.kube.api_reader_role import list_reader_role_permissions, list_writer_role_permissions
from stressor.access.kube.job import LEASE_NAME, SERVICE_NAME
from stressor.access.kube.model import (
    ADMISSION_GROUP,
    CALICO_GROUP,
    LOCK_NAMESPACE,
    NETWORKING_GROUP,
    OPENSHIFT_QUOTA_GROUP,
    RANCHER_GROUP,
    WEBHOOK_RESOURCES,
    AccessQuery,
    AccessResult,
)
from stressor.access.kube.openshift import RBAC_GROUP, SCC_GROUP
from stressor.base.common.checks import Check, CheckFinding, CheckLevel
from stressor.measure.probe.planning import RBAC_REMEDY, describe_missing_permission

RBAC_CHECK = "rbac"
_RBAC = Check(RBAC_CHECK)
_UPDATE_PSA = AccessQuery("updatepsa", "projects", RANCHER_GROUP, is_optional=True)
"""Rancher's webhook requires it for a namespace with Pod Security labels. Optional, because the API group can exist
without the webhook; the namespace's dry run decides."""
_OPTION_BY_GROUP = {RANCHER_GROUP: "--rancher", SCC_GROUP: "--openshift", RBAC_GROUP: "--openshift"}
"""The option of `manifests rbac` that adds the permissions of an API group."""
_API_PODS_OPTION = "--api-distributed"
_LIST_WEBHOOKS = tuple(AccessQuery("list", name, ADMISSION_GROUP, is_optional=True) for name in WEBHOOK_RESOURCES)


def list_run_permissions(
    namespace: str,
    *,
    storage_class: bool,
    cluster_quotas: bool,
    ceph: bool = False,
    api_load: bool = False,
    api_pods: bool = False,
    api_pod_writes: bool = False,
    service: bool = False,
    kubelet_metrics: bool = False,
    calico: bool = False,
    network_policies: bool = False,
    webhooks: bool = False,
    rancher: bool = False,
    pod_watch: bool = False,
    needs_pod_watch: bool = False,
    sccs: Sequence[str] = (),
) -> tuple[AccessQuery, ...]:
    """List the permissions for a run in `namespace` (empty: any).

    The flags add permissions for volumes, OpenShift cluster quotas, Ceph volume lookup, API load, Calico and Rancher.
    `api_pods` and `api_pod_writes` give generator pods their Roles.
    `service` is for the one Service of a soak's `service_traffic`.
    `kubelet_metrics` lets a fill count the kubelet's work.
    `network_policies` lets a run name the policies that may block its pods.
    `webhooks` is for the check of that name, which reports a missing permission itself.
    `pod_watch` times pod startup in `density` phases.
    With `needs_pod_watch`, a phase has no result without that watch.
    `sccs` are the OpenShift SCCs that the run binds in its namespace.
    """
    watch = AccessQuery("watch", "pods", namespace=namespace, is_optional=not needs_pod_watch)
    list_policies = AccessQuery("list", "networkpolicies", NETWORKING_GROUP, namespace=namespace, is_optional=True)
    return (
        *_list_cluster_permissions(),
        *_list_namespace_permissions(namespace),
        *_list_job_permissions(namespace),
        *(_list_api_load_permissions(namespace) if api_load else ()),
        *(list_reader_role_permissions(namespace) if api_pods else ()),
        *(list_writer_role_permissions(namespace) if api_pod_writes else ()),
        *(_list_service_permissions(namespace) if service else ()),
        *_list_lock_permissions(),
        *_list_monitoring_permissions(),
        *((AccessQuery("get", "nodes", subresource="metrics", is_optional=True),) if kubelet_metrics else ()),
        *_list_optional_permissions(storage_class=storage_class, cluster_quotas=cluster_quotas, ceph=ceph),
        *((AccessQuery("list", "felixconfigurations", CALICO_GROUP, is_optional=True),) if calico else ()),
        *((list_policies,) if network_policies else ()),
        *(_LIST_WEBHOOKS if webhooks else ()),
        *((watch,) if pod_watch or needs_pod_watch else ()),
        *((_UPDATE_PSA,) if rancher else ()),
        *(_list_scc_permissions(namespace, sccs) if sccs else ()),
    )


def list_preflight_permissions(
    *, storage_class: bool, cluster_quotas: bool, ceph: bool = False
) -> tuple[AccessQuery, ...]:
    """List the permissions for preflight's reads. Its dry runs need the same permissions as a run."""
    optional = _list_optional_permissions(storage_class=storage_class, cluster_quotas=cluster_quotas, ceph=ceph)
    return (*_list_cluster_permissions(), *optional, *_LIST_WEBHOOKS)


def list_profiling_permissions() -> tuple[AccessQuery, ...]:
    """List the permissions for `stressor profile collect`. nodes/proxy also allows running commands in pods."""
    return (
        AccessQuery("get", "namespaces", namespace="kube-system", name="kube-system"),
        AccessQuery("list", "nodes"),
        AccessQuery("get", "nodes", subresource="proxy"),
        AccessQuery("get", "/debug/pprof/profile"),
        AccessQuery("get", "/debug/pprof/allocs"),
        # Granted to all users by default.
        AccessQuery("create", "selfsubjectaccessreviews", "authorization.k8s.io", is_optional=True),
    )


def _list_cluster_permissions() -> Iterator[AccessQuery]:
    yield AccessQuery("get", "namespaces", namespace="kube-system", name="kube-system")
    yield AccessQuery("list", "nodes")
    yield AccessQuery("list", "namespaces")
    yield AccessQuery("list", "jobs", "batch")
    yield AccessQuery("list", "pods")


def _list_namespace_permissions(namespace: str) -> Iterator[AccessQuery]:
    """Getting or deleting a namespace is authorized within it; creating one is not."""
    yield AccessQuery("create", "namespaces")
    yield AccessQuery("get", "namespaces", namespace=namespace, name=namespace)
    yield AccessQuery("delete", "namespaces", namespace=namespace, name=namespace)
    yield AccessQuery("get", "serviceaccounts", namespace=namespace, name="default")
    yield AccessQuery("create", "resourcequotas", namespace=namespace)
    yield AccessQuery("get", "resourcequotas", namespace=namespace, name="stressor")


def _list_job_permissions(namespace: str) -> Iterator[AccessQuery]:
    for verb in ("create", "get", "patch", "delete"):
        yield AccessQuery(verb, "jobs", "batch", namespace=namespace)
    yield AccessQuery("delete", "pods", namespace=namespace)
    yield AccessQuery("get", "pods", subresource="log", namespace=namespace)
    # Used only for dry runs.
    yield AccessQuery("create", "pods", namespace=namespace, is_optional=True)


def _list_scc_permissions(namespace: str, sccs: Sequence[str]) -> Iterator[AccessQuery]:
    """RBAC lets a user bind only a role whose permissions the user has."""
    for verb in ("create", "get"):
        yield AccessQuery(verb, "rolebindings", RBAC_GROUP, namespace=namespace)
    for scc in sccs:
        yield AccessQuery("use", "securitycontextconstraints", SCC_GROUP, namespace=namespace, name=scc)


def _list_api_load_permissions(namespace: str) -> Iterator[AccessQuery]:
    for verb in ("list", "watch", "create", "delete"):
        yield AccessQuery(verb, "configmaps", namespace=namespace)


def _list_service_permissions(namespace: str) -> Iterator[AccessQuery]:
    """The Service is deleted with its namespace."""
    yield AccessQuery("create", "services", namespace=namespace)
    yield AccessQuery("get", "services", namespace=namespace, name=SERVICE_NAME)


def _list_lock_permissions() -> Iterator[AccessQuery]:
    group = "coordination.k8s.io"
    # RBAC cannot restrict `create` by name.
    yield AccessQuery("create", "leases", group, namespace=LOCK_NAMESPACE)
    for verb in ("get", "update", "delete"):
        yield AccessQuery(verb, "leases", group, namespace=LOCK_NAMESPACE, name=LEASE_NAME)


def _list_monitoring_permissions() -> Iterator[AccessQuery]:
    """Without these, some results stay unknown."""
    yield AccessQuery("list", "events", is_optional=True)
    yield AccessQuery("get", "/metrics", is_optional=True)


def _list_optional_permissions(*, storage_class: bool, cluster_quotas: bool, ceph: bool) -> Iterator[AccessQuery]:
    yield AccessQuery("create", "selfsubjectaccessreviews", "authorization.k8s.io", is_optional=True)
    yield AccessQuery("list", "resourcequotas", is_optional=True)
    yield AccessQuery("list", "limitranges", is_optional=True)
    if storage_class:
        yield AccessQuery("list", "storageclasses", "storage.k8s.io", is_optional=True)
    if storage_class and ceph:
        yield AccessQuery("list", "persistentvolumes", is_optional=True)
    if cluster_quotas:
        yield AccessQuery("list", "clusterresourcequotas", OPENSHIFT_QUOTA_GROUP, is_optional=True)


def check_permissions(results: Sequence[AccessResult]) -> tuple[CheckFinding, ...]:
    """FAIL for denied or unknown permissions, one finding per resource; WARN if they are optional."""
    if not results:
        return (
            _RBAC.fail_unknown("no permissions were checked", "kubectl auth can-i --list", code="permissions-unknown"),
        )
    findings = (*_report_denied(results), *_report_unknown(results))
    text = f"all {len(results)} permissions that a run needs are granted"
    return findings or (_RBAC.ok(text),)


def check_probe_permissions(results: Sequence[AccessResult]) -> tuple[CheckFinding, ...]:
    """WARN if the latency probe lacks a permission. The run then does not judge API latency."""
    reason = describe_missing_permission(results)
    return (_RBAC.warn(f"the latency probe is off: {reason}", RBAC_REMEDY, code="probe-not-allowed"),) if reason else ()


def _report_denied(results: Sequence[AccessResult]) -> Iterator[CheckFinding]:
    groups: dict[tuple[str, str, CheckLevel], list[str]] = defaultdict(list)
    for result in results:
        if result.allowed is False:
            permission = result.query
            groups[_format_resource(permission), _format_scope(permission), _get_level(permission)].append(
                permission.verb
            )
    for (resource, scope, level), verbs in groups.items():
        text = f"not allowed to {', '.join(dict.fromkeys(verbs))} {resource}{scope}"
        yield _RBAC.report(level, text, _suggest_role(resource, verbs, results), code="permission-denied")


def _suggest_role(resource: str, verbs: Sequence[str], results: Sequence[AccessResult]) -> str:
    group = resource.partition(".")[2]
    is_for_roles = group == RBAC_GROUP or (resource == "configmaps" and "patch" in verbs)
    is_for_api_pods = is_for_roles and any(result.query.resource == "roles" for result in results)
    if option := _API_PODS_OPTION if is_for_api_pods else _OPTION_BY_GROUP.get(group):
        return f"apply the role from `stressor manifests rbac --profile run {option}`, and bind it to this user"
    name = resource.strip("/").replace("/", "-").split(".")[0]
    flag = "non-resource-url" if resource.startswith("/") else "resource"
    command = f"kubectl create clusterrole stressor-{name} --verb={','.join(verbs)} --{flag}={resource}"
    if resource == "services":
        return (
            "the test of DNS and Services needs one Service, which the role of 0.5.0 does not allow: apply the role "
            f"from `stressor manifests rbac --profile run` again, or run `{command}` and bind it to this user"
        )
    return f"`{command}`, and bind it to this user"


def _report_unknown(results: Sequence[AccessResult]) -> Iterator[CheckFinding]:
    groups: dict[tuple[str, CheckLevel], list[AccessQuery]] = defaultdict(list)
    for result in results:
        if result.allowed is None:
            groups[result.reason, _get_level(result.query)].append(result.query)
    for (reason, level), permissions in groups.items():
        first = permissions[0]
        more = f" and {len(permissions) - 1} more" if len(permissions) > 1 else ""
        detail = f"{first.verb} {_format_resource(first)}{_format_scope(first)}{more}: {reason or 'no response'}"
        yield _RBAC.report_unknown(
            level, f"permission to {detail}", _build_can_i_command(first), code="permissions-unknown"
        )


def _get_level(permission: AccessQuery) -> CheckLevel:
    return CheckLevel.WARN if permission.is_optional else CheckLevel.FAIL


def _format_resource(permission: AccessQuery) -> str:
    """Format a resource as kubectl does: `jobs.batch`, `pods/log`."""
    dotted = f"{permission.resource}.{permission.group}" if permission.group else permission.resource
    return f"{dotted}/{permission.subresource}" if permission.subresource else dotted


def _format_scope(permission: AccessQuery) -> str:
    return f" in namespace {permission.namespace}" if permission.namespace else ""


def _build_can_i_command(permission: AccessQuery) -> str:
    if permission.resource.startswith("/"):
        return f"`kubectl auth can-i {permission.verb} {permission.resource}`"
    scope = f" --namespace {permission.namespace}" if permission.namespace else " --all-namespaces"
    return f"`kubectl auth can-i {permission.verb} {_format_resource(permission)}{scope}`"
