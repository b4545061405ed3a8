"""The definition of a workload kind: everything that plan, run, report and regression detection know about it."""

from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass

from stressor.access.kube.job import LoadRequirements
from stressor.access.kube.model import NodeFacts
from stressor.base.common.results import PhaseResult
from stressor.base.model.hosts import Inventory
from stressor.base.model.outcomes import LoadResult
from stressor.base.model.plans import Phase, Plan, Step, StepPart
from stressor.engine.controller.traits import KindTraits
from stressor.measure.workloads.base.analysis import PhaseEvidence, evaluate_load_only_phase
from stressor.measure.workloads.base.evidence_gaps import EvidenceGap, PlannedEvidence
from stressor.measure.workloads.base.metric import Metric
from stressor.measure.workloads.base.paced_pods import PodPacing
from stressor.measure.workloads.base.process_costs import CostPlan
from stressor.measure.workloads.base.scaling import LoadScale
from stressor.measure.workloads.base.search_spec import SearchSpec
from stressor.measure.workloads.base.soak_part import HasCertificate, PartSpec, Resource
from stressor.measure.workloads.base.spec import ParamError, Params


@dataclass(frozen=True, slots=True)
class PodTotals:
    """The metrics of all pods of one Job, and facts for the journal by topic."""

    metrics: Mapping[str, float]
    facts: Mapping[str, Mapping[str, object]]


