"""Inputs and helpers shared by the analyses of all workloads.

Evidence is read from the journal after the load, so an old run can be evaluated again by newer rules. Times are seconds
since the run's anchor.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from statistics import median

from stressor.base.common.results import MIN_READINGS_RATIO, Finding, PhaseResult
from stressor.base.common.search_results import SearchTrial
from stressor.base.common.series_names import format_step_reason
from stressor.base.common.soak_results import MemoryFloors
from stressor.base.decoding import try_decode_record
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.base.model.plans import DEFAULT_OBJECTIVE, Objective, Ramp, RampStop, StepPart
from stressor.base.model.signals import ProbeWindow

READYZ_LATENCY_SIGNAL = "apiserver_readyz_s"
"""API latency as a client sees it, polled once a second."""
POLICIES_TOPIC = "network_policies"
"""The fact with the `names` of the NetworkPolicies in the run's namespace. It is absent if they are unknown."""
FSYNC_MEAN_SIGNAL = "etcd_wal_fsync_mean_s"
BEFORE_GAP_S, AFTER_GAP_S = 2.0, 4.0
"""Requests were still in flight when a guard fell silent, and other connections may recover later than the guard's."""


@dataclass(frozen=True, slots=True)
class TimeWindow:
    """A time interval, including both ends."""

    from_s: float
    to_s: float

    @property
    def length_s(self) -> float:
        return self.to_s - self.from_s


@dataclass(frozen=True, slots=True)
class Silence:
    """A tolerated gap between two answers of a host's guard."""

    host: str
    from_s: float
    to_s: float

    @property
    def length_s(self) -> float:
        return self.to_s - self.from_s


@dataclass(frozen=True, slots=True)
class SignalSeries:
    """The readings of one signal at one source, in time order. None is a failed reading. One good value is expected
    every `period_s`."""

    signal: str
    source: str
    period_s: float
    at_s: Sequence[float]
    values: Sequence[float | None]

    def get_readings(self, window: TimeWindow) -> tuple[tuple[float, float | None], ...]:
        """Return (time, value) for each reading in the window."""
        span = self._find_span(window)
        return tuple(zip(self.at_s[span], self.values[span], strict=True))

    def _find_span(self, window: TimeWindow) -> slice:
        return slice(bisect_left(self.at_s, window.from_s), bisect_right(self.at_s, window.to_s))

    def get_samples(self, window: TimeWindow | None) -> tuple[float | None, ...]:
        """Return the readings in the window, including failed ones."""
        return () if window is None else tuple(self.values[self._find_span(window)])

    def get_values(self, *windows: TimeWindow | None) -> list[float]:
        """Return the successful readings in the windows."""
        return [value for window in windows for value in self.get_samples(window) if value is not None]


@dataclass(frozen=True, slots=True)
class StepFact:
    """A record collected during a step. `topic` identifies the format of `data`."""

    at_s: float
    topic: str
    data: Mapping[str, object]


@dataclass(frozen=True, slots=True)
class StepEvidence:
    """The evidence of one step.

    `held` is the measured window, from the end of the warm-up until the first node's load ended. `seen` is the peak
    number of marked processes that each node's guard saw. `stopped`: the run was stopped during the step. If etcd
    leadership was transferred for the step, `leader` is the new leader's host and `idle` the window from the transfer
    until the load. For a soak that ended early, `measured_until_s` is the stop, or the last contact before it.
    """

    index: int
    nodes: tuple[str, ...]
    params: Mapping[str, object]
    ordered_s: float
    held: TimeWindow | None
    results: tuple[LoadResult, ...] = ()
    seen: Mapping[str, int] = field(default_factory=dict)
    facts: tuple[StepFact, ...] = ()
    stopped: bool = False
    leader: str = ""
    idle: TimeWindow | None = None
    parts: tuple[StepPart, ...] = ()
    load_added_s: float | None = None
    """When the load that follows a fill was ordered. Without a fill, it is `ordered_s`."""
    cut_short_s: float | None = None
    results_before_stop: tuple[LoadResult, ...] = ()
    measured_until_s: float | None = None
    is_cut_short: bool = False
    """The controller killed the step's load early, and the run went on."""
    is_repeat: bool = False
    """The step was planned as a spare one."""
    before: TimeWindow | None = None
    """The idle time since the hosts were last proven clean."""

    def get_facts(self, topic: str) -> list[Mapping[str, object]]:
        """Return the data of the facts on a topic, in time order."""
        return [fact.data for fact in self.facts if fact.topic == topic]

    def decode_facts[T](self, topic: str, cls: type[T]) -> list[T]:
        """Return the facts on a topic as records. A damaged one is left out."""
        records = (try_decode_record(cls, data) for data in self.get_facts(topic))
        return [record for record in records if record is not None]

    def get_first_fact(self, topic: str) -> Mapping[str, object]:
        """Return the data of the first fact on a topic, which is empty if there is none."""
        return next(iter(self.get_facts(topic)), {})


