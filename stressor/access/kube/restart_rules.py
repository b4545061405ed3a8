"""Find what admission has added to a Job or pod that could restart, prolong or move its load (I2, I3, I5).

Only known values pass. A field whose name suggests restarts or lifetimes, and which is not listed here, is refused, so
that a later release of Kubernetes fails closed. Any other is only named. The known fields are those of Kubernetes 1.37.
"""

import re
from collections.abc import Callable, Iterator, Mapping
from typing import Any

ValueCheck = Callable[[Any], bool]

_LIFETIME_NAME = re.compile(
    r"re(start|run|try|tries|spawn|launch|creat|peat|queue|submit|schedul|sume|placement)"
    r"|attempt|deadline|backoff|grace|failure|lifetime",
    re.IGNORECASE,
)
_HARMLESS_FIELDS = frozenset(
    {
        # The API server's defaults.
        *("completionMode", "manualSelector", "selector", "dnsPolicy", "schedulerName"),
        *("terminationMessagePath", "terminationMessagePolicy"),
        # Its built-in admission plugins, and OpenShift's SCCs.
        *("serviceAccount", "serviceAccountName", "imagePullSecrets", "tolerations", "hostUsers"),
        *("priority", "priorityClassName", "preemptionPolicy"),
        # Common policies. `pod_changes` reports the containers.
        *("ttlSecondsAfterFinished", "initContainers"),
    }
)


def _allow(*values: object) -> ValueCheck:
    return lambda value: value in values


def _allow_each(key: str, *values: object) -> ValueCheck:
    """Return the check of a list of rules, each of which must have one of `values` at `key`."""

    def check(rules: Any) -> bool:
        return isinstance(rules, list) and all(isinstance(rule, dict) and rule.get(key) in values for rule in rules)

    return check


def _counts_every_failure(policy: Any) -> bool:
    """`Ignore` replaces a killed pod, whatever the backoffLimit."""
    return isinstance(policy, dict) and _allow_each("action", "FailJob", "FailIndex", "Count")(policy.get("rules", []))


def _has_only_pre_stop(lifecycle: Any) -> bool:
    """The grace period bounds a preStop hook. A postStart hook that hangs keeps the kubelet from ending the pod."""
    return isinstance(lifecycle, dict) and lifecycle.keys() <= {"preStop"}


_JOB_CHECKS: Mapping[str, ValueCheck] = {
    "backoffLimitPerIndex": _allow(0),
    "podFailurePolicy": _counts_every_failure,
    # With a backoffLimit of 0, neither replaces a pod.
    "podReplacementPolicy": _allow("TerminatingOrFailed", "Failed"),
    # A queue that holds the Job back also resumes it, and each time its deadline starts again.
    "suspend": _allow(False),
    # Another controller need not enforce the deadline, or suspend the Job.
    "managedBy": _allow("kubernetes.io/job-controller"),
}
_POD_CHECKS: Mapping[str, ValueCheck] = {
    "restartPolicy": _allow("Never"),
    # It bypasses the scheduler, and so the taints of a node in trouble.
    "nodeName": _allow(""),
    # In the host's namespaces, processes and shared memory outlive the container, and traffic takes another path.
    **dict.fromkeys(("hostPID", "hostIPC", "hostNetwork"), _allow(False)),
}
_LOAD_CHECKS: Mapping[str, ValueCheck] = {
    "restartPolicy": _allow("Never"),
    "restartPolicyRules": _allow([]),
    "resizePolicy": _allow_each("restartPolicy", "NotRequired"),
    "lifecycle": _has_only_pre_stop,
}
_SIDECAR_CHECKS: Mapping[str, ValueCheck] = {
    "restartPolicy": _allow("Never", "OnFailure", "Always"),
    # A sidecar may restart itself. `RestartAllContainers` would restart the load too.
    "restartPolicyRules": _allow_each("action", "Restart"),
}


def list_unsafe_job_fields(submitted: Mapping[str, Any], stored: Mapping[str, Any]) -> Iterator[str]:
    """Yield the names of the fields. Both arguments are a Job's spec."""
    yield from _list_unsafe_fields(submitted, stored, _JOB_CHECKS)
    yield from list_unsafe_pod_fields(submitted["template"]["spec"], get_spec(stored.get("template")))


def list_unsafe_pod_fields(submitted: Mapping[str, Any], stored: Mapping[str, Any]) -> Iterator[str]:
    """Yield the names of the fields. Both arguments are a pod's spec."""
    grace_s = submitted["terminationGracePeriodSeconds"]
    pod_checks = {**_POD_CHECKS, "terminationGracePeriodSeconds": _allow(*range(grace_s))}
    yield from _list_unsafe_fields(submitted, stored, pod_checks)
    (load,) = submitted["containers"]
    yield from _list_unsafe_container_fields(load, stored)


def list_restart_fields(load_name: str, pod_spec: Mapping[str, Any]) -> Iterator[str]:
    """Yield the unsafe fields of a running pod, which admission may treat differently from the dry run."""
    # The scheduler sets the first, and the others depend on the Job.
    unchecked = ("nodeName", "hostNetwork", "activeDeadlineSeconds", "terminationGracePeriodSeconds")
    yield from _list_unsafe_fields({name: pod_spec.get(name) for name in unchecked}, pod_spec, _POD_CHECKS)
    yield from _list_unsafe_container_fields({"name": load_name}, pod_spec)


def list_unknown_fields(submitted: Mapping[str, Any], stored: Mapping[str, Any]) -> list[str]:
    """Return the added fields that no rule covers. Both are the spec of a Job or a pod that was not refused."""
    added = {name for name in stored.keys() - submitted.keys() if stored[name] is not None}
    if "template" in submitted:
        added.update(list_unknown_fields(get_spec(submitted["template"]), get_spec(stored["template"])))
    for load in submitted.get("containers", ()):
        for container in _list_containers(stored):
            if container.get("name") == load["name"]:
                added.update(list_unknown_fields(load, container))
    return sorted(added.difference(_HARMLESS_FIELDS, _JOB_CHECKS, _POD_CHECKS, _LOAD_CHECKS))


def _list_unsafe_container_fields(load: Mapping[str, Any], pod_spec: Mapping[str, Any]) -> Iterator[str]:
    """Yield the names of the fields. `load` is the load container as it was submitted, or only its name."""
    for container in _list_containers(pod_spec):
        if container.get("name") == load["name"]:
            yield from _list_unsafe_fields(load, container, _LOAD_CHECKS)
        else:
            yield from _list_unsafe_fields({}, container, _SIDECAR_CHECKS)


def get_spec(resource: object) -> Mapping[str, Any]:
    """Return no fields for a malformed response, in which the caller then misses the protected ones."""
    spec = resource.get("spec") if isinstance(resource, Mapping) else None
    return spec if isinstance(spec, Mapping) else {}


def _list_containers(pod_spec: Mapping[str, Any]) -> Iterator[Mapping[str, Any]]:
    for key in ("initContainers", "containers"):
        containers = pod_spec.get(key)
        if isinstance(containers, list):
            yield from (container for container in containers if isinstance(container, Mapping))


def _list_unsafe_fields(
    submitted: Mapping[str, Any], stored: Mapping[str, Any], checks: Mapping[str, ValueCheck]
) -> Iterator[str]:
    for name, value in stored.items():
        if value is None or value == submitted.get(name):
            continue
        is_allowed = checks[name](value) if name in checks else not _LIFETIME_NAME.search(name)
        if not is_allowed:
            yield name