@dataclass(frozen=True, slots=True, kw_only=True)
class Planning:
    """What `plan` and preflight know about a kind."""

    needs_node_memory: bool = False
    """Whether it may use up a node's memory, so that preflight's summary includes the kubelet's settings."""
    measures_etcd_fsyncs: bool = False
    """Whether its result comes from etcd's metrics, so that in workers-only mode it needs a bystander's etcd."""
    startup_allowance_s: float = 0.0
    """The extra deadline, beyond warm-up and hold, if pods start one by one."""
    divide_load: Callable[[Params, int], Params] | None = None
    """Divides one node's load among that many nodes, for `turns`. Raises ValueError if it does not divide."""
    needs_addresses: Callable[[Phase], bool] = lambda phase: False
    choose_addresses: Callable[[Phase, Inventory, Mapping[str, NodeFacts], HasCertificate], Phase | str] = (
        lambda phase, inventory, nodes, has_certificate: phase
    )
    """Return the phase with the API server addresses that its pods use, or the reason why there is none."""
    planned_params: tuple[str, ...] = ()
    """Parameters that planning may add to a phase, and that `validate_params` refuses in a phase file."""
    complete_params: Callable[[Params, Inventory], Params] = lambda params, inventory: params
    """Adds the parameters whose default comes from the inventory."""
    plan_parts: Callable[[Step, Inventory], tuple[StepPart, ...]] = lambda step, inventory: ()
    """Returns the load of other kinds that runs during a step."""
    validate_plan: Callable[[Plan, Inventory], Iterable[str]] = lambda plan, inventory: ()
    """Returns the reasons why this kind's steps cannot run, without contacting the cluster."""
    find_evidence_gaps: Callable[[PlannedEvidence], Iterable[EvidenceGap]] = lambda planned: ()
    """Returns the reasons why `evaluate` could never reach a verdict, each with its remedy."""
    describe_step: Callable[[Step], Iterable[str]] = lambda step: ()
    """Returns additional lines for a step in `stressor plan`."""
    describe_risks: Callable[[Step], Iterable[str]] = lambda step: ()
    """Returns CAUTION lines for the short plan, which `run` also prints."""
    list_objects: Callable[[Step], Iterable[str]] = lambda step: ()
    """Describes the objects that a step creates in the run's namespace, other than Jobs."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Pacing:
    """What a kind declares if its pods are created one after another. It goes with `schedule_pods` in the traits."""

    choose_rules: Callable[[Params], PodPacing]
    """Returns the rules that judge the pods of a step."""
    fill_scale: LoadScale | None = None
    """The size of a fill, if that is not the parameter of `scale`."""
    has_few_writes: Callable[[Params], bool] = lambda params: False
    """Whether these parameters make the load so slow that `writes_to_etcd` does not apply."""
    reduce_writes: Callable[[Params], Params | None] = lambda params: None
    """Returns parameters with few writes, if the phase still measures something where writes are not allowed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Analysis:
    """What a run records for a kind, and how a report evaluates it."""

    evaluate: Callable[[PhaseEvidence], PhaseResult] = evaluate_load_only_phase
    """A pure function of the journal. Its result is the phase's section in every report format."""
    evaluates_api_recovery: Callable[[PhaseEvidence], bool] = lambda phase: False
    """Whether `evaluate` covers the return of API latency to its baseline. If not, that is appended to the result."""
    judges_written_objective: Callable[[Params], bool] = lambda params: False
    """Whether a phase with an `objective` must meet it, even if it is neither a soak nor a capacity search."""
    plan_costs: Callable[[Params], CostPlan | None] = lambda params: None
    """Returns whose CPU time, memory and CPU profile the run records during a step."""
    needs_verb_latencies: bool = False
    """Whether the run records the API servers' latency by verb during its steps."""
    measures_pod_startup: bool = False
    """Whether the run watches its pods start, which needs a permission. Its charts show start-up times."""
    has_bottleneck_only_on_failure: bool = False
    """Whether a phase that passed names a cost that every cluster has, such as its overlay."""
    gains_from_time: bool = False
    """Whether more samples narrow its intervals, so that an inconclusive result advises measuring for longer."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Tracking:
    """What the history and regression detection know about a kind."""

    metrics: tuple[Metric, ...] = ()
    """The few metrics that can be a regression, and those whose unit misleads. A capacity need not be listed."""
    tools: tuple[str, ...] = ()
    """The load image's tools that it runs. Another version of one starts new series."""
    merges_steps: bool = False
    """Whether measurements do not name their step: if one step is invalid, another's would take its place."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Workload:
    """A kind of load. Its functions may raise ValueError for parameters that `validate_params` rejects."""

    kind: str
    """The value of `kind` in a phase file."""
    defaults: Params
    validate_params: Callable[[Params], tuple[ParamError, ...]]
    """Returns the errors in a step's merged parameters."""
    get_requirements: Callable[[Params], LoadRequirements]
    build_command: Callable[[Params, float], tuple[str, ...]]
    """Returns the tool's command line for that many seconds of load. Load without a pod needs a driver in `run`."""
    parse_result: Callable[[str, int | None, float, str], LoadResult]
    """Takes the tool's output and exit code, the requested seconds and the node."""
    add_up_pods: Callable[[Collection[LoadResult]], PodTotals] | None = None
    """Without it, a Job with several pods reports only how many passed."""
    has_silent_pods: bool = False
    """Whether a pod that exits with 0 has printed nothing, so that its log is not read."""

    # Safety. These have no default, so that a new kind cannot leave one out.
    traits: KindTraits
    """What the controller knows about the kind."""
    touches_storage: bool
    """Whether it writes to storage on purpose, so that storage isolation must be proven and STORAGE_GATES apply."""
    writes_to_etcd: bool
    """Whether every step writes to the cluster's etcd on purpose, directly or through the API."""

    # Optional parts
    scale: LoadScale | None = None
    """The parameter that a `ramp` varies."""
    search: SearchSpec | None = None
    """Lets a capacity search vary that parameter."""
    pacing: Pacing | None = None
    soak_part: PartSpec | None = None
    """Lets a soak run it beside its other load."""
    soak_resource: Resource | None = None
    """A soak can take its level of this from the kind's result."""
    planning: Planning = Planning()
    analysis: Analysis = Analysis()
    tracking: Tracking = Tracking()

    def has_few_writes(self, params: Params) -> bool:
        return self.pacing is not None and self.pacing.has_few_writes(params)

    def has_etcd_writes(self, params: Params) -> bool:
        """Return whether a step with these parameters writes to the cluster's etcd on purpose."""
        if self.has_few_writes(params):
            return False
        return self.writes_to_etcd or self.get_requirements(params).writes_api

    @property
    def has_generator_pods(self) -> bool:
        """Whether its pods share the load, so that more `pods` can send more API requests."""
        return self.add_up_pods is not None

    @property
    def is_soak(self) -> bool:
        """A soak starts only if the inventory declares its bystanders. Its memory use is monitored."""
        return self.traits.is_soak
