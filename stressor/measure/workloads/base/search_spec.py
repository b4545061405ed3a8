"""What a kind of load declares so that a capacity search can use it."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from stressor.base.common.results import Finding, Measurement
from stressor.base.common.search_results import SearchLimit, StartTimes
from stressor.base.model.hosts import Inventory
from stressor.base.model.plans import LoadLimit, Objective, ParamValue, Phase
from stressor.base.model.signals import Gate
from stressor.measure.workloads.base.analysis import PhaseEvidence
from stressor.measure.workloads.base.limiting_component import LimitingComponent
from stressor.measure.workloads.base.scaling import LoadScale, UsableResources
from stressor.measure.workloads.base.spec import Params


@dataclass(frozen=True, slots=True)
class AnswerLimit:
    """What kept a search from going higher. The fields become those of `Capacity` and `SearchSummary`."""

    ended_by: SearchLimit
    limited_by: str
    component: str
    exceeded: float | None = None


@dataclass(frozen=True, slots=True)
class Answer:
    """The load that the trials confirmed. `total_sent` and `total_missed` are None in the journals of 0.2."""

    carried: float
    limit: AnswerLimit
    confirmed_s: float
    total_sent: int | None
    total_missed: int | None


@dataclass(frozen=True, slots=True)
class WriteRates:
    """The writes during the confirmation of an API rate. None is unknown."""

    probe_per_s: float | None = None
    total_per_s: float | None = None
    load_p99_s: float | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class AnswerDetails:
    """What only a kind knows about its search. An empty `scope`, `measured` or `limit` keeps the usual one."""

    scope: str = ""
    node: str | None = None
    """The node that the answer is about, if that is not the load's. An empty name means none or several."""
    measured: str = ""
    limit: AnswerLimit | None = None
    withdrawal: str = ""
    """Why the trials give no answer after all."""
    faults: tuple[Finding, ...] = ()
    """These withdraw the answer and fail the phase, unless the search has failed already."""
    has_generator_failed: bool = False
    """The generator's own failure ended the search, so a miss at the lowest level is not the cluster's."""
    has_throughput: bool = True
    findings: tuple[Finding, ...] = ()
    measurements: tuple[Measurement, ...] = ()
    writes: WriteRates = WriteRates()
    pod_starts: int | None = None
    start_times: StartTimes | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class SearchSpec:
    """The search varies the parameter of the kind's `scale`. `start` and `ceiling` are the defaults of its `ramp`."""

    resource: str
    """The name of the answer in reports, such as "API rate"."""
    metric_unit: str
    """Completes the name of the metric `CAPACITY`, under which the history has the answer."""
    start: ParamValue | None
    """None: the search fills the node up to the ceiling. After a miss, each level is a fifth lower."""
    ceiling: ParamValue
    skipped_rises: int = 0
    """Without a written `from`, the search begins this many rises above `start`. It can still go as low."""
    is_self_paced: bool = False
    """Becomes `SearchRules.is_self_paced`. The lower levels of such a fill are closer together."""
    scale: LoadScale | None = None
    """Replaces the kind's scale when the levels are built, so that a written level keeps its load."""
    fit_params: Callable[[Params, Sequence[UsableResources]], Params] = lambda params, nodes: {}
    """Returns the parameters that planning sets from the size of the phase's nodes, the same for all levels."""
    build_limits: Callable[[Params, Objective], tuple[LoadLimit, ...]] = lambda params, objective: ()
    """Returns what the load itself must meet, besides the objective."""
    achieved_metric: str = ""
    """The metric of a node's result that gives the load's real size. The answer is never above it."""
    is_rate: bool = False
    """Whether the answer also gives the highest throughput of its rises."""
    backlog_metric: str = ""
    """The metric that gives the load's mean latency, if the load obeys `controller.capacity.backlog`."""
    margins: tuple[Gate, ...] = ()
    """Safety margins besides those of every search."""
    compute_default_budget: Callable[[Params], float | None] = lambda params: None
    """Returns the `load_budget` of a search that planning gave none."""
    is_write_rate: Callable[[Params], bool] = lambda params: False
    """Returns whether the load is a rate of requests of which some wait for etcd's commits."""
    complete_phase: Callable[[Phase, Inventory], Phase] = lambda phase, inventory: phase
    """Adds the parameters of a search whose default comes from the inventory."""
    fit_to_etcd_space: Callable[[Phase, int, int], Phase | None] | None = None
    """Limits a search's writes, given the size and the quota of etcd's database in bytes. None: no level fits."""
    build_fallback_phase: Callable[[Phase], Phase] | None = None
    """Returns the same search with requests from this machine, for an optional phase that cannot run as written."""
    find_component: Callable[[PhaseEvidence], LimitingComponent] = lambda phase: LimitingComponent()
    """Returns the limit that the load's own results show. It is named before those that the signals show."""
    find_details: Callable[[PhaseEvidence, Answer | None], AnswerDetails] = lambda phase, answer: AnswerDetails()
    """Returns what only this kind knows, such as the answer's scope. The search may have no answer."""
