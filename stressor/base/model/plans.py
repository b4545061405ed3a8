"""What a run will do: suites, phases, ramps, steps and the plan."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from enum import StrEnum

from stressor.base import wire
from stressor.base.model.hosts import ExcludedNode
from stressor.base.model.signals import Comparison, Gate, GuardRules, Toleration, TripLimit

ParamValue = str | int | float | bool
RUN_ID_PATTERN = "[a-z0-9][a-z0-9-]{0,62}"
"""Must match `is_run_id` in guard/lib.sh."""


@wire.names(optional=["spread"])
@dataclass(frozen=True, slots=True)
class BlockDesign:
    """A randomised block design: the same load on each node alone and on all nodes together.

    `seed` determines the order within each of the `blocks`. `share` holds the per-node parameters that keep the total
    load constant on all nodes. Without `spread`, the load is never on all nodes together.
    """

    blocks: int
    seed: int
    share: Mapping[str, ParamValue]
    spread: bool = True


@wire.names()
@dataclass(frozen=True, slots=True)
class Objective:
    """On each API server, `share` of the probe's writes must succeed within `within_s`."""

    within_s: float = 1.0
    share: float = 0.99


DEFAULT_OBJECTIVE = Objective()
MAX_PROBED_SERVERS = 9
SEARCH_PROBE_PER_S = 9.2
"""The probe's requests to all API servers together in a capacity search. Its 5.5 writes a second give a hold of 120 s
the 630 that show 99% with two misses. More would take a noticeable share of what a small cluster can serve."""
PROBE_WRITE_SHARE = 0.6
"""Of the probe's requests, where it may write."""


@wire.names(optional=["warm_up_s", "confirm_steps", "wind_down_s", "usual_fill_s"])
@dataclass(frozen=True, slots=True)
class RampLevel:
    """A load level that a ramp may choose: its size in the ramp's unit, and the parameters that produce it.

    `warm_up_s` is set if the level needs less time than the planned steps, which are at the ceiling. After a hold,
    its load takes `wind_down_s` to end. `confirm_steps` is above 1 only in the plans of releases up to 0.3.
    Where the node sets the pace, those times are limits, and the fill and the drain each take about `usual_fill_s`.
    """

    value: float
    params: Mapping[str, ParamValue]
    warm_up_s: float | None = None
    confirm_steps: int = 1
    wind_down_s: float = 0.0
    usual_fill_s: float | None = None


@wire.names()
@dataclass(frozen=True, slots=True)
class LoadLimit:
    """A limit on a metric of each node's result, in a capacity search. `title` names the metric for the operator.

    A level that breaks it has missed. With `is_shortfall`, the load merely stayed below its level: the trial counts,
    but no higher level runs. With `is_share_of_level`, `limit` is a multiple of the level's size.
    """

    metric: str
    title: str
    comparison: Comparison
    limit: float
    is_share_of_level: bool = False
    is_shortfall: bool = False


@wire.names(
    optional=["time_budget_s", "backlog_metric", "is_rate", "has_final_margins", "is_self_paced", "has_large_rises"]
)
@dataclass(frozen=True, slots=True)
class SearchRules:
    """What makes a ramp a capacity search. It starts at `first_level`, and each rise adds the share `growth`.

    `achieved_metric` is the metric of a node's result that gives the load's real size, or is empty. `margins` are
    safety margins besides those of every search. One that only warns is ignored where it is already exceeded without
    load. One that stops ends the search. `load_budget` bounds the sum of each step's level times its seconds.
    No trial is chosen later than `time_budget_s` after the first one started. The run's deadline relies on that (I2).

    With `backlog_metric`, which gives the load's mean latency, the controller bounds its requests in flight.
    `is_rate`: the rises measure a throughput, also at the ceiling. `has_final_margins`: none gets another try.
    `is_self_paced`: the node sets the load's pace, and a level only caps it.
    `has_large_rises` is set only in the plans of 0.5.
    """

    growth: float
    first_level: int = 0
    limits: tuple[LoadLimit, ...] = ()
    achieved_metric: str = ""
    margins: tuple[Gate, ...] = ()
    load_budget: float | None = None
    time_budget_s: float | None = None
    backlog_metric: str = ""
    is_rate: bool = False
    has_final_margins: bool = False
    is_self_paced: bool = False
    has_large_rises: bool = False