@dataclass(frozen=True, slots=True)
class PhaseEvidence:
    """The evidence of one phase. `before` and `after` are the idle windows around it, if any. `series` covers the whole
    run, by signal and source. `isolation_proofs` says, by etcd host, why no load shares its storage. With
    `workers_only`, any etcd series is a bystander's, and the cluster's API is seen only through its endpoint.
    `probe` covers the whole run in time order, and is empty without a latency probe. `ramp` is set if the run chose the
    phase's levels, and `ramp_stop` once that search has ended."""

    phase: str
    kind: str
    steps: tuple[StepEvidence, ...]
    series: Mapping[tuple[str, str], SignalSeries]
    before: TimeWindow | None = None
    after: TimeWindow | None = None
    isolation_proofs: Mapping[str, str] = field(default_factory=dict)
    workers_only: bool = False
    probe: Sequence[ProbeWindow] = ()
    ramp: Ramp | None = None
    ramp_stop: RampStop | None = None
    objective: Objective = DEFAULT_OBJECTIVE
    anchor_unix_s: float = 0.0
    is_probe_planned: bool = False
    has_readyz_figures: bool = False
    """Whether the run compared /readyz where it had no probe, and so has figures that today's runs lack."""
    is_resumable: bool = False
    """A part of a soak with --for. Its stop does not invalidate what it measured before."""
    trials: tuple[SearchTrial, ...] = ()
    """Those of a capacity search, with its checks of the idle cluster."""
    has_later_good_check: bool = False
    """Whether a later search shows that the cluster met the objective after this phase's load."""
    has_probe_writes: bool = False
    etcd_members: tuple[str, ...] = ()
    is_objective_written: bool = False
    """Whether `objective` is the phase's own, and not the default."""
    is_probe_shared: bool = False
    """Whether the API servers shared the probe's rate, although the phase is no search."""
    context_hosts: frozenset[str] = frozenset()
    """The bystanders whose readings and events change no verdict. Their gates still stop the run."""
    silences: tuple[Silence, ...] = ()
    """The gaps from the phase's baseline to the end of its cool-down, in time order."""
    silence_note: str = ""
    """What the report says about --tolerate-silence, if the run had it."""
    full_window_s: float = 0.0
    """For a part of an interrupted soak, the length that a window would have had without the interruption."""
    is_later_stage: bool = False
    """The evidence is of one stage of a soak, and an earlier stage accounts for the time before its load."""
    earlier_memory_floors: tuple[MemoryFloors, ...] = ()
    """Those of a soak's earlier stages and parts, in time order."""

    @property
    def is_capacity_search(self) -> bool:
        return self.ramp is not None and self.ramp.rules is not None

    def list_gap_spans(self, host: str) -> list[tuple[float, float]]:
        """Return the times in which a host may have been out of reach. They do not overlap."""
        spans: list[tuple[float, float]] = []
        for silence in self.silences:
            if silence.host != host:
                continue
            from_s = silence.from_s - BEFORE_GAP_S
            if spans and from_s <= spans[-1][1]:
                from_s, _ = spans.pop()
            spans.append((from_s, silence.to_s + AFTER_GAP_S))
        return spans

    def is_in_gap(self, host: str, at_s: float) -> bool:
        return any(from_s <= at_s <= to_s for from_s, to_s in self.list_gap_spans(host))

    def get_series(self, signal: str) -> tuple[SignalSeries, ...]:
        """Return the series of a signal at all sources."""
        return tuple(series for (name, _), series in self.series.items() if name == signal)

    def get_tested_series(self, signal: str) -> tuple[SignalSeries, ...]:
        """Return the series of a signal at the sources that count in the verdict."""
        return tuple(series for series in self.get_series(signal) if series.source not in self.context_hosts)


def get_number(data: Mapping[str, object], key: str) -> float | None:
    value = data.get(key)
    return value if isinstance(value, int | float) and not isinstance(value, bool) else None


def find_highest_median(series: Iterable[SignalSeries], *windows: TimeWindow) -> tuple[str, float | None, int]:
    """Return the source with the highest median, that median and its number of readings; without any, ("", None, 0)."""
    medians = [
        (entry.source, median(values), len(values)) for entry in series if (values := entry.get_values(*windows))
    ]
    return max(medians, key=lambda entry: entry[1]) if medians else ("", None, 0)


