"""What a run watches: signals and their samples, gates, the probe's results, and what trips a guard."""

from dataclasses import dataclass
from enum import StrEnum

from stressor.base import wire

API_ENDPOINT_SOURCE = "api-endpoint"
"""The source of the API signals in workers-only mode, where they are read from the kubeconfig's endpoint."""
HEALTH_SIGNAL = "health_check_ok"
"""Its sources are the names of the inventory's health checks."""


class Comparison(StrEnum):
    """Which side of the limit is a breach."""

    ABOVE = "above"
    BELOW = "below"


class GateAction(StrEnum):
    """What a firing gate does: `warn` is reported, `stop` aborts the run."""

    WARN = "warn"
    STOP = "stop"


@wire.names()
@dataclass(frozen=True, slots=True)
class Gate:
    """A limit on a signal, applied to each host that reports it.

    The signal must breach continuously for `hold_s` (0: the first sample fires). A counting signal is summed over
    `window_s` (0: not summed). A stale signal fires like a breach (I4).
    """

    signal: str
    comparison: Comparison
    limit: float
    hold_s: float = 0.0
    window_s: float = 0.0
    action: GateAction = GateAction.STOP


HEALTH_GATE = Gate(HEALTH_SIGNAL, Comparison.BELOW, 1.0, hold_s=5.0)


class SignalSubject(StrEnum):
    """The component that a signal measures, which determines the hosts that must report it.

    ETCD includes the bystanders' etcd, and CLUSTER_ETCD does not. HEALTH_CHECK comes from no host.
    """

    ETCD = "etcd"
    CLUSTER_ETCD = "cluster_etcd"
    APISERVER = "apiserver"
    HOST = "host"
    HEALTH_CHECK = "health_check"


@dataclass(frozen=True, slots=True)
class SignalSpec:
    """A signal definition. The name ends in the unit. A signal is stale after 3 × `period_s`."""

    name: str
    subject: SignalSubject
    period_s: float
    meaning: str


@wire.names(optional=["threshold"])
@dataclass(frozen=True, slots=True)
class Sample:
    """One reading of a signal from one source.

    `value` is None if there was no valid answer, and `detail` then gives the reason. `n` is the number of underlying
    observations, such as fsyncs in the window. If `value` counts slow ones, `threshold` is what they exceeded.
    """

    at_s: float
    signal: str
    source: str
    value: float | None
    n: int | None = None
    detail: str = ""
    threshold: float | None = None


@wire.names()
@dataclass(frozen=True, slots=True)
class Breach:
    """A gate that fired at `source`. `value` is None if the signal was stale."""

    at_s: float
    gate: Gate
    source: str
    value: float | None
    since_s: float
    stale: bool = False


@wire.names()
@dataclass(frozen=True, slots=True)
class Toleration:
    """A toleration of a Kubernetes pod. An empty `effect` matches every effect."""

    key: str
    operator: str = "Equal"
    value: str = ""
    effect: str = ""


class ProbeVerb(StrEnum):
    """The request types of the latency probe."""

    GET = "get"
    LIST = "list"
    WRITE = "write"


@wire.names(optional=["skipped", "first_error"])
@dataclass(frozen=True, slots=True)
class ProbeWindow:
    """A histogram of the probe's requests of one type to one API server that were due from `from_s` to `to_s`.

    `counts` holds (bucket, count) for the successful requests; `stats.latency` defines the buckets. `timeouts` got no
    answer in time. `errors` were refused or answered with an error. The probe itself could not send or time `skipped`
    requests, so their result is unknown; journals before version 3 count them as timeouts.
    """

    server: str
    verb: ProbeVerb
    from_s: float
    to_s: float
    counts: tuple[tuple[int, int], ...]
    timeouts: int = 0
    errors: int = 0
    skipped: int = 0
    first_error: str = ""


class Trip(StrEnum):
    """A host metric that a guard can enforce locally."""

    PSI_CPU_SOME = "psi_cpu_some"
    PSI_IO_SOME = "psi_io_some"
    PSI_IO_FULL = "psi_io_full"
    PSI_MEMORY_SOME = "psi_memory_some"
    PSI_MEMORY_FULL = "psi_memory_full"
    FLUSH = "flush"
    ETCD_FSYNC = "etcd_fsync"


@wire.names()
@dataclass(frozen=True, slots=True)
class TripLimit:
    """A limit above which a guard kills the load.

    For PSI, `above` is a fraction of `window_s`. For the mean flush time and etcd fsync it is in seconds (None for
    fsync: half the election timeout). For fsync, `window_s` is how long etcd metrics may be unavailable.
    """

    trip: Trip
    above: float | None
    window_s: float


TRIP_LIMITS = (
    TripLimit(Trip.PSI_IO_FULL, 0.95, 30.0),
    TripLimit(Trip.PSI_MEMORY_FULL, 0.6, 30.0),
    TripLimit(Trip.FLUSH, 0.5, 5.0),
    TripLimit(Trip.ETCD_FSYNC, None, 30.0),
)
"""Default limits. CPU pressure has none, because CPU phases saturate the CPU on purpose."""


@wire.names()
@dataclass(frozen=True, slots=True)
class GuardRules:
    """When guards kill the load, in addition to channel loss and the deadline. `beat_timeout_s` is 2 to 30."""

    beat_timeout_s: float = 5.0
    limits: tuple[TripLimit, ...] = TRIP_LIMITS
