from collections.abc import Mapping
from typing import Any

from stressor.kube import facts

NAMESPACES, PODS, JOBS = "/api/v1/namespaces", "/api/v1/pods", "/apis/batch/v1/jobs"
NODES, EVENTS = "/api/v1/nodes", "/api/v1/events"


def collection_of(manifest: Mapping[str, Any]) -> str:
    """Return the collection path in which `manifest` is created."""
    return path_of(manifest["kind"], facts.metadata(manifest).get("namespace", ""))


def item_of(manifest: Mapping[str, Any]) -> str:
    """Return the path of the object that `manifest` describes."""
    return f"{collection_of(manifest)}/{facts.metadata(manifest)['name']}"


def path_of(kind: str, namespace: str) -> str:
    """Return the collection path of `kind` in `namespace`. Raises ValueError for an unsupported kind."""
    inside = f"{NAMESPACES}/{namespace}"
    known = {
        "Namespace": NAMESPACES,
        "Pod": f"{inside}/pods",
        "ConfigMap": f"{inside}/configmaps",
        "ResourceQuota": f"{inside}/resourcequotas",
        "Job": f"/apis/batch/v1/namespaces/{namespace}/jobs",
    }
    if kind not in known:
        raise ValueError(f"unsupported kind: {kind}")
    return known[kind]
