"""The permissions of load pods that send API requests: reading ConfigMaps in the run's namespace, and nothing else."""

from stressor.kube.job import RUN_LABEL, Manifest
from stressor.kube.model import AccessQuery
from stressor.kube.openshift import RBAC_GROUP

_NAME = "stressor-api-reader"
_VERBS = ("get", "list")


def build_reader_role(run: str, namespace: str) -> tuple[Manifest, ...]:
    """Build the Role and its binding to the namespace's service account. Only pods that need it mount its token."""
    common = {
        "apiVersion": f"{RBAC_GROUP}/v1",
        "metadata": {"name": _NAME, "namespace": namespace, "labels": {RUN_LABEL: run}},
    }
    return (
        {**common, "kind": "Role", "rules": [{"apiGroups": [""], "resources": ["configmaps"], "verbs": list(_VERBS)}]},
        {
            **common,
            "kind": "RoleBinding",
            "roleRef": {"apiGroup": RBAC_GROUP, "kind": "Role", "name": _NAME},
            "subjects": [{"kind": "ServiceAccount", "name": "default", "namespace": namespace}],
        },
    )


def list_reader_role_permissions(namespace: str) -> tuple[AccessQuery, ...]:
    """RBAC lets a user grant only permissions that the user has."""
    return (
        *(AccessQuery(verb, "configmaps", namespace=namespace) for verb in _VERBS),
        *(
            AccessQuery(verb, resource, RBAC_GROUP, namespace=namespace)
            for resource in ("roles", "rolebindings")
            for verb in ("create", "get")
        ),
    )
