"""Validate the field types of API responses on arrival, so that the parsers need no type checks.

Add every field that a parser reads; tests/hostile detects missing ones.
"""

from collections.abc import Mapping
from typing import Any

Shape = type | tuple["Shape"] | Mapping[str, "Shape"]
"""A type, a list of one shape, or an object's fields, where ANY_KEY matches all unlisted keys."""
ANY_KEY = "*"
_INT64 = 2**63


def _make_string_fields(names: str) -> dict[str, Shape]:
    return dict.fromkeys(names.split(), str)


_LABELS: Shape = {ANY_KEY: str}
_EXPRESSIONS: Shape = ({**_make_string_fields("key operator scopeName"), "values": (str,)},)
_SELECTOR: Shape = {"matchLabels": _LABELS, "matchExpressions": _EXPRESSIONS}
_SCOPES: Mapping[str, Shape] = {"scopes": (str,), "scopeSelector": _SELECTOR}
_SECURITY_CONTEXT: Shape = {"capabilities": {"add": (str,), "drop": (str,)}}
_CONTAINERS: Shape = (
    {
        **_make_string_fields("name image"),
        "resources": {"requests": dict, "limits": dict},
        "securityContext": _SECURITY_CONTEXT,
    },
)
_CURRENT_SIZE: Mapping[str, Shape] = {"allocatedResources": dict, "resources": {"requests": dict}}
_CONTAINER_STATE: Shape = {ANY_KEY: {**_make_string_fields("reason message"), "exitCode": int}}
_CONTAINER_STATUSES: Shape = (
    {"name": str, **_CURRENT_SIZE, "state": _CONTAINER_STATE, "lastState": _CONTAINER_STATE, "restartCount": int},
)
_WEBHOOK: Shape = {
    "name": str,
    "clientConfig": {"service": {"namespace": str}},
    "namespaceSelector": _SELECTOR,
    "objectSelector": _SELECTOR,
    "rules": (dict.fromkeys(("operations", "apiGroups", "apiVersions", "resources"), (str,)),),
}
_OBJECT: Mapping[str, Shape] = {
    **_make_string_fields("kind reason message provisioner volumeBindingMode reclaimPolicy"),
    "count": int,
    "series": {"count": int},
    "source": {"host": str},
    "reportingInstance": str,
    "involvedObject": _make_string_fields("kind namespace name fieldPath"),
    "parameters": _LABELS,
    "webhooks": (_WEBHOOK,),
    "metadata": {
        **_make_string_fields("name namespace uid resourceVersion continue creationTimestamp deletionTimestamp"),
        "labels": _LABELS,
        "annotations": _LABELS,
        "ownerReferences": (_make_string_fields("kind name"),),
        "finalizers": (str,),
    },
    "spec": {
        **_make_string_fields("nodeName podCIDR holderIdentity storageClassName runtimeClassName"),
        "nodeSelector": _LABELS,
        **_SCOPES,
        "quota": _SCOPES,
        "selector": {"labels": _SELECTOR, "annotations": _LABELS},
        "leaseDurationSeconds": int,
        "priority": int,
        "finalizers": (str,),
        "taints": (_make_string_fields("key value effect"),),
        "limits": (_make_string_fields("type"),),
        "csi": {**_make_string_fields("driver volumeHandle"), "volumeAttributes": _LABELS},
        "containers": _CONTAINERS,
        "initContainers": _CONTAINERS,
        "resources": {"requests": dict},
        "overhead": dict,
    },
    "status": {
        **_make_string_fields("phase reason message podIP nominatedNodeName startTime"),
        **dict.fromkeys(("active", "succeeded", "failed"), int),
        "allocatable": dict,
        "total": dict,
        "nodeInfo": _make_string_fields("kubeletVersion kernelVersion osImage containerRuntimeVersion bootID"),
        "addresses": (_make_string_fields("type address"),),
        "images": ({"names": (str,)},),
        "conditions": (_make_string_fields("type status reason message"),),
        **_CURRENT_SIZE,
        "containerStatuses": _CONTAINER_STATUSES,
        "initContainerStatuses": _CONTAINER_STATUSES,
    },
}
RESPONSE_SHAPE: Shape = {**_OBJECT, "items": (_OBJECT,), "groups": (dict,)}
"""Shape of any requested object, or of a list of them."""


def validate_shape(value: object, shape: Shape, name: str = "the response") -> Any:
    """Return `value` without null fields. Raises ValueError naming a field that has the wrong type."""
    if isinstance(shape, dict) and isinstance(value, dict):
        return {
            key: item
            if (item_shape := shape.get(key, shape.get(ANY_KEY))) is None
            else validate_shape(item, item_shape, key)
            for key, item in value.items()
            if item is not None
        }
    if isinstance(shape, tuple) and isinstance(value, list):
        return [validate_shape(item, shape[0], name) for item in value]
    if type(value) is not shape or (isinstance(value, int) and abs(value) >= _INT64):
        raise ValueError(f"{name!a:.60} has the wrong type")
    return value
