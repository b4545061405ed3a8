"""Keep the writes of API load within etcd's quota.

etcd stores every version of an object until it is compacted, and rejects all writes once its database reaches the
quota. Only the budget of a soak counts on a compaction.
"""

import math
from collections.abc import Iterator
from dataclasses import replace

from stressor.base.model.plans import Phase, Plan, RampRange
from stressor.measure.workloads.api import spec as api_spec
from stressor.measure.workloads.api_distributed import spec
from stressor.measure.workloads.base.api_rate import START_PER_S
from stressor.measure.workloads.base.etcd_space import (
    FREE_QUOTA_SHARE,
    add_size_margin,
    build_size_gate,
    compute_usable_bytes,
    remove_size_margin,
)
from stressor.measure.workloads.base.spec import Params, parse_int_param

TYPICAL_SEARCH_HOLDS = 6
"""A search sends about as much as this many holds at its ceiling: one for the rises, and up to five for its levels."""
BYTES_PER_WRITE = 2048
"""An upper estimate for one version of a ConfigMap of the load, with its key, encryption and etcd's page overhead."""
DEFAULT_MAX_WRITES = 25_000
"""The limit while etcd's size is unknown. Preflight requires 5% of the quota to be free, and these writes take half of
that with the default quota of 2 GiB."""
UNCOMPACTED_S = 900.0
"""An API server compacts etcd every five minutes by default, so it keeps up to ten minutes of versions. This allows
for one compaction that fails."""


def fit_steady_writes(phase: Phase, writes_per_s: float, size_bytes: int, quota_bytes: int) -> Phase | None:
    """Return a soak with a gate on the database's size, or None if its writes between two compactions do not fit."""
    # A cluster may never compact, so the gate stops the run while half of the free quota is left. One that was
    # written, saved or stored for a resume is never raised.
    gate = build_size_gate(size_bytes, quota_bytes)
    same = [other for other in phase.gates if replace(other, limit=gate.limit) == gate]
    others = [other for other in phase.gates if other not in same]
    lowest = min((gate, *same), key=lambda candidate: candidate.limit)
    # The gate has as much above it as the database could grow when it was set. A resume keeps that budget, because
    # etcd reuses the pages that the earlier run added.
    budget_bytes = quota_bytes - lowest.limit
    writing_s = min(UNCOMPACTED_S, len(phase.steps) * (phase.warm_up_s + phase.hold_s))
    if writes_per_s * writing_s * BYTES_PER_WRITE > budget_bytes:
        return None
    return replace(phase, gates=(*others, lowest))


def fit_to_etcd_space(phase: Phase, size_bytes: int, quota_bytes: int) -> Phase | None:
    """Return the search with a budget, a ceiling and a margin for this database, or None if too few writes fit.

    Pass the largest size and the smallest quota of the cluster's members. A phase that is no search, or does not
    write, is returned unchanged.
    """
    written, write_percent = phase.ramp_range, spec.get_write_percent(phase.params)
    if written is None or not write_percent:
        return phase
    usable_bytes = compute_usable_bytes(size_bytes, quota_bytes)
    requests = _count_requests(usable_bytes / BYTES_PER_WRITE, write_percent)
    affordable_per_s = compute_highest_ceiling(requests, phase.hold_s)
    if affordable_per_s < min(START_PER_S, _get_ceiling_per_s(written)):
        return None
    # The budget rests on an estimate, and other clients write too, so the real size is watched as well.
    watched = add_size_margin(_lower_ceiling(written, affordable_per_s), size_bytes, quota_bytes)
    return replace(phase, ramp_range=replace(watched, load_budget=requests))


def compute_highest_ceiling(requests: float, hold_s: float) -> int:
    """Return the highest ceiling, in requests a second, of a search that may send `requests` in all."""
    return math.floor(requests / (TYPICAL_SEARCH_HOLDS * hold_s))


def compute_free_bytes_per_request(write_percent: int) -> float:
    """Return the free quota that each request of a budget needs."""
    return BYTES_PER_WRITE * write_percent / 100 / FREE_QUOTA_SHARE


def compute_needed_free_bytes(ceiling_per_s: float, hold_s: float, write_percent: int) -> float:
    """Return the free quota with which planning keeps this ceiling."""
    return ceiling_per_s * TYPICAL_SEARCH_HOLDS * hold_s * compute_free_bytes_per_request(write_percent)


def build_fallback_phase(phase: Phase) -> Phase:
    """Return the phase as kind `api`, with the same share of writes. The caller must set its nodes."""
    params: Params = {
        "lists": f"{100 - spec.get_write_percent(phase.params)}%",
        "watches": "0%",
        "clients": api_spec.MAX_CLIENTS,
    }
    fallback = replace(phase, kind=api_spec.KIND, params=params, ramp=None, pinned_params=())
    if phase.ramp_range is None:
        rates_per_s = [spec.get_count({**phase.params, **step}, "requests_per_s") for step in phase.steps]
        steps = tuple({"requests_per_s": min(rate_per_s, api_spec.MAX_RATE_PER_S)} for rate_per_s in rates_per_s)
        return replace(fallback, steps=steps)
    capped = _lower_ceiling(phase.ramp_range, api_spec.MAX_RATE_PER_S)
    return replace(fallback, ramp_range=replace(remove_size_margin(capped), load_budget=None))


def compute_default_budget(params: Params) -> float | None:
    """Return the requests of a search that was not fitted to etcd's size, or None if it only reads."""
    write_percent = spec.get_write_percent(params)
    return _count_requests(DEFAULT_MAX_WRITES, write_percent) if write_percent else None


def validate_writes(plan: Plan) -> Iterator[str]:
    """Yield an error if nothing keeps the plan's writes within etcd's quota."""
    fixed_writes = 0.0
    for step in plan.steps:
        if step.kind != spec.KIND or not spec.get_write_percent(step.params):
            continue
        ramp = plan.ramps.get(step.phase)
        if ramp is None:
            fixed_writes += spec.get_count(step.params, "pods") * spec.compute_write_rate(step.params) * step.hold_s
        elif not step.is_spare and (ramp.rules is None or ramp.rules.load_budget is None):
            yield f"phase {step.phase}: its search writes, but has no budget of writes: run `stressor plan` again"
    if fixed_writes > DEFAULT_MAX_WRITES:
        yield (
            f"the `steps` of kind `{spec.KIND}` would make {fixed_writes:,.0f} writes (limit {DEFAULT_MAX_WRITES:,}),"
            " which could fill etcd: lower `requests_per_s`, `writes` or `hold`, or use a `ramp`"
        )


def _count_requests(writes: float, write_percent: int) -> float:
    return writes * 100 / write_percent


def _get_ceiling_per_s(ramp: RampRange) -> int:
    return spec.DEFAULT_CEILING_PER_S if ramp.ceiling is None else parse_int_param(ramp.ceiling)


def _lower_ceiling(ramp: RampRange, highest_per_s: int) -> RampRange:
    if _get_ceiling_per_s(ramp) <= highest_per_s:
        return ramp
    is_start_too_high = ramp.start is not None and parse_int_param(ramp.start) > highest_per_s
    return replace(ramp, start=None if is_start_too_high else ramp.start, ceiling=highest_per_s)
