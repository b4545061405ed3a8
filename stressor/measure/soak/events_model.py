"""The facts that a soak's polls write to the journal. Times are seconds since the run's anchor."""

from dataclasses import dataclass
from enum import StrEnum

from stressor.base import wire

HOSTS_TOPIC, SIZES_TOPIC = "soak_hosts", "soak_node_sizes"
API_POLL_TOPIC, HOST_POLL_TOPIC = "soak_api_poll", "soak_host_poll"
POLL_PERIOD_S = 300.0
"""Long, because the API server reads every event from etcd to answer a filtered list (I10)."""
EVENT_TTL_S = 3600.0
"""The default --event-ttl of the API server."""


class Cause(StrEnum):
    """What happened. OTHER_EVICTION (a drain, a pod's storage limit) and LIMIT_OOM_KILL (a container's or service's
    memory limit) say nothing about the node. An UNIDENTIFIED_OOM_KILL is missing from the kernel log."""

    MEMORY_EVICTION = "memory_eviction"
    PRESSURE_EVICTION = "pressure_eviction"
    OTHER_EVICTION = "other_eviction"
    NODE_OOM_KILL = "node_oom_kill"
    CONTROL_PLANE_OOM_KILL = "control_plane_oom_kill"
    LIMIT_OOM_KILL = "limit_oom_kill"
    UNIDENTIFIED_OOM_KILL = "unidentified_oom_kill"
    MEMORY_PRESSURE = "memory_pressure"
    OTHER_PRESSURE = "other_pressure"
    NOT_READY = "not_ready"
    EARLIER_CONDITION = "earlier_condition"
    API_SERVER_RESTART = "api_server_restart"
    NODE_PROGRAM_RESTART = "node_program_restart"


class HostScope(StrEnum):
    """Where it happened. TESTED is a loaded node, or a control-plane or etcd host. UNLOADED is any other worker.

    OUTSIDE is a bystander, or a worker that became NotReady as it left the cluster, as under an autoscaler.
    """

    TESTED = "tested"
    UNLOADED = "unloaded"
    OUTSIDE = "outside"
    UNKNOWN = "unknown"


@wire.names()
@dataclass(frozen=True, slots=True)
class PolledEvent:
    """An event that a poll found. `host` is empty if the event names none."""

    at_s: float
    cause: Cause
    scope: HostScope
    host: str
    text: str


@wire.names()
@dataclass(frozen=True, slots=True)
class CoverageGap:
    """A time for which `subject` is unknown, on one host or else in the whole cluster."""

    subject: str
    host: str
    from_s: float
    to_s: float
    problem: str


@wire.names(
    renamed={"api_server_count": "api_servers"}, optional=["events", "omitted", "lost", "pending", "api_server_count"]
)
@dataclass(frozen=True, slots=True)
class Poll:
    """The result of a poll that began at `at_s`. It found `omitted` more events of causes that were already recorded.

    A later poll may still cover the `pending` gaps, but not the `lost` ones. `api_server_count` is the number of
    hosts on which it found an API server process.
    """

    at_s: float
    events: tuple[PolledEvent, ...] = ()
    omitted: int = 0
    lost: tuple[CoverageGap, ...] = ()
    pending: tuple[CoverageGap, ...] = ()
    api_server_count: int = 0


def clamp_time(at_s: float | None, previous_poll_s: float, now_s: float) -> float:
    """Keep an event's time between the two polls that enclose it, because a node's clock may be wrong."""
    return now_s if at_s is None else min(max(at_s, previous_poll_s), now_s)
