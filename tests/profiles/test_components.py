"""Explanations for the HTTP errors that real components return."""

import pytest

from stressor.profiles.components import ROLE, Component, refusal

OFF = b"profiling endpoint is disabled.\n"
GATEWAY = b'{"code":5, "message":"Not Found", "details":[]}'


@pytest.mark.parametrize(
    ("component", "status", "body", "switch"),
    [
        (Component.KUBELET, 405, OFF, "enableProfilingHandler"),
        (Component.KUBELET, 405, b"Debug endpoints are disabled.\n", "enableDebuggingHandlers"),
        (Component.API_SERVER, 404, b"404 page not found\n", "--profiling=false"),
        (Component.ETCD, 404, GATEWAY, "--enable-pprof"),
        (Component.CONTROLLERS, 404, b"404 page not found\n", "--profiling=false"),
        (Component.SCHEDULER, 404, b"404 page not found\n", "--profiling=false"),
    ],
)
def test_who_is_switched_off_names_the_switch(component: Component, status: int, body: bytes, switch: str) -> None:
    assert switch in refusal(component, status, body).why


@pytest.mark.parametrize(
    ("component", "resource"),
    [
        (Component.KUBELET, "nodes/proxy"),
        (Component.API_SERVER, "/debug/pprof/profile"),
        (Component.SCHEDULER, "/debug/pprof/profile"),
    ],
)
def test_a_right_that_is_missing_is_named_with_the_role_that_has_it(component: Component, right: str) -> None:
    found = refusal(component, 403, b'{"kind":"Status","message":"forbidden"}')
    assert (found.why, found.remedy) == (f"forbidden: these credentials may not get {right}", ROLE)


def test_a_node_that_is_gone_is_not_one_whose_kubelet_is_switched_off() -> None:
    assert "404" in refusal(Component.KUBELET, 404, b'nodes "n4" not found').why


def test_other_answers_are_quoted_and_cannot_write_into_the_terminal() -> None:
    busy = b"Could not enable CPU profiling: cpu profiling already in use\n"
    assert "already in use" in refusal(Component.ETCD, 500, busy).why
    assert refusal(Component.ETCD, 502, b"").why == "HTTP 502: empty response"
    hostile = refusal(Component.ETCD, 500, b"\x1b[2J" + b"x" * 10_000).why
    assert hostile.isprintable()
    assert len(hostile) < 300
