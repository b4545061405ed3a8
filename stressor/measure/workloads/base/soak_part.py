"""What a load declares to be a part of a soak.

A soak holds CPU and memory on each node, and its parameters ask for other loads beside them. Each of those runs as a
`StepPart` of its own kind, so that kind's code builds, bounds and parses it. The kind only has to say what the soak
cannot know: which level is asked for, where it runs, what it delivered, and what it found.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from enum import StrEnum

from stressor.access.kube.model import NodeFacts
from stressor.base.common.codes import Code
from stressor.base.common.need import Delivery, NeedLoad
from stressor.base.common.phase_change import PhaseChange
from stressor.base.common.results import Finding, Measurement
from stressor.base.model.hosts import Inventory, Role
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.base.model.plans import Phase, Step, StepPart
from stressor.measure.workloads.base.analysis import PhaseEvidence, StepEvidence, get_number
from stressor.measure.workloads.base.need_params import NEEDED_API
from stressor.measure.workloads.base.spec import Params, ParamValidator

HasCertificate = Callable[[str, str], bool]
"""Whether the certificate of a host's API server names an address. Raises ConfigError or KubeError if unknown."""

STAGE = "stage"
"""The parameter that makes a step a stage. Its value is the share, such as 25%."""
HELD_PODS = "held_pods"
"""A stage's pods on each node."""
API_PER_S, API_WRITES = "api_per_s", "api_writes"
"""The requests of a stage or a need to all API servers together, and the share of them that write."""
CHURN_PER_S = "churn_per_s"
"""Short-lived pods a second, on all nodes together."""
NO_PODS, NO_API = "no_pods", "no_api"
"""Planning sets these to the reason why that load is left out."""
MAX_IDLE_PODS, MAX_REQUESTS_PER_S = 100, 100
"""Of a soak without stages: on each node, and to each API server."""
GENERATOR_POD_PER_S, MAX_API_PER_S = 5000, 100_000
"""The most that one pod of the API generator sends, and all of them together."""
MIN_CHURN_PER_S, MAX_CHURN_PER_S = 0.01, 2.0
"""Each pod has its own Job, and the Job controller's default rate limit allows no more."""
GENERATOR_LIMIT = "stressor cannot generate more on this cluster"
MAX_FAILED_RATIO = 0.01
"""Our own choice: hours of requests may meet a dropped connection."""


class Resource(StrEnum):
    """What a soak's load uses. Journals store these values."""

    CPU = "cpu"
    MEMORY = "memory"
    API = "api"
    PODS = "density"
    NETWORK = "network"
    DISK = "disk"


@dataclass(frozen=True, slots=True)
class PartEvidence:
    """One part of one step. `results` are by node, and None where there is none."""

    phase: PhaseEvidence
    step: StepEvidence
    part: StepPart
    results: Mapping[str, LoadResult | None]

    def list_results(self, verdict: Verdict) -> list[tuple[str, LoadResult]]:
        return [(node, result) for node, result in self.results.items() if result and result.verdict is verdict]


