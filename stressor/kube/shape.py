"""Responses are validated against these types on arrival, so parsers need no type checks. Add every field that a parser
reads; tests/hostile detects missing ones."""

from collections.abc import Mapping
from typing import Any

Shape = type | tuple["Shape"] | Mapping[str, "Shape"]
"""A type, a list of one shape, or an object's fields, where ANY_KEY matches all unlisted keys."""
EACH = "*"
_INT64 = 2**63


def _texts(names: str) -> dict[str, Shape]:
    return dict.fromkeys(names.split(), str)


_LABELS: Shape = {EACH: str}
_EXPRESSIONS: Shape = ({**_texts("key operator scopeName"), "values": (str,)},)
_SELECTOR: Shape = {"matchLabels": _LABELS, "matchExpressions": _EXPRESSIONS}
_SCOPES: Mapping[str, Shape] = {"scopes": (str,), "scopeSelector": _SELECTOR}
_CONTAINERS: Shape = ({"resources": {"requests": dict}},)
_OBJECT: Mapping[str, Shape] = {
    **_texts("kind reason message provisioner volumeBindingMode reclaimPolicy"),
    "count": int,
    "series": {"count": int},
    "involvedObject": _texts("kind namespace name"),
    "parameters": _LABELS,
    "metadata": {
        **_texts("name namespace uid resourceVersion continue deletionTimestamp"),
        "labels": _LABELS,
        "annotations": _LABELS,
        "ownerReferences": (_texts("kind name"),),
        "finalizers": (str,),
    },
    "spec": {
        **_texts("nodeName podCIDR holderIdentity storageClassName runtimeClassName"),
        "nodeSelector": _LABELS,
        **_SCOPES,
        "quota": _SCOPES,
        "selector": {"labels": _SELECTOR},
        "leaseDurationSeconds": int,
        "finalizers": (str,),
        "taints": (_texts("key value effect"),),
        "limits": (_texts("type"),),
        "csi": {**_texts("driver volumeHandle"), "volumeAttributes": _LABELS},
        "containers": _CONTAINERS,
        "initContainers": _CONTAINERS,
        "resources": {"requests": dict},
        "overhead": dict,
    },
    "status": {
        **_texts("phase reason message podIP nominatedNodeName startTime"),
        **dict.fromkeys(("active", "succeeded", "failed"), int),
        "allocatable": dict,
        "total": dict,
        "nodeInfo": _texts("kubeletVersion kernelVersion osImage containerRuntimeVersion bootID"),
        "addresses": (_texts("type address"),),
        "images": ({"names": (str,)},),
        "conditions": (_texts("type status reason message"),),
        "containerStatuses": ({"state": {EACH: {**_texts("reason message"), "exitCode": int}}},),
    },
}
ANSWER: Shape = {**_OBJECT, "items": (_OBJECT,), "groups": (dict,)}
"""Shape of any requested object, or of a list of them."""


def checked(value: object, shape: Shape, name: str = "the response") -> Any:
    """Return `value` without null fields. Raises ValueError naming a field that has the wrong type."""
    if isinstance(shape, dict) and isinstance(value, dict):
        return {
            key: one if (own := shape.get(key, shape.get(EACH))) is None else checked(one, own, key)
            for key, one in value.items()
            if one is not None
        }
    if isinstance(shape, tuple) and isinstance(value, list):
        return [checked(one, shape[0], name) for one in value]
    if type(value) is not shape or (isinstance(value, int) and abs(value) >= _INT64):
        raise ValueError(f"{name!a:.60} has the wrong type")
    return value
