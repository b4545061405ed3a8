from dataclasses import dataclass
from enum import StrEnum

from stressor.profiles.names import escape_unprintable

RBAC_COMMAND = "stressor manifests rbac --profile pprof"
"""Prints the permissions that the API server, controller manager and scheduler require."""


class KubeComponent(StrEnum):
    """A Kubernetes component that can be profiled."""

    KUBELET = "kubelet"
    API_SERVER = "kube-apiserver"
    ETCD = "etcd"
    CONTROLLERS = "kube-controller-manager"
    SCHEDULER = "kube-scheduler"


_DISABLED_REASONS = {
    KubeComponent.KUBELET: "enableDebuggingHandlers or enableProfilingHandler is false",
    KubeComponent.API_SERVER: "it runs with --profiling=false",
    KubeComponent.ETCD: "it runs without --enable-pprof",
    KubeComponent.CONTROLLERS: "it runs with --profiling=false",
    KubeComponent.SCHEDULER: "it runs with --profiling=false",
}
_REQUIRED_RESOURCES = {KubeComponent.KUBELET: "nodes/proxy"}
_MAX_BODY_BYTES = 200
_NOT_FOUND, _METHOD_NOT_ALLOWED = 404, 405
"""A kubelet returns 405 (pkg/kubelet/server, getHandlerForDisabledEndpoint); the others return 404."""


@dataclass(frozen=True, slots=True)
class ProfileProblem:
    """Why there is no profile, and what to do. `absent` means that the component does not run on the host."""

    reason: str
    remedy: str = ""
    absent: bool = False


def explain_http_error(component: KubeComponent, status: int, body: bytes) -> ProfileProblem:
    """Explain an HTTP status other than 200. `body` is untrusted."""
    message = escape_unprintable(" ".join(body[:_MAX_BODY_BYTES].decode("utf-8", "replace").split()))
    if status == _METHOD_NOT_ALLOWED or (status == _NOT_FOUND and component is not KubeComponent.KUBELET):
        return ProfileProblem(f"profiling is disabled: {_DISABLED_REASONS[component]}", "docs/profiles.md")
    if status == 403:
        resource = _REQUIRED_RESOURCES.get(component, "/debug/pprof/profile")
        return ProfileProblem(f"forbidden: these credentials may not get {resource}", RBAC_COMMAND)
    if status == 401:
        return ProfileProblem("unauthorized: the credentials were rejected", RBAC_COMMAND)
    return ProfileProblem(f"HTTP {status}: {message or 'empty response'}")
