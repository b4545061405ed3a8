"""Phase results: measurements with their sources, findings and a verdict."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from stressor.base import wire
from stressor.base.common.codes import Code, Trait, get_finding_kind
from stressor.base.common.phase_change import PhaseChange
from stressor.base.common.request_results import LatencyPoint, RequestSummary, RequestType
from stressor.base.common.search_results import SearchSummary
from stressor.base.common.soak_results import MemoryFloors, SoakStage, SoakSummary, TimelineEvent
from stressor.base.model.outcomes import Verdict

MIN_READINGS_RATIO = 0.5
"""Of the expected readings. With fewer, the missing ones could change any median."""
NOT_RUN = "not run"
"""`PhaseResult.measured` of a pending phase. This is a format, not a message: released journals and JSON reports have
no other mark for such a phase, so it must not be reworded."""


@wire.names()
@dataclass(frozen=True, slots=True)
class Measurement:
    """A measured value, or None if it was not measured. The name ends in the unit.

    `n` of `expected` observations were made. `low` and `high` bound the 95 % interval, or the tool's precision.
    `source` names the origin, such as "fio". Name and source identify a series in the history, so never reword them.
    """

    name: str
    value: float | None
    source: str
    n: int | None = None
    expected: int | None = None
    low: float | None = None
    high: float | None = None


@wire.names(optional=["code", "settings", "command", "change"])
@dataclass(frozen=True, slots=True)
class Finding:
    """An observation for the operator, with advice and a stable `code`. Lists are sorted most severe first.

    `severity` is FAIL if it must be fixed before production, UNKNOWN if it could not be determined, and PASS if it is
    informational. `settings` are the values that the advice gives keys of the phase, as KEY=VALUE. `command` runs the
    suite again as the advice says, and `change` is what that command changes in the phase.
    """

    severity: Verdict
    text: str
    advice: str = ""
    code: str = ""
    settings: tuple[str, ...] = ()
    command: str = ""
    change: PhaseChange | None = None

    def has_trait(self, trait: Trait) -> bool:
        return trait in get_finding_kind(self.code).traits


@wire.names(renamed={"request_type": "type"})
@dataclass(frozen=True, slots=True)
class LatencyChange:
    """One API server's median latency while idle and under load. Both are finite and above zero.

    `has_risen`: the load took it past the ratio to idle that ends a ramp. Requests to /readyz count as reads.
    """

    server: str
    request_type: RequestType
    idle_s: float
    loaded_s: float
    has_risen: bool

    @property
    def ratio(self) -> float:
        return self.loaded_s / self.idle_s


@wire.names(optional=["latency", "is_burst", "paced_at", "search", "burst_nodes"])
@dataclass(frozen=True, slots=True)
class Capacity:
    """A phase's answer for one resource, such as "CPU" in "cores" with the scope "per control-plane node".

    The answer lies between `carried`, the highest good level, and `exceeded`, the lowest bad one. Either is None if
    no such level was measured. `available` is the node's total, if known. `limited_by` says what happened at
    `exceeded`.

    Three kinds of answer are not what the cluster can carry, and reports must not call them that. With `latency`, the
    bounds say where latency starts to rise. With `is_burst`, they count pods that started at once. `paced_at` is the
    rate that the load was held to, and reached.

    With `search`, `carried` is the confirmed answer of a capacity search. `burst_nodes` is set if all bursts had
    one size.
    """

    resource: str
    unit: str
    scope: str
    carried: float | None
    exceeded: float | None
    available: float | None = None
    limited_by: str = ""
    latency: LatencyChange | None = None
    is_burst: bool = False
    paced_at: float | None = None
    search: SearchSummary | None = None
    burst_nodes: tuple[str, ...] = ()


@wire.names()
@dataclass(frozen=True, slots=True)
class CurvePoint:
    """A latency at a load, with its 95 % interval if known. `series` names the line, such as an API server."""

    series: str
    load: float
    value_s: float
    low_s: float | None = None
    high_s: float | None = None


@wire.names()
@dataclass(frozen=True, slots=True)
class CurveGap:
    """A load that no line of a curve may cross: `missed` requests failed or were slow, or the latency is unknown."""

    series: str
    load: float
    missed: int = 0


@wire.names()
@dataclass(frozen=True, slots=True)
class BurstStage:
    """The median pod's time in one stage of its startup; None if it has no single value. FAIL also covers pods that
    never left the stage."""

    verdict: Verdict
    p50_s: float | None


@wire.names()
@dataclass(frozen=True, slots=True)
class BurstStartup:
    """How a burst of pods started. `limit_s` applies to each stage. `kubelet` includes the runtime and the network."""

    pods_per_node: int
    node_count: int
    limit_s: float
    scheduler: BurstStage
    kubelet: BurstStage


@wire.names(
    renamed={"bottleneck": "binds", "measurements": "figures"},
    optional=[
        "capacity",
        "curve",
        "requests",
        "events",
        "soak",
        "curve_gaps",
        "is_cpu_ramp",
        "no_knee_up_to_cores",
        "startup_limit_s",
        "is_objective_judged",
        "burst",
    ],
)
@dataclass(frozen=True, slots=True)
class PhaseResult:
    """The evaluation of a phase. PASS: measured and within its limit, if any. FAIL: measured and over the limit.
    UNKNOWN: no valid measurement; see `reasons`.

    `measured`, `limit`, `bottleneck` and `confidence` are short scorecard cells, and may be empty. `curve` is latency
    against load, in the unit of `capacity`. `requests` is None without the latency probe.

    `is_cpu_ramp`: a CPU phase was evaluated as a ramp, whatever the outcome. `no_knee_up_to_cores`: the highest load of
    such a ramp, if it had no knee. `startup_limit_s`: a density ramp's limit for the p99 of pod startup.
    `is_objective_judged`: the phase had to meet its objective, although it is neither a soak nor a capacity search.
    `burst`: the largest burst of a density phase with written steps, if it was valid.
    """

    phase: str
    kind: str
    verdict: Verdict
    measured: str
    limit: str = ""
    bottleneck: str = ""
    confidence: str = ""
    measurements: tuple[Measurement, ...] = ()
    reasons: tuple[str, ...] = ()
    findings: tuple[Finding, ...] = ()
    capacity: Capacity | None = None
    curve: tuple[CurvePoint, ...] = ()
    requests: RequestSummary | None = None
    events: tuple[TimelineEvent, ...] = ()
    soak: SoakSummary | None = None
    curve_gaps: tuple[CurveGap, ...] = ()
    is_cpu_ramp: bool = False
    no_knee_up_to_cores: float | None = None
    startup_limit_s: float | None = None
    is_objective_judged: bool = False
    burst: BurstStartup | None = None

    def has_finding(self, code: str) -> bool:
        return any(finding.code == code for finding in self.findings)

    def has_trait(self, trait: Trait) -> bool:
        return any(finding.has_trait(trait) for finding in self.findings)

    @property
    def stages(self) -> tuple[SoakStage, ...]:
        """Empty unless the phase is a staged soak."""
        return self.soak.stages if self.soak else ()

    @property
    def search(self) -> SearchSummary | None:
        """None unless the phase is a capacity search."""
        return None if self.capacity is None else self.capacity.search

    @property
    def is_pending(self) -> bool:
        """Whether the phase has neither started nor been skipped, so that a later run may still run it."""
        return self.measured == NOT_RUN

    @property
    def was_stopped(self) -> bool:
        """Whether the run's stop belongs to this phase. A stop between two phases belongs to none."""
        return self.has_finding(Code.LOAD_STOPPED)

    @property
    def first_failure(self) -> Finding | None:
        return next((finding for finding in self.findings if finding.severity is Verdict.FAIL), None)

    @property
    def first_cause(self) -> str:
        """Why the phase did not pass, for the summary and for notifications."""
        if failure := self.first_failure:
            return failure.text
        return next(iter(self.reasons), self.measured)


