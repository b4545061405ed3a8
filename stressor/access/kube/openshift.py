"""Fit Jobs to OpenShift's security context constraints (SCCs). No I/O.

Each pod names the SCC that it needs. Otherwise a dry run would be judged by the caller's SCCs, which for an
administrator are far wider than those of the pod's service account.
"""

import copy
from collections.abc import Iterable, Mapping
from typing import Any

from stressor.access.kube.job import RUN_LABEL, LoadRequirements, Manifest

SCC_GROUP = "security.openshift.io"
RBAC_GROUP = "rbac.authorization.k8s.io"
REQUIRED_SCC_ANNOTATION = "openshift.io/required-scc"
DEFAULT_SCC = "restricted-v2"
"""Granted to every service account."""
HOST_NETWORK_SCC = "hostnetwork-v2"
HOST_PATH_SCC = "hostmount-anyuid"
"""The narrowest stock SCC that allows both a hostPath and the UID that owns the scratch directory."""

_ID_FIELDS = ("runAsUser", "runAsGroup", "fsGroup")
_OMITTED_FIELDS = {DEFAULT_SCC: _ID_FIELDS, HOST_NETWORK_SCC: _ID_FIELDS, HOST_PATH_SCC: ("seccompProfile",)}
"""The first two assign IDs from the namespace's range. The third rejects every seccomp profile."""


def list_extra_sccs(requirements: Iterable[LoadRequirements]) -> tuple[str, ...]:
    """List the SCCs that must be granted for this load."""
    sccs = {_select_scc(needs.host_path is not None, needs.host_network) for needs in requirements}
    return tuple(sorted(sccs - {DEFAULT_SCC}))


def fit_job_to_scc(job: Mapping[str, object]) -> Manifest:
    """Return a copy of `job` whose pods require an SCC and satisfy it."""
    fitted: dict[str, Any] = copy.deepcopy(dict(job))
    metadata, pod = fitted["spec"]["template"]["metadata"], fitted["spec"]["template"]["spec"]
    scc = _select_scc(any("hostPath" in volume for volume in pod["volumes"]), bool(pod.get("hostNetwork")))
    metadata["annotations"] = {**metadata["annotations"], REQUIRED_SCC_ANNOTATION: scc}
    for name in _OMITTED_FIELDS[scc]:
        del pod["securityContext"][name]
    return fitted


def build_scc_binding(run: str, namespace: str, scc: str) -> Manifest:
    """Build the RoleBinding that lets the pods of `namespace` use `scc`. It is deleted with the namespace."""
    return {
        "apiVersion": f"{RBAC_GROUP}/v1",
        "kind": "RoleBinding",
        "metadata": {"name": f"stressor-{scc}", "namespace": namespace, "labels": {RUN_LABEL: run}},
        "roleRef": {"apiGroup": RBAC_GROUP, "kind": "ClusterRole", "name": f"system:openshift:scc:{scc}"},
        "subjects": [{"kind": "ServiceAccount", "name": "default", "namespace": namespace}],
    }


def _select_scc(has_host_path: bool, has_host_network: bool) -> str:
    """No workload uses both features."""
    if has_host_path:
        return HOST_PATH_SCC
    return HOST_NETWORK_SCC if has_host_network else DEFAULT_SCC