@dataclass(frozen=True, slots=True)
class PartResult:
    """A finding that is UNKNOWN keeps the soak from passing."""

    findings: tuple[Finding, ...] = ()
    measurements: tuple[Measurement, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class PartSpec:
    title: str

    # Its level
    checks: Mapping[str, ParamValidator] = frozendict()
    """The soak's parameters that ask for it."""
    resource: Resource | None = None
    read_level: Callable[[StepPart], float | None] = lambda part: None
    """Returns the planned amount of `resource`: pods on each node, or requests a second in all."""
    describe: Callable[[StepPart], str]
    """Returns its size and place."""

    # Its Jobs or driver
    plan: Callable[[Step, Inventory], StepPart | None]
    """Returns None if the step does not ask for it, and a part without nodes if it cannot run on this cluster."""
    find_timing_errors: Callable[[Step, StepPart, int], Iterable[tuple[str, PhaseChange]]] = lambda *_: ()
    """Returns why it cannot run for so short or so long, and the remedy. Also gets the number of the soak's steps."""
    advise_on_omission: Callable[[Step], PhaseChange | None] = lambda step: None
    estimate_rise_s: Callable[[Params], float] = lambda params: 0.0
    """Returns the warm-up that it needs to rise to the level of a need."""
    describe_rise: Callable[[StepPart, float], str] = lambda part, elapsed_s: ""
    planned_params: tuple[str, ...] = ()
    """Parameters that `choose_addresses` may add to the soak."""
    needs_addresses: Callable[[Params], bool] = lambda params: False
    choose_addresses: Callable[[Phase, Inventory, Mapping[str, NodeFacts], HasCertificate], Phase] = lambda phase, *_: (
        phase
    )
    fit_to_etcd_space: Callable[[Phase, Params, int, int], Phase | None] = lambda phase, *_: phase
    """Takes the highest step's parameters, and etcd's size and quota. Returns None if its writes do not fit."""
    has_ending_pods: bool = False
    """Whether its pods end during the hold, so that its nodes are searched for what they leave behind."""

    # What it delivered
    measure_delivered: Callable[[StepPart, LoadResult], float | None] = lambda part, result: None
    """Returns the amount of `resource` in one node's result, which has passed."""
    describe_shortfall: Callable[[StepPart, LoadResult], str] = lambda part, result: ""
    """Returns why such a result shows nothing about the level, or ""."""

    measure_need: Callable[[PartEvidence], Delivery | None] = lambda evidence: None
    """Returns what it delivered in the hold of a need. It is also asked if the part was left out or stopped."""

    # Its findings
    evaluate: Callable[[PartEvidence], PartResult] = lambda evidence: PartResult()


def select_workers(step: Step, inventory: Inventory) -> tuple[str, ...]:
    """Pod starts and the API generator would slow an etcd, so its host gets them only if no other worker is loaded."""
    workers = [name for name in step.nodes if Role.WORKER in inventory.get_host(name).roles]
    plain_workers = [name for name in workers if inventory.get_host(name).roles == {Role.WORKER}]
    return tuple(plain_workers or workers)


# Shared by the loads that send API requests.

_UNSERVED_METRICS = ("requests_failed_count", "requests_refused_count", "requests_denied_count")


def measure_served_per_s(part: StepPart, result: LoadResult) -> float | None:
    metrics = result.metrics
    if "requests_made_count" not in metrics or not part.duration_s:
        return None
    unserved = sum(metrics.get(name, 0.0) for name in _UNSERVED_METRICS)
    return (metrics["requests_made_count"] - unserved) / part.duration_s


def plan_api_delivery(evidence: PartEvidence, planned_per_s: float) -> Delivery:
    """Return the API rate of a need, before anything is known to be delivered."""
    needed_per_s = get_number(evidence.step.params, NEEDED_API) or planned_per_s
    if not evidence.part.nodes:
        return Delivery(NeedLoad.API, needed_per_s, 0.0, None, evidence.part.omission_reason)
    if planned_per_s >= needed_per_s:
        return Delivery(NeedLoad.API, needed_per_s, planned_per_s, None)
    return Delivery(NeedLoad.API, needed_per_s, planned_per_s, None, GENERATOR_LIMIT, is_generator_limit=True)


def report_failed_requests(server: str, result: LoadResult) -> Iterator[Finding]:
    sent = result.metrics.get("requests_made_count", 0.0)
    failed = result.metrics.get("requests_failed_count", 0.0) + result.metrics.get("requests_refused_count", 0.0)
    if failed > MAX_FAILED_RATIO * sent:
        text = (
            f"{failed:.0f} of {sent:.0f} requests to {server} failed, timed out or were throttled "
            f"(limit {MAX_FAILED_RATIO:.0%})"
        )
        advice = "read that API server's log, or send fewer requests"
        yield Finding(Verdict.FAIL, text, advice, code=Code.SOAK_REQUESTS_FAILED)
    if denied := result.metrics.get("requests_denied_count"):
        text = f"{denied:.0f} of {sent:.0f} requests to {server} were denied (401 or 403) or had no credential"
        yield Finding(Verdict.PASS, text, "check that the credential renews in time", code="soak-requests-denied")