@wire.names(optional=["fills_memory", "rules"])
@dataclass(frozen=True, slots=True)
class Ramp:
    """The levels of a capacity search, which tries at most `max_steps` of them.

    `levels` ascend, and the last is the ceiling. A rise spans `stride` levels. `available` is what pods can use on the
    node, in `unit` (None: unknown or not applicable). With `fills_memory`, the search goes on only while no node has
    run out of memory.

    Journals up to release 0.4 also have ramps without `rules`, which looked for the knee of latency. In those, a level
    is bad if a metric of its load's result exceeds its entry in `limits`.
    """

    unit: str
    levels: tuple[RampLevel, ...]
    stride: int
    max_steps: int
    available: float | None = None
    limits: Mapping[str, float] = field(default_factory=dict)
    fills_memory: bool = False
    rules: SearchRules | None = None


@wire.names(
    renamed={"start": "from", "ceiling": "to", "allows_all_etcd_hosts": "all_etcd_hosts"},
    optional=["growth", "margins", "load_budget"],
)
@dataclass(frozen=True, slots=True)
class RampRange:
    """A phase's `ramp` as written (None: the default). Planning turns it into a `Ramp`.

    Planning takes its `margins` and `load_budget` from the cluster.
    """

    start: ParamValue | None = None
    ceiling: ParamValue | None = None
    allows_all_etcd_hosts: bool = False
    growth: ParamValue = "25%"
    margins: tuple[Gate, ...] = ()
    load_budget: float | None = None


class RampStopReason(StrEnum):
    """Why a ramp ended. BRACKETED: a bad level lies directly above the highest good one, or is the lowest level.
    SHORTFALL: the load could not reach a level. UNCONFIRMED: levels were good in short trials, but not in long ones.
    ETCD_SPACE: etcd's database reached its safety margin. SATURATED: the cluster served less than was offered."""

    BRACKETED = "bracketed"
    CEILING = "ceiling"
    NEAR_GATE = "near_gate"
    NOT_RECOVERED = "not_recovered"
    INVALID_STEP = "invalid_step"
    STEP_LIMIT = "step_limit"
    OUT_OF_MEMORY = "out_of_memory"
    SHORTFALL = "shortfall"
    UNCONFIRMED = "unconfirmed"
    ETCD_SPACE = "etcd_space"
    SATURATED = "saturated"


@wire.names(optional=["confirmed_level", "limit_step", "skips_idle_check"])
@dataclass(frozen=True, slots=True)
class RampStop:
    """The end of a ramp. `detail` explains it to the operator.

    A capacity search has an answer only with a `confirmed_level`. `limit_step` is the step that showed its limit.
    `skips_idle_check`: another search follows, whose watch of the idle cluster stands for this one's.
    """

    reason: RampStopReason
    detail: str
    confirmed_level: int | None = None
    limit_step: int | None = None
    skips_idle_check: bool = False


@wire.names(renamed={"explanation": "said"})
@dataclass(frozen=True, slots=True)
class SoakLevel:
    """Soak parameters derived from an earlier run. `explanation` gives their source, or why there are none."""

    params: Mapping[str, ParamValue]
    explanation: str


@wire.names(renamed={"depends_on": "stands_on"}, optional=["optional_sources"])
@dataclass(frozen=True, slots=True)
class DeferredPhase:
    """A phase that is deferred to a follow-up run."""

    name: str
    kind: str
    needs: tuple[str, ...] = ()
    depends_on: tuple[str, ...] = ()
    optional_sources: tuple[str, ...] = ()


@wire.names()
@dataclass(frozen=True, slots=True)
class UnmeasuredPhase:
    """An optional phase that cannot run safely on this cluster. `command` measures it once `reason` is dealt with."""

    name: str
    kind: str
    reason: str
    command: str


class NodeRule(StrEnum):
    """How a phase's one node is chosen from the state of the cluster."""

    ETCD_LEADER = "etcd_leader"
    SMALLEST = "smallest"
    FIRST_WITH_ROOM = "first_with_room"


