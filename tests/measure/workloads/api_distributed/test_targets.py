"""Distributed API load goes only to API servers that a gate watches."""

from dataclasses import replace

import pytest

from stressor.base.model.hosts import Role, Route
from stressor.load.plan.overview import render_risks
from stressor.measure.workloads.api_distributed import planning, spec
from tests.measure.workloads.api_distributed.test_workload import plan_phase
from tests.support.param_errors import list_messages
from tests.support.plan_inputs import INVENTORY, NODE3, NODE4

WATCHED = replace(NODE3, name="cp2", routes=(Route("fd00::2", name="cp2.example"),), apiserver_url="https://10.0.0.2")
UNWATCHED = replace(WATCHED, apiserver_url=None)
BYSTANDER = replace(WATCHED, roles=frozenset({Role.BYSTANDER}))
BALANCER = "https://192.0.2.9:6443"
REASON = {"load_balancer_reason": "HAProxy of this cluster"}
NOT_WATCHED = "is not the API server of a watched control-plane host"


def list_errors(host, servers, params):
    inventory = replace(INVENTORY, hosts=(NODE3, NODE4, host))
    return list(planning.validate_plan(plan_phase(inventory, params={"servers": servers, **params}), inventory))


@pytest.mark.parametrize(
    ("host", "servers", "params"),
    [
        (WATCHED, "https://10.0.0.3:6443/, https://10.0.0.2:443", {}),
        (WATCHED, "https://[FD00:0::2],https://CP2.example.", {}),
        (WATCHED, BALANCER, REASON),
        (UNWATCHED, "", {}),
    ],
)
def test_watched_target_is_accepted(host, servers, params):
    assert list_errors(host, servers, params) == []


@pytest.mark.parametrize(
    ("host", "servers", "params", "message"),
    [
        (WATCHED, f"{NODE3.apiserver_url},{BALANCER}", {}, f"{BALANCER} {NOT_WATCHED}"),
        (WATCHED, "https://10.0.0.3:8443", {}, NOT_WATCHED),
        (WATCHED, "https://10.0.0.4:6443", {}, NOT_WATCHED),
        (UNWATCHED, "https://[fd00::2]", {}, NOT_WATCHED),
        (UNWATCHED, BALANCER, REASON, "no gate watches cp2"),
        (BYSTANDER, "https://10.0.0.2", REASON, "bystander cp2"),
        (WATCHED, "https://localhost", REASON, "pods cannot reach"),
    ],
)
def test_unwatched_target_is_refused(host, servers, params, message):
    (error,) = list_errors(host, servers, params)
    assert message in error


@pytest.mark.parametrize("reason", ["", " ", True, 1])
def test_reason_must_be_text(reason):
    assert "must be text" in list_messages(spec.validate_params({"load_balancer_reason": reason}))[0]


def test_short_plan_shows_targets_and_reason_once():
    plan = plan_phase(params={"servers": BALANCER, **REASON}, steps=({"pods": 1}, {"pods": 2}))
    text = " ".join(" ".join(render_risks(plan, INVENTORY)).split())
    assert (text.count(BALANCER), text.count("HAProxy of this cluster")) == (1, 1)