def find_invalid_reasons(phase: PhaseEvidence, step: StepEvidence, *, guard_visible: bool = True) -> tuple[str, ...]:
    """Return the reasons why a step is invalid. `guard_visible`: guards can see this kind of load."""
    if step.is_cut_short:
        return ("its load was ended early",)
    # A short or missing result is expected after a stop.
    reasons = ("the run was stopped during this step",) if step.stopped else _check_load_results(step, guard_visible)
    window_problem = "no load was held" if step.held is None else describe_leader_change(phase, step.held)
    return tuple(filter(None, (*reasons, window_problem)))


def find_etcd_leaders(phase: PhaseEvidence, window: TimeWindow) -> frozenset[str]:
    """Return the hosts whose etcd was leader in the window, including leaders of bystander clusters."""
    return frozenset(series.source for series in phase.get_series("etcd_is_leader") if 1.0 in series.get_values(window))


def describe_leader_change(phase: PhaseEvidence, window: TimeWindow) -> str:
    """Describe a leader change in the window, or return an empty string."""
    members = phase.get_tested_series("etcd_is_leader")
    hosts = sorted(series.source for series in members if set(series.get_values(window)) >= {0.0, 1.0})
    if hosts:
        between = f" between {' and '.join(hosts)}" if len(hosts) > 1 else ""
        return f"etcd's leader moved{between}"
    if list_seen_elections(phase, phase.get_tested_series("etcd_leader_changes_count"), window):
        return "etcd's leader changed"
    return ""


def list_seen_elections(
    phase: PhaseEvidence, counters: Sequence[SignalSeries], window: TimeWindow
) -> list[tuple[float, str]]:
    """Return the time and host of each leader change that a member counted.

    A follower that was cut off also counts finding the same leader again. Every member counts a real election, so
    a count in a tolerated gap is left out if another member was watched then.
    """
    elections = []
    for series in counters:
        if not any(series.get_samples(window)):
            continue
        for at_s, count in series.get_readings(window):
            if not count:
                continue
            afterwards = TimeWindow(at_s, at_s + AFTER_GAP_S)
            peers = [peer for peer in counters if not phase.is_in_gap(peer.source, at_s)]
            has_witness = any(peer.get_values(afterwards) for peer in peers)
            if not (phase.is_in_gap(series.source, at_s) and has_witness):
                elections.append((at_s, series.source))
    return elections


def describe_missing_readings(series: SignalSeries, window: TimeWindow) -> str:
    """Describe a shortage of readings in the window, or return an empty string."""
    expected = int(window.length_s / series.period_s)
    received = len(series.get_values(window))
    if received >= max(1.0, MIN_READINGS_RATIO * expected):
        return ""
    return f"{series.signal} of {series.source}: {received} of {expected} readings"


def _check_load_results(step: StepEvidence, guard_visible: bool) -> Iterator[str]:
    """Report each node that has no result, whose tool failed, or whose guard never saw the load."""
    by_node = {result.node: result for result in step.results}
    for node in step.nodes:
        result = by_node.get(node)
        if result is None:
            yield f"no result from {node}"
        elif result.verdict is not Verdict.PASS:
            yield f"{node}: {'; '.join(result.problems) or result.verdict}"
        elif guard_visible and not step.seen.get(node):
            yield f"{node}: no guard saw the load"


_SEVERITY_ORDER = (Verdict.FAIL, Verdict.UNKNOWN, Verdict.PASS)


def sort_findings(findings: Iterable[Finding]) -> tuple[Finding, ...]:
    """Sort by severity, most severe first, keeping the order of equal findings."""
    return tuple(sorted(findings, key=lambda finding: _SEVERITY_ORDER.index(finding.severity)))


def format_step_reasons(invalid: Mapping[int, Iterable[str]]) -> tuple[str, ...]:
    """Prefix each reason with its step index."""
    return tuple(format_step_reason(index, reason) for index, reasons in invalid.items() for reason in reasons)


def evaluate_load_only_phase(phase: PhaseEvidence) -> PhaseResult:
    """PASS if every step ran its load at the requested size and duration. There is no other limit."""
    invalid = {step.index: reasons for step in phase.steps if (reasons := find_invalid_reasons(phase, step))}
    steps = len(phase.steps)
    return PhaseResult(
        phase=phase.phase,
        kind=phase.kind,
        verdict=Verdict.UNKNOWN if invalid or not steps else Verdict.PASS,
        measured=f"{steps - len(invalid)} of {steps} steps completed",
        reasons=format_step_reasons(invalid),
    )
