"""Explanations for the HTTP errors that real components return."""

import pytest

from stressor.measure.profiling.model import RBAC_COMMAND, KubeComponent, explain_http_error

OFF = b"profiling endpoint is disabled.\n"
GATEWAY = b'{"code":5, "message":"Not Found", "details":[]}'


@pytest.mark.parametrize(
    ("component", "status", "body", "switch"),
    [
        (KubeComponent.KUBELET, 405, OFF, "enableProfilingHandler"),
        (KubeComponent.KUBELET, 405, b"Debug endpoints are disabled.\n", "enableDebuggingHandlers"),
        (KubeComponent.API_SERVER, 404, b"404 page not found\n", "--profiling=false"),
        (KubeComponent.ETCD, 404, GATEWAY, "--enable-pprof"),
        (KubeComponent.CONTROLLERS, 404, b"404 page not found\n", "--profiling=false"),
        (KubeComponent.SCHEDULER, 404, b"404 page not found\n", "--profiling=false"),
    ],
)
def test_disabled_profiling_names_the_setting(component: KubeComponent, status: int, body: bytes, switch: str) -> None:
    assert switch in explain_http_error(component, status, body).reason


@pytest.mark.parametrize(
    ("component", "resource"),
    [
        (KubeComponent.KUBELET, "nodes/proxy"),
        (KubeComponent.API_SERVER, "/debug/pprof/profile"),
        (KubeComponent.SCHEDULER, "/debug/pprof/profile"),
    ],
)
def test_forbidden_names_the_resource_and_the_role(component: KubeComponent, resource: str) -> None:
    problem = explain_http_error(component, 403, b'{"kind":"Status","message":"forbidden"}')
    assert (problem.reason, problem.remedy) == (f"forbidden: these credentials may not get {resource}", RBAC_COMMAND)


def test_kubelet_404_is_not_reported_as_disabled() -> None:
    assert "404" in explain_http_error(KubeComponent.KUBELET, 404, b'nodes "n4" not found').reason


def test_other_responses_are_quoted_escaped_and_truncated() -> None:
    busy = b"Could not enable CPU profiling: cpu profiling already in use\n"
    assert "already in use" in explain_http_error(KubeComponent.ETCD, 500, busy).reason
    assert explain_http_error(KubeComponent.ETCD, 502, b"").reason == "HTTP 502: empty response"
    hostile = explain_http_error(KubeComponent.ETCD, 500, b"\x1b[2J" + b"x" * 10_000).reason
    assert hostile.isprintable()
    assert len(hostile) < 300