@wire.names()
@dataclass(frozen=True, slots=True)
class NodeChoice:
    """A placement that only the cluster can decide. Until then, the phase's node is the first of `candidates`."""

    rule: NodeRule
    candidates: tuple[str, ...]


@wire.names(
    renamed={"depends_on": "stands_on", "is_optional": "optional"},
    optional=[
        "tolerations",
        "control_plane_nodes",
        "ramp",
        "repeats_after_stall",
        "ramp_range",
        "objective",
        "pinned_params",
        "is_optional",
        "node_choice",
        "optional_sources",
    ],
)
@dataclass(frozen=True, slots=True)
class Phase:
    """A validated phase of a phase file.

    The phase is skipped if one of the earlier phases in `needs` has no good result. The phases in `depends_on` are
    evaluated before it starts and must not have failed, except for `optional_sources`: a soak in stages leaves out
    their load instead. `levels` are already merged into `params`.

    `nodes` are inventory names chosen during planning. Each of `steps` overrides `params` and is held for `hold_s`. A
    phase without steps has one empty step, and with `turns` it gets one step per round. `deadline_s` bounds each step's
    load from its start, whatever else fails (I2).

    `tolerations` apply to every Job. The Jobs on `control_plane_nodes` also tolerate the control-plane taints.

    `objective` is None unless the phase sets one. `pinned_params` are the operator's, so planning keeps them.
    A phase that `is_optional` is left out where it cannot run safely. With `repeats_after_stall`, each step has a
    spare one.
    """

    name: str
    kind: str
    nodes: tuple[str, ...]
    hold_s: float
    deadline_s: float
    warm_up_s: float = 0.0
    cool_down_s: float = 0.0
    gates: tuple[Gate, ...] = ()
    needs: tuple[str, ...] = ()
    params: Mapping[str, ParamValue] = field(default_factory=dict)
    steps: tuple[Mapping[str, ParamValue], ...] = ({},)
    turns: BlockDesign | None = None
    depends_on: tuple[str, ...] = ()
    levels: tuple[SoakLevel, ...] = ()
    tolerations: tuple[Toleration, ...] = ()
    control_plane_nodes: tuple[str, ...] = ()
    ramp: Ramp | None = None
    repeats_after_stall: bool = False
    ramp_range: RampRange | None = None
    objective: Objective | None = None
    pinned_params: tuple[str, ...] = ()
    is_optional: bool = False
    node_choice: NodeChoice | None = None
    optional_sources: tuple[str, ...] = ()


class ApiVerb(StrEnum):
    """The request types of the API workload."""

    LIST = "list"
    WATCH = "watch"
    CREATE = "create"
    DELETE = "delete"


@wire.names(
    optional=["probe_rate_per_s", "follow_up", "soak_for_s", "unmeasured", "has_probe_budget", "tolerate_silence_s"]
)
@dataclass(frozen=True, slots=True)
class Suite:
    """A phase file.

    `baseline_s` is the observation time without load before each phase. `recover_s` is the time allowed for automatic
    etcd recovery after a breach (None: only print the steps). `probe_rate_per_s` is 0 without a latency probe. With
    `follow_up`, deferred phases start automatically. `soak_for_s` is the value of --for, which the soaks already hold.
    The `unmeasured` phases were removed from `phases`. `has_probe_budget`: the file has a capacity search and gives
    no rate for the probe, so its searches use SEARCH_PROBE_PER_S. `tolerate_silence_s` is --tolerate-silence.
    """

    name: str
    baseline_s: float
    phases: tuple[Phase, ...]
    source_path: str = ""
    guard: GuardRules = GuardRules()
    recover_s: float | None = None
    probe_rate_per_s: float = 0.0
    follow_up: bool = False
    soak_for_s: float | None = None
    unmeasured: tuple[UnmeasuredPhase, ...] = ()
    has_probe_budget: bool = False
    tolerate_silence_s: float | None = None


@wire.names(optional=["omission_reason", "fill_s", "drain_s", "usual_fill_s"])
@dataclass(frozen=True, slots=True)
class StepPart:
    """Load of another kind that runs during a step. Without `nodes` it cannot run, and `omission_reason` says why.

    A part with `fill_s` fills the nodes with pods before the step's other load starts, and drains them after its end.
    `fill_s` and `drain_s` are the limits for that. Only stored runs have `usual_fill_s`.
    """

    kind: str
    nodes: tuple[str, ...]
    params: Mapping[str, ParamValue]
    duration_s: float
    omission_reason: str = ""
    fill_s: float = 0.0
    drain_s: float = 0.0
    usual_fill_s: float = 0.0


