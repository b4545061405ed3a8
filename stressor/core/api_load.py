"""Rate limit for requests that the run itself sends to API servers or to etcd's JSON API.

Requests are sent only as the controller grants them (I2).
"""

import math
from collections.abc import Mapping
from dataclasses import replace

from stressor.core.effects import GrantRequests
from stressor.core.state import RunState
from stressor.core.write_capacity import PERF_LOADS, get_load_name, is_gateway_client
from stressor.model import ApiVerb, ParamValue, Step

KIND = "api"
RATE_PER_S = 10
"""Roughly the request rate of a small Kubernetes controller."""
CREDIT_S = 1.0
"""Four ticks. A longer controller delay stops the run (`controller.machine.LATENESS_LIMIT_S`)."""


def is_api(step: Step) -> bool:
    """Whether the step's load consists of granted requests, to either API."""
    return asks_api_servers(step) or is_gateway_client(step.params)


def asks_api_servers(step: Step) -> bool:
    return step.kind == KIND


def rate_per_s(params: Mapping[str, ParamValue]) -> int:
    """Return requests per second per server."""
    if is_gateway_client(params):
        return PERF_LOADS[get_load_name(params)].writes_per_s
    return int(params.get("requests_per_s", RATE_PER_S))


def total(step: Step) -> int:
    """Return the step's total number of requests per server."""
    return max(1, round(rate_per_s(step.params) * step.hold_s))


def grant(state: RunState, at_s: float) -> tuple[RunState, tuple[GrantRequests, ...]]:
    """Grant the requests due since the last grant. After a late tick, any backlog beyond GRANT_LIFETIME_S is dropped to
    avoid a burst."""
    step, elapsed_s = state.step, at_s - state.stage_since_s
    whole = total(step)
    over = elapsed_s >= step.hold_s
    due = whole if over else min(whole - 1, int(whole * max(0.0, elapsed_s) / step.hold_s))
    if due <= state.granted:
        return state, ()
    most = math.ceil(rate_per_s(step.params) * CREDIT_S)
    count = min(due - state.granted, most)
    order = GrantRequests(step.index, count, at_s + CREDIT_S, last=over)
    return replace(state, granted=due), (order,)


def cycle(lists: float, watches: float) -> tuple[ApiVerb | None, ...]:
    """Return 100 evenly interleaved request types. None is a write: the client creates or deletes its object."""
    shares = {ApiVerb.LIST: lists, ApiVerb.WATCH: watches, None: 1.0 - lists - watches}
    owed = dict.fromkeys(shares, 0.0)
    found = list[ApiVerb | None]()
    for _ in range(100):
        owed = {verb: owed[verb] + share for verb, share in shares.items()}
        verb = max(owed, key=lambda one: owed[one])
        owed[verb] -= 1.0
        found.append(verb)
    return tuple(found)
