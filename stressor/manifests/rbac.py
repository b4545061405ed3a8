"""Least-privilege RBAC manifests, generated from the permissions that preflight's RBAC check lists."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum

from stressor.checks.rbac import (
    Permission,
    list_preflight_permissions,
    list_profiling_permissions,
    list_run_permissions,
)

Manifest = Mapping[str, object]
_API = "rbac.authorization.k8s.io"


class Profile(StrEnum):
    """A preset of permissions."""

    READONLY = "readonly"
    RUN = "run"
    PPROF = "pprof"


@dataclass(frozen=True, slots=True)
class Extras:
    """Optional permissions: for phases of kind api, Ceph placement queries, and OpenShift cluster quotas."""

    api_load: bool = False
    ceph: bool = False
    openshift: bool = False


def needs(profile: Profile, extras: Extras) -> tuple[Permission, ...]:
    """List the permissions of a profile.

    Each run creates a namespace with a new name and RBAC cannot match name patterns, so a run's namespaced permissions
    are granted cluster-wide.
    """
    sites = {"cluster_quotas": extras.openshift, "ceph": extras.ceph}
    if profile is Profile.READONLY:
        return list_preflight_permissions(storage_class=True, **sites)
    if profile is Profile.PPROF:
        return list_profiling_permissions()
    return list_run_permissions("", storage_class=True, api_load=extras.api_load, calico=True, **sites)


def roles(profile: Profile, extras: Extras, namespace: str) -> tuple[Manifest, ...]:
    """Build the service account `stressor-PROFILE` with its roles and bindings, in apply order."""
    name = f"stressor-{profile}"
    wanted = needs(profile, extras)
    account = {"kind": "ServiceAccount", "name": name, "namespace": namespace}
    places = dict.fromkeys(need.namespace for need in wanted)
    return (
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}},
        {
            "apiVersion": "v1",
            "kind": "ServiceAccount",
            "metadata": {"name": name, "namespace": namespace},
        },
        *(one for place in sorted(places) for one in _role(name, place, wanted, account)),
    )


def _role(name: str, place: str, wanted: Sequence[Permission], account: Mapping[str, str]) -> Iterator[Manifest]:
    """Build the Role for `namespace`, or the ClusterRole if it is empty, and its binding."""
    here = [need for need in wanted if need.namespace == place and not _is_covered(need, wanted)]
    if not here:
        return
    kind = "Role" if place else "ClusterRole"
    metadata = {"name": name, **({"namespace": place} if place else {})}
    yield {
        "apiVersion": f"{_API}/v1",
        "kind": kind,
        "metadata": metadata,
        "rules": list(_rules(here)),
    }
    yield {
        "apiVersion": f"{_API}/v1",
        "kind": f"{kind}Binding",
        "metadata": metadata,
        "roleRef": {"apiGroup": _API, "kind": kind, "name": name},
        "subjects": [account],
    }


def _is_covered(need: Permission, wanted: Sequence[Permission]) -> bool:
    """Return whether a cluster-wide permission for all such objects already includes this one."""
    of_all = replace(need, namespace="", name="")
    return need != of_all and of_all in wanted


def _rules(here: Sequence[Permission]) -> Iterator[Mapping[str, object]]:
    """Build one rule per resource, and one more for each named object."""
    verbs = defaultdict(list)
    for need in here:
        resource = f"{need.resource}/{need.subresource}" if need.subresource else need.resource
        verbs[need.group, resource, need.name].append(need.verb)
    for (group, resource, name), granted in verbs.items():
        if resource.startswith("/"):
            yield {"nonResourceURLs": [resource], "verbs": granted}
            continue
        names = {"resourceNames": [name]} if name else {}
        yield {"apiGroups": [group], "resources": [resource], **names, "verbs": granted}