@wire.names(
    renamed={"is_spare": "spare"},
    optional=["tolerations", "control_plane_nodes", "parts", "part", "is_spare", "max_extension_s", "verdict_limit_s"],
)
@dataclass(frozen=True, slots=True)
class Step:
    """One load level of a phase, with merged parameters.

    `index` numbers the steps of the whole suite from 0. Only stored runs have a `leader`: the host that
    was made etcd leader first. `parts` run at the same time as the step's own load. `part` is set only in the steps
    that `controller.parts` derives from them. A spare step runs only if a search or a stall needs it.
    `max_extension_s` is the most that idle checks and waits for the probe can add to the step's duration.
    With `verdict_limit_s`, the rest of the phase runs only if this step is judged to have passed, within that time.
    """

    index: int
    phase: str
    kind: str
    nodes: tuple[str, ...]
    params: Mapping[str, ParamValue]
    warm_up_s: float
    hold_s: float
    cool_down_s: float
    deadline_s: float
    gates: tuple[Gate, ...]
    leader: str = ""
    tolerations: tuple[Toleration, ...] = ()
    control_plane_nodes: tuple[str, ...] = ()
    parts: tuple[StepPart, ...] = ()
    part: str = ""
    is_spare: bool = False
    max_extension_s: float = 0.0
    verdict_limit_s: float = 0.0

    @property
    def has_fill(self) -> bool:
        return any(part.fill_s for part in self.parts)

    @property
    def load_deadline_s(self) -> float:
        """The deadline of the load that follows a fill, from its own start. Without a fill, it is `deadline_s`."""
        return self.deadline_s - sum(part.fill_s + part.drain_s for part in self.parts)


@wire.names()
@dataclass(frozen=True, slots=True)
class AcceptedFailure:
    """A preflight failure that the operator accepted. `note` is the line that reports show."""

    check: str
    reason: str
    note: str


