"""Least-privilege RBAC manifests, generated from the permissions that preflight's RBAC check lists."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum

from stressor.access.config.load_image import split_secret_reference
from stressor.access.kube.model import AccessQuery
from stressor.access.kube.openshift import HOST_NETWORK_SCC, HOST_PATH_SCC, RBAC_GROUP
from stressor.access.kube.priority import build_priority_class
from stressor.load.preflight.checks.rbac import (
    list_preflight_permissions,
    list_profiling_permissions,
    list_run_permissions,
)
from stressor.measure.probe.spec import list_extra_object_permissions, list_probe_permissions

Manifest = Mapping[str, object]
DEFAULT_NAMESPACE = "stressor"


class RbacProfile(StrEnum):
    """A preset of permissions."""

    READONLY = "readonly"
    RUN = "run"
    PPROF = "pprof"


@dataclass(frozen=True, slots=True)
class ExtraPermissions:
    """Optional permissions: for API load from pods, Ceph placement queries, OpenShift, Rancher and pull secrets.

    `profiling` adds the profiles of the suite `regression`.
    """

    ceph: bool = False
    openshift: bool = False
    rancher: bool = False
    pull_secret: str | None = None
    api_pods: bool = False
    profiling: bool = False


def list_permissions(profile: RbacProfile, extras: ExtraPermissions) -> tuple[AccessQuery, ...]:
    """List the permissions of a profile.

    Each run creates a namespace with a new name and RBAC cannot match name patterns, so a run's namespaced permissions
    are granted cluster-wide.
    """
    optional = {"cluster_quotas": extras.openshift, "ceph": extras.ceph}
    if profile is RbacProfile.READONLY:
        return list_preflight_permissions(storage_class=True, **optional)
    if profile is RbacProfile.PPROF:
        return list_profiling_permissions()
    sccs = (HOST_PATH_SCC, HOST_NETWORK_SCC) if extras.openshift else ()
    permissions = list_run_permissions(
        "",
        storage_class=True,
        api_load=True,
        service=True,
        kubelet_metrics=True,
        api_pods=extras.api_pods,
        api_pod_writes=extras.api_pods,
        calico=True,
        network_policies=True,
        webhooks=True,
        pod_watch=True,
        rancher=extras.rancher,
        sccs=sccs,
        **optional,
    )
    for_probe = (*list_probe_permissions(""), *list_extra_object_permissions(""))
    for_profiles = list_profiling_permissions() if extras.profiling else ()
    return (*permissions, *for_probe, *for_profiles, *_list_pull_secret_permissions(extras.pull_secret))


def _list_pull_secret_permissions(source: str | None) -> Iterator[AccessQuery]:
    """Only the named Secret may be read."""
    if source is not None:
        yield AccessQuery("create", "secrets")
        if reference := split_secret_reference(source):
            yield AccessQuery("get", "secrets", namespace=reference[0], name=reference[1])


def build_rbac_manifests(profile: RbacProfile, extras: ExtraPermissions, namespace: str | None) -> tuple[Manifest, ...]:
    """Build the service account `stressor-PROFILE` with its roles and bindings, in apply order.

    A `namespace` that the operator names is left out, because `kubectl delete -f` would delete it with all its objects.
    The profile for runs includes the load's PriorityClass. Its role may not create one: RBAC cannot limit that to a
    name, and a new default class would change the priority of every pod.
    """
    owned = [] if namespace else [{"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": DEFAULT_NAMESPACE}}]
    namespace = namespace or DEFAULT_NAMESPACE
    name = f"stressor-{profile}"
    permissions = list_permissions(profile, extras)
    account = {"kind": "ServiceAccount", "name": name, "namespace": namespace}
    scopes = dict.fromkeys(permission.namespace for permission in permissions)
    classes = [build_priority_class()] if profile is RbacProfile.RUN else []
    return (
        *owned,
        {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": name, "namespace": namespace}},
        *(manifest for scope in sorted(scopes) for manifest in _build_role(name, scope, permissions, account)),
        *classes,
    )


def _build_role(
    name: str, namespace: str, permissions: Sequence[AccessQuery], account: Mapping[str, str]
) -> Iterator[Manifest]:
    """Build the Role for `namespace`, or the ClusterRole if it is empty, and its binding."""
    scoped = [
        permission
        for permission in permissions
        if permission.namespace == namespace and not _is_covered(permission, permissions)
    ]
    if not scoped:
        return
    kind = "Role" if namespace else "ClusterRole"
    metadata = {"name": name, **({"namespace": namespace} if namespace else {})}
    yield {"apiVersion": f"{RBAC_GROUP}/v1", "kind": kind, "metadata": metadata, "rules": list(_build_rules(scoped))}
    yield {
        "apiVersion": f"{RBAC_GROUP}/v1",
        "kind": f"{kind}Binding",
        "metadata": metadata,
        "roleRef": {"apiGroup": RBAC_GROUP, "kind": kind, "name": name},
        "subjects": [account],
    }


def _is_covered(permission: AccessQuery, permissions: Sequence[AccessQuery]) -> bool:
    """Return whether a cluster-wide permission for all such objects already includes this one."""
    cluster_wide = replace(permission, namespace="", name="")
    return permission != cluster_wide and cluster_wide in permissions


def _build_rules(scoped: Sequence[AccessQuery]) -> Iterator[Mapping[str, object]]:
    """Build one rule per resource, and one more for its named objects that have the same verbs."""
    verbs = defaultdict[tuple[str, str, str], list[str]](list)
    for permission in scoped:
        resource = f"{permission.resource}/{permission.subresource}" if permission.subresource else permission.resource
        verbs[permission.group, resource, permission.name].append(permission.verb)
    names_by_rule = defaultdict(list)
    for (group, resource, name), listed in verbs.items():
        names_by_rule[group, resource, bool(name), tuple(dict.fromkeys(listed))].append(name)
    for (group, resource, is_named, granted), object_names in names_by_rule.items():
        if resource.startswith("/"):
            yield {"nonResourceURLs": [resource], "verbs": list(granted)}
            continue
        names = {"resourceNames": object_names} if is_named else {}
        yield {"apiGroups": [group], "resources": [resource], **names, "verbs": list(granted)}
