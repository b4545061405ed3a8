from dataclasses import dataclass
from enum import StrEnum

from stressor.profiles.names import printable

ROLE = "stressor manifests rbac --profile pprof"
"""Prints the permissions that the API server, controller manager and scheduler require."""


class Component(StrEnum):
    """A Kubernetes component that can be profiled."""

    KUBELET = "kubelet"
    API_SERVER = "kube-apiserver"
    ETCD = "etcd"
    CONTROLLERS = "kube-controller-manager"
    SCHEDULER = "kube-scheduler"


_SWITCHES = {
    Component.KUBELET: "enableDebuggingHandlers or enableProfilingHandler is false",
    Component.API_SERVER: "it runs with --profiling=false",
    Component.ETCD: "it runs without --enable-pprof",
    Component.CONTROLLERS: "it runs with --profiling=false",
    Component.SCHEDULER: "it runs with --profiling=false",
}
_RIGHTS = {Component.KUBELET: "nodes/proxy"}
_SAID = 200
_ABSENT, _SWITCHED_OFF = 404, 405
"""A kubelet returns 405 (pkg/kubelet/server, getHandlerForDisabledEndpoint); the others return 404."""


@dataclass(frozen=True, slots=True)
class Problem:
    """Why there is no profile, and what to do. `absent` means that the component does not run on the host."""

    why: str
    remedy: str = ""
    absent: bool = False


def refusal(component: Component, status: int, body: bytes) -> Problem:
    """Explain an HTTP status other than 200. `body` is untrusted."""
    said = printable(" ".join(body[:_SAID].decode("utf-8", "replace").split()))
    if status == _SWITCHED_OFF or (status == _ABSENT and component is not Component.KUBELET):
        return Problem(f"profiling is disabled: {_SWITCHES[component]}", "docs/profiles.md")
    if status == 403:
        right = _RIGHTS.get(component, "/debug/pprof/profile")
        return Problem(f"forbidden: these credentials may not get {right}", ROLE)
    if status == 401:
        return Problem("unauthorized: the credentials were rejected", ROLE)
    return Problem(f"HTTP {status}: {said or 'empty response'}")