@wire.names(
    tag="Plan",
    renamed={"deferred": "later"},
    optional=[
        "workers_only",
        "omitted_gates",
        "election_timeout_s",
        "member_timeouts_s",
        "probe_rate_per_s",
        "ramps",
        "stall_repeat_phases",
        "probe_write_phases",
        "probe_note",
        "objectives",
        "soak_for_s",
        "unmeasured",
        "excluded_nodes",
        "storage_overrides",
        "accepted_failures",
        "search_probe_rate_per_s",
        "shared_probe_phases",
        "tolerate_silence_s",
        "ends_after_outage",
        "follow_up_s",
    ],
)
@dataclass(frozen=True, slots=True)
class Plan:
    """Everything that a run will do, computed before any change is made.

    `guarded`: the hosts to arm (control plane, bystanders and load hosts).
    `sources`, `periods_s`: for each signal, the hosts that must report it and how often.
    `deadline_s`: the latest end of all load, from the run's anchor.
    `storage_notes`: storage isolation notes, shown at the top of the plan and the report.
    `storage_apart`: for each etcd host, the evidence that its disks receive no load.
    `storage_overrides`: for each pair of load and etcd without such evidence, why it is allowed. None before preflight.
    `accepted_failures`: the preflight failures that the operator accepted. `accepted` has their notes.
    `limits`: the limits that the guards enforce.
    `needs`: the prerequisites of each phase.
    `members`: the etcd hosts, in a stored run whose steps have a `leader`.
    `deferred`: the phases of the suite that have no steps in this run.
    `levels`: for each soak phase, the source of its load levels.
    `workers_only`: the cluster's own etcd is not watched, and API signals come from its endpoint.
    `omitted_gates`: the signals of the built-in gates that have no source in workers-only mode.
    `election_timeout_s`: the setting that the gates and `limits` are derived from.
    `member_timeouts_s`: the etcd members for which another election timeout is used.
    `probe_rate_per_s`: the latency probe's requests per API server (0: no probe).
    `search_probe_rate_per_s`: in capacity searches, each server's share of SEARCH_PROBE_PER_S, or 0 for no change.
    `shared_probe_phases`: they are no search, but give a capacity answer or stand on one, and have the same rate.
    `probe_write_phases`: in all other phases it only reads. `probe_note`: why it is off or limited.
    `ramps`: by phase. Such a phase's `steps` are the most that it may run, each at its highest load.
    `stall_repeat_phases`: each of their steps has a spare one, which runs in its place if the API stalled.
    `objectives`: by phase, for those that set one.
    `soak_for_s`: the loaded time that `--for` asked of each soak phase, over this run and those that it resumes.
    `unmeasured`: the optional phases that were left out.
    `excluded_nodes`: the nodes that placement by role passed over.
    `tolerate_silence_s`: how long after a guard's last answer a soak continues. None: the default limits apply.
    `ends_after_outage`: after an outage or a failed idle check, all remaining steps and deferred phases are skipped.
    `follow_up_s`: the usual time of the runs that follow automatically. It is only shown.
    """

    run: str
    cluster: str
    suite: str
    baseline_s: float
    steps: tuple[Step, ...]
    guarded: tuple[str, ...]
    sources: Mapping[str, tuple[str, ...]]
    periods_s: Mapping[str, float]
    deadline_s: float
    namespace: str
    image: str
    storage_notes: tuple[str, ...] = ()
    accepted: tuple[str, ...] = ()
    beat_timeout_s: float = 5.0
    limits: tuple[TripLimit, ...] = ()
    recover_s: float | None = None
    needs: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    storage_apart: Mapping[str, str] = field(default_factory=dict)
    members: tuple[str, ...] = ()
    deferred: tuple[DeferredPhase, ...] = ()
    levels: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    workers_only: bool = False
    omitted_gates: tuple[str, ...] = ()
    election_timeout_s: float = 1.0
    member_timeouts_s: Mapping[str, float] = field(default_factory=dict)
    probe_rate_per_s: float = 0.0
    ramps: Mapping[str, Ramp] = field(default_factory=dict)
    stall_repeat_phases: tuple[str, ...] = ()
    probe_write_phases: tuple[str, ...] = ()
    probe_note: str = ""
    objectives: Mapping[str, Objective] = field(default_factory=dict)
    soak_for_s: float | None = None
    unmeasured: tuple[UnmeasuredPhase, ...] = ()
    excluded_nodes: tuple[ExcludedNode, ...] = ()
    storage_overrides: tuple[str, ...] | None = None
    accepted_failures: tuple[AcceptedFailure, ...] = ()
    search_probe_rate_per_s: float = 0.0
    shared_probe_phases: tuple[str, ...] = ()
    tolerate_silence_s: float | None = None
    ends_after_outage: bool = False
    follow_up_s: float = 0.0

    def add_accepted_failures(self, failures: tuple[AcceptedFailure, ...]) -> Plan:
        """Return the plan with these failures in both fields that record them."""
        notes = tuple(failure.note for failure in failures)
        return replace(self, accepted=self.accepted + notes, accepted_failures=self.accepted_failures + failures)

    def has_probe_budget(self, phase: str) -> bool:
        """Return whether the API servers share SEARCH_PROBE_PER_S in this phase, and are judged together."""
        ramp = self.ramps.get(phase)
        is_search = ramp is not None and ramp.rules is not None
        return bool(self.search_probe_rate_per_s) and (is_search or phase in self.shared_probe_phases)

    def get_probe_rate_per_s(self, phase: str) -> float:
        return self.search_probe_rate_per_s if self.has_probe_budget(phase) else self.probe_rate_per_s

    def get_objective(self, phase: str) -> Objective:
        return self.objectives.get(phase, DEFAULT_OBJECTIVE)

    @property
    def probe_limits_s(self) -> tuple[float, ...]:
        """The latencies that the objectives allow, with the default. The largest is the probe's timeout."""
        return tuple(objective.within_s for objective in (DEFAULT_OBJECTIVE, *self.objectives.values()))

    @property
    def is_adaptive(self) -> bool:
        """Whether the run chooses some of its levels or durations."""
        return bool(self.ramps or self.stall_repeat_phases)
