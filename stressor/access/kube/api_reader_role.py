"""The permissions of load pods that send API requests. They apply only in the run's namespace."""

from collections.abc import Mapping, Sequence

from stressor.access.kube.job import RUN_LABEL, LoadRequirements, Manifest
from stressor.access.kube.model import AccessQuery
from stressor.access.kube.openshift import RBAC_GROUP

_Rules = Mapping[str, tuple[str, ...]]
"""Verbs by resource."""
_READER_RULES: _Rules = {"configmaps": ("get", "list")}
_WRITER_RULES: _Rules = {"configmaps": ("get", "create", "patch"), "resourcequotas": ("list",)}
"""A server-side apply needs `create` for an object that does not exist yet."""


def needs_reader_role(requirements: Sequence[LoadRequirements]) -> bool:
    return any(needs.reads_api and not needs.writes_api for needs in requirements)


def needs_writer_role(requirements: Sequence[LoadRequirements]) -> bool:
    return any(needs.writes_api for needs in requirements)


def build_reader_role(run: str, namespace: str) -> tuple[Manifest, ...]:
    return _build_role("stressor-api-reader", _READER_RULES, run, namespace)


def build_writer_role(run: str, namespace: str) -> tuple[Manifest, ...]:
    return _build_role("stressor-api-writer", _WRITER_RULES, run, namespace)


def list_reader_role_permissions(namespace: str) -> tuple[AccessQuery, ...]:
    return _list_permissions_to_grant(_READER_RULES, namespace)


def list_writer_role_permissions(namespace: str) -> tuple[AccessQuery, ...]:
    return _list_permissions_to_grant(_WRITER_RULES, namespace)


def _build_role(name: str, rules: _Rules, run: str, namespace: str) -> tuple[Manifest, ...]:
    """Build the Role and its binding to the namespace's service account. Only pods that need it mount its token."""
    common = {
        "apiVersion": f"{RBAC_GROUP}/v1",
        "metadata": {"name": name, "namespace": namespace, "labels": {RUN_LABEL: run}},
    }
    rendered = [{"apiGroups": [""], "resources": [resource], "verbs": list(verbs)} for resource, verbs in rules.items()]
    return (
        {**common, "kind": "Role", "rules": rendered},
        {
            **common,
            "kind": "RoleBinding",
            "roleRef": {"apiGroup": RBAC_GROUP, "kind": "Role", "name": name},
            "subjects": [{"kind": "ServiceAccount", "name": "default", "namespace": namespace}],
        },
    )


def _list_permissions_to_grant(rules: _Rules, namespace: str) -> tuple[AccessQuery, ...]:
    """RBAC lets a user grant only permissions that the user has."""
    permissions = list[AccessQuery]()
    for resource, verbs in rules.items():
        permissions += [AccessQuery(verb, resource, namespace=namespace) for verb in verbs]
    for resource in ("roles", "rolebindings"):
        permissions += [AccessQuery(verb, resource, RBAC_GROUP, namespace=namespace) for verb in ("create", "get")]
    return tuple(permissions)
