"""API load: requests that the run itself makes, no faster than its decider grants them (I2). They
go to API servers, or as writes to the JSON API of etcd.

Pure: how many are due by when, and in which order they ask for what.
"""

import math
from collections.abc import Mapping
from dataclasses import replace

from stressor.core.effects import GrantRequests
from stressor.core.state import RunState
from stressor.core.write_capacity import LOADS, by_gateway, load_of
from stressor.model import ApiVerb, ParamValue, Step

KIND = "api"
RATE_PER_S = 10
"""Unless a phase says otherwise: what a small controller asks of its server."""
CREDIT_S = 1.0
"""How long a grant is good for: four ticks. A decider that is later than this stops the run
(core.run.LATENESS_LIMIT_S)."""


def is_api(step: Step) -> bool:
    """Whether the load of a step is made of requests that the decider grants, to whichever API."""
    return asks_api_servers(step) or by_gateway(step.params)


def asks_api_servers(step: Step) -> bool:
    """Whether they go to those of Kubernetes."""
    return step.kind == KIND


def rate_per_s(params: Mapping[str, ParamValue]) -> int:
    """Requests a second to each server."""
    if by_gateway(params):
        return LOADS[load_of(params)].writes_per_s
    return int(params.get("requests_per_s", RATE_PER_S))


def total(step: Step) -> int:
    """How many requests each server of the step is to get."""
    return max(1, round(rate_per_s(step.params) * step.hold_s))


def grant(state: RunState, at_s: float) -> tuple[RunState, tuple[GrantRequests, ...]]:
    """What has come due since the grant before, while load is on. What a late tick has missed is
    lost beyond the requests of CREDIT_S: load is not made up for in a burst."""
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
    """What each of a hundred requests asks for, evenly mixed, by the shares of lists and watches.
    None is a write: its client creates an object, or deletes the one that it has."""
    shares = {ApiVerb.LIST: lists, ApiVerb.WATCH: watches, None: 1.0 - lists - watches}
    owed = dict.fromkeys(shares, 0.0)
    found = list[ApiVerb | None]()
    for _ in range(100):
        owed = {verb: owed[verb] + share for verb, share in shares.items()}
        verb = max(owed, key=lambda one: owed[one])
        owed[verb] -= 1.0
        found.append(verb)
    return tuple(found)