@wire.names(optional=["harmless_latencies_s", "lost_boot_ids", "is_doubt_clearable", "memory_floors"])
@dataclass(frozen=True, slots=True)
class SoakPart:
    """What one run measured of a soak. `result` does not count the interruption, so it is no verdict on the soak.

    A staged soak has a part for each stage that a run started. Its `stages` are that stage and the higher ones.
    From here on, the run was to hold the soak's last `planned_steps` steps.
    `latencies` has medians for the drift check, and `memory_floors` are for the leak check of later parts.
    `lost_boot_ids` has the boot ID of each host that lost contact, until a later run has compared it.
    `is_doubt_clearable`: the part is inconclusive only for its first finding, that one of those hosts may have crashed.
    """

    result: PhaseResult
    planned_steps: int
    latencies: Mapping[str, tuple[LatencyPoint, ...]]
    lost_boot_ids: Mapping[str, str] = field(default_factory=dict)
    is_doubt_clearable: bool = False
    harmless_latencies_s: Mapping[str, float] = field(default_factory=dict)
    """By the keys of `latencies`, the median up to which a drift passes under this run's rules."""
    memory_floors: tuple[MemoryFloors, ...] = ()

    @property
    def summary(self) -> SoakSummary:
        assert self.result.soak is not None
        return self.result.soak

    @property
    def run(self) -> str:
        return self.summary.segments[0].run
