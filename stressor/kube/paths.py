from collections.abc import Mapping
from typing import Any

from stressor.kube import facts

NAMESPACES_PATH, PODS_PATH, JOBS_PATH = "/api/v1/namespaces", "/api/v1/pods", "/apis/batch/v1/jobs"
NODES_PATH, EVENTS_PATH = "/api/v1/nodes", "/api/v1/events"


def get_collection_path(manifest: Mapping[str, Any]) -> str:
    """Return the collection path in which `manifest` is created."""
    return get_kind_path(manifest["kind"], facts.get_metadata(manifest).get("namespace", ""))


def get_object_path(manifest: Mapping[str, Any]) -> str:
    """Return the path of the object that `manifest` describes."""
    return f"{get_collection_path(manifest)}/{facts.get_metadata(manifest)['name']}"


def get_kind_path(kind: str, namespace: str) -> str:
    """Return the collection path of `kind` in `namespace`. Raises ValueError for an unsupported kind."""
    namespace_path = f"{NAMESPACES_PATH}/{namespace}"
    paths = {
        "Namespace": NAMESPACES_PATH,
        "Pod": f"{namespace_path}/pods",
        "ConfigMap": f"{namespace_path}/configmaps",
        "ResourceQuota": f"{namespace_path}/resourcequotas",
        "Job": f"/apis/batch/v1/namespaces/{namespace}/jobs",
    }
    if kind not in paths:
        raise ValueError(f"unsupported kind: {kind}")
    return paths[kind]
