"""The latency probe's limits, objects, requests and permissions."""

import json
from collections.abc import Mapping
from typing import NamedTuple, assert_never

from stressor.access.kube.job import PROBE_EXTRA_LABEL, RUN_LABEL
from stressor.access.kube.model import AccessQuery
from stressor.base.model.plans import MAX_PROBED_SERVERS, PROBE_WRITE_SHARE
from stressor.base.model.signals import ProbeVerb

_WRITES = round(10 * PROBE_WRITE_SHARE)
VERB_MIX = (*(ProbeVerb.WRITE,) * _WRITES, *(ProbeVerb.GET,) * (9 - _WRITES), ProbeVerb.LIST)
"""Ten consecutive requests, in random order. Where writes are not allowed, a GET replaces each."""
WRITE_SHARE = VERB_MIX.count(ProbeVerb.WRITE) / len(VERB_MIX)
MAX_PROBE_DELAY_S = 0.25
"""A request that the probe itself delayed by more than this counts as skipped."""
MAX_IN_FLIGHT = 24
"""Per server."""
OBJECTS_PER_SERVER = 12
"""Each has at most one write in flight. At the default rate and timeout, they suffice even if every write hangs."""
MAX_SERVERS = MAX_PROBED_SERVERS
"""The role of `manifests rbac` names the objects of this many servers. Further servers are not probed."""


class ProbeRequest(NamedTuple):
    method: str
    path: str
    body: bytes = b""


def get_object_name(server_index: int, slot: int = 0) -> str:
    """Each server has its own ConfigMaps. On shared ones, a slow server would keep losing etcd's compare-and-swap.

    The first has the name that older roles allow.
    """
    return f"stressor-probe-{server_index}-{slot}" if slot else f"stressor-probe-{server_index}"


def list_object_names(server_index: int) -> tuple[str, ...]:
    return tuple(get_object_name(server_index, slot) for slot in range(OBJECTS_PER_SERVER))


def build_config_map(run: str, namespace: str, server_index: int, slot: int) -> Mapping[str, object]:
    labels = {"app.kubernetes.io/name": "stressor", RUN_LABEL: run}
    if slot:
        labels[PROBE_EXTRA_LABEL] = "true"
    metadata = {"name": get_object_name(server_index, slot), "namespace": namespace, "labels": labels}
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"value": ""}}


def build_request(verb: ProbeVerb, namespace: str, name: str, value: str) -> ProbeRequest:
    """Build a request. `value` must be new, because the API server does not store an unchanged object.

    A merge patch has no resourceVersion, so it is never rejected as a conflict. The LIST reads the namespace's one
    ResourceQuota: its size does not change with the load, and it is not counted as part of an `api` phase.
    """
    prefix = f"/api/v1/namespaces/{namespace}"
    match verb:
        case ProbeVerb.GET:
            return ProbeRequest("GET", f"{prefix}/configmaps/{name}")
        case ProbeVerb.LIST:
            return ProbeRequest("GET", f"{prefix}/resourcequotas")
        case ProbeVerb.WRITE:
            return ProbeRequest("PATCH", f"{prefix}/configmaps/{name}", json.dumps({"data": {"value": value}}).encode())
        case _:
            assert_never(verb)


def list_probe_permissions(namespace: str, server_count: int = MAX_SERVERS) -> tuple[AccessQuery, ...]:
    """List the permissions for probing that many servers. A run does without the probe if one is missing."""
    names = map(get_object_name, range(min(server_count, MAX_SERVERS)))
    return (
        AccessQuery("create", "configmaps", namespace=namespace, is_optional=True),
        *(
            AccessQuery(verb, "configmaps", namespace=namespace, name=name, is_optional=True)
            for name in names
            for verb in ("get", "patch")
        ),
        AccessQuery("list", "resourcequotas", namespace=namespace, is_optional=True),
    )


def list_extra_object_permissions(namespace: str) -> tuple[AccessQuery, ...]:
    """List the permissions for all but the first ConfigMap of each server."""
    permissions = list[AccessQuery]()
    for server_index in range(MAX_SERVERS):
        for name in list_object_names(server_index)[1:]:
            for verb in ("get", "patch"):
                permissions.append(AccessQuery(verb, "configmaps", namespace=namespace, name=name, is_optional=True))
    return tuple(permissions)
