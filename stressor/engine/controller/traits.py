"""What the controller knows about a kind of load.

Each workload declares its traits, and a run passes them in beside its plan. They are never stored: a new field in a
step would make every saved plan differ from the current one.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum

from stressor.base.model.outcomes import LoadResult
from stressor.base.model.plans import Plan, Step
from stressor.engine.controller.pod_schedule import PodSchedule


class LoadOrigin(StrEnum):
    """Where load comes from. This decides how the controller limits it, and what proves that it has ended."""

    PODS = "pods"
    """Pods of Jobs. Admission may remove their marks, so a clean scan alone is no proof (`pod_coverage`)."""
    ETCD_CLIENT = "etcd_client"
    """Writes to an etcd member: by a program on its host or, with `client: gateway`, as granted requests."""
    API_REQUESTS = "api_requests"
    """Requests that the run itself sends to API servers, as the controller grants them (`rate_limit`)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class KindTraits:
    """The traits of one kind. The first has no default, because no value is safe for every kind."""

    origin: LoadOrigin
    repeats_only_after_stall: bool = False
    """Whether a spare step runs only in place of one in which the API stalled, and only once in a phase."""
    is_client_server: bool = False
    """Whether a server starts first, waits for its client and ends with it."""
    is_soak: bool = False
    """Whether the load is held for hours. Such a step stops if the latency probe is lost."""
    schedule_pods: Callable[[Step], PodSchedule] | None = None
    """Set if a step's Jobs are created one after another, as the controller grants them (`pod_grants`)."""
    is_missing_reference: Callable[[Plan, Step, Sequence[LoadResult]], bool] | None = None
    """Whether a step with these results was only for comparison and could not run. Its phase can pass without it."""


TraitsByKind = Mapping[str, KindTraits]
