"""Rate limit for requests that the run itself sends to API servers or to etcd's JSON API.

Requests are sent only as the controller grants them (I2).
"""

import math
from collections.abc import Mapping
from dataclasses import dataclass, replace

from stressor.base.model.plans import ApiVerb, ParamValue, Step
from stressor.engine.controller.effects import GrantRequests
from stressor.engine.controller.parts import list_part_steps
from stressor.engine.controller.state import RunState, Stage
from stressor.engine.controller.traits import LoadOrigin, TraitsByKind

ETCDCTL, GATEWAY = "etcdctl", "gateway"
"""Values of the `client` parameter."""


@dataclass(frozen=True, slots=True)
class PerfLoad:
    """One `--load` setting."""

    writes_per_s: int
    clients: int


PERF_LOADS: Mapping[str, PerfLoad] = frozendict(
    {"s": PerfLoad(150, 50), "m": PerfLoad(1000, 200), "l": PerfLoad(8000, 500), "xl": PerfLoad(15000, 1000)}
)
"""`s` is etcd's minimum for any cluster. By etcd's hardware guide it suits up to 50 nodes, `m` 250, `l` 1000 and `xl`
3000."""


def get_load_name(params: Mapping[str, object]) -> str:
    return str(params.get("load", "s"))


def is_gateway_client(params: Mapping[str, object]) -> bool:
    """Return whether the step uses the built-in client instead of etcdctl."""
    return params.get("client") == GATEWAY


DEFAULT_RATE_PER_S = 10
"""Roughly the request rate of a small Kubernetes controller."""
GRANT_LIFETIME_S = 1.0
"""Four ticks. A longer controller delay stops the run (`controller.machine.LATENESS_LIMIT_S`)."""


def is_request_load(step: Step, traits: TraitsByKind) -> bool:
    """Return whether the step's load consists of granted requests, to either API."""
    return is_apiserver_load(step, traits) or is_gateway_client(step.params)


def is_apiserver_load(step: Step, traits: TraitsByKind) -> bool:
    return traits[step.kind].origin is LoadOrigin.API_REQUESTS


def get_request_rate(params: Mapping[str, ParamValue]) -> int:
    """Return requests per second per server."""
    if is_gateway_client(params):
        return PERF_LOADS[get_load_name(params)].writes_per_s
    return int(params.get("requests_per_s", DEFAULT_RATE_PER_S))


def count_step_requests(step: Step) -> int:
    """Return the step's total number of requests per server."""
    return max(1, round(get_request_rate(step.params) * step.hold_s))


def grant_part_requests(state: RunState, at_s: float) -> tuple[RunState, tuple[GrantRequests, ...]]:
    """Grant the requests of a step's API part, which begins when the guards have seen the other load."""
    api_parts = [part for part in list_part_steps(state.step) if is_apiserver_load(part, state.traits)]
    if not api_parts or state.stage is not Stage.LOADING:
        return state, ()
    return grant_due_requests(state, at_s, api_parts[0])


def grant_due_requests(
    state: RunState, at_s: float, part: Step | None = None
) -> tuple[RunState, tuple[GrantRequests, ...]]:
    """Grant the requests due since the last grant. After a late tick, any backlog beyond GRANT_LIFETIME_S is dropped to
    avoid a burst."""
    step, elapsed_s = part or state.step, at_s - state.stage_since_s
    step_total = count_step_requests(step)
    is_finished = elapsed_s >= step.hold_s
    due = step_total if is_finished else min(step_total - 1, int(step_total * max(0.0, elapsed_s) / step.hold_s))
    if due <= state.granted:
        return state, ()
    burst_limit = math.ceil(get_request_rate(step.params) * GRANT_LIFETIME_S)
    count = min(due - state.granted, burst_limit)
    effect = GrantRequests(step.index, count, at_s + GRANT_LIFETIME_S, last=is_finished)
    return replace(state, granted=due), (effect,)


def build_request_mix(lists: float, watches: float) -> tuple[ApiVerb | None, ...]:
    """Return 100 evenly interleaved request types. None is a write: the client creates or deletes its object."""
    shares = {ApiVerb.LIST: lists, ApiVerb.WATCH: watches, None: 1.0 - lists - watches}
    credit = dict.fromkeys(shares, 0.0)
    sequence = list[ApiVerb | None]()
    for _ in range(100):
        credit = {verb: credit[verb] + share for verb, share in shares.items()}
        verb = max(credit, key=lambda candidate: credit[candidate])
        credit[verb] -= 1.0
        sequence.append(verb)
    return tuple(sequence)
