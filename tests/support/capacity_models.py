"""Run capacity searches on the API models, and compare their answers with the true capacity."""

import bisect
import random
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import accumulate
from statistics import median

from scripts.pages.simulated_searches import MAX_ANSWER_CHANGE, MAX_DURATION_RATIO, MAX_SHARE_OF_CAPACITY
from stressor.base.errors import ExitCode
from stressor.base.model.signals import Sample
from stressor.engine.controller import effects as fx
from stressor.engine.controller.gate_margin import READY_SIGNAL
from stressor.engine.signals.etcd import FSYNC_SIGNALS
from stressor.engine.signals.sampler import EtcdReader
from stressor.lab.simulation.api_models import API_MODELS
from stressor.lab.simulation.capacity_cluster import CapacityCluster, Interruption
from stressor.lab.simulation.capacity_runs import CONTROL_PLANE, HOLD_S
from stressor.measure.report.builder import build_report
from tests.support.capacity_plans import KNEE_RANGES, create_model_search
from tests.support.seeded_clusters import to_journal

SLOW_FSYNC_LIMIT_S = 0.5
DISTURBANCE_RANGES_S = {"stall": (1.5, 4.5), "slow fsync": (0.13, SLOW_FSYNC_LIMIT_S)}
"""Both stay below the gates. Readiness is stale after 6 s."""
FSYNC_EDGES_S = tuple(0.001 * 2**power for power in range(14))
FSYNC_S, FSYNCS_PER_SCRAPE, SCRAPE_PERIOD_S = 0.003, 24, 2


class EtcdDisk:
    """The fsync histogram of one etcd member, read by the real reader."""

    def __init__(self, member: str) -> None:
        self.counts = [0] * (len(FSYNC_EDGES_S) + 1)
        self.total_s = 0.0
        self.reader = EtcdReader(member, self.render_metrics, SLOW_FSYNC_LIMIT_S)

    def add_fsyncs(self, count: int, took_s: float) -> None:
        self.counts[bisect.bisect_left(FSYNC_EDGES_S, took_s)] += count
        self.total_s += count * took_s

    def render_metrics(self, deadline_s: float) -> bytes:
        name = "etcd_disk_wal_fsync_duration_seconds"
        lines = ["etcd_server_has_leader 1", "process_start_time_seconds 1"]
        for edge, count in zip((*FSYNC_EDGES_S, "+Inf"), accumulate(self.counts), strict=True):
            lines.append(f'{name}_bucket{{le="{edge}"}} {count}')
        lines += [f"{name}_sum {self.total_s}", f"{name}_count {sum(self.counts)}", ""]
        return "\n".join(lines).encode()


@dataclass(slots=True)
class SlowFsyncCluster(CapacityCluster):
    """Its `single_stall` is one fsync of the first member."""

    disks: list[EtcdDisk] = field(default_factory=lambda: [EtcdDisk(member) for member in CONTROL_PLANE])

    def _read_samples(self) -> Iterator[Sample]:
        for server in CONTROL_PLANE:
            yield Sample(self.at_s, READY_SIGNAL, server, self.read_signal(READY_SIGNAL, server))
        if int(self.at_s) % SCRAPE_PERIOD_S:
            return
        if 0.0 <= self.at_s - self.single_stall.from_s < SCRAPE_PERIOD_S:
            self.disks[0].add_fsyncs(1, self.single_stall.length_s)
        for disk in self.disks:
            disk.add_fsyncs(FSYNCS_PER_SCRAPE, FSYNC_S)
            yield from (sample for sample in disk.reader.read(self.at_s) if sample.signal in self.plan.sources)


@dataclass(frozen=True)
class SearchOutcome:
    """`share` is the answer as a share of the true capacity. It is None if either is missing."""

    has_answer: bool
    share: float | None
    has_gate_fired: bool
    minutes: float
    steps: int
    step_budget: int
    end: str


def simulate_search(model: str, resource: str, seed: int) -> SearchOutcome:
    return run_search(create_model_search(API_MODELS[model], resource, seed))


def run_search(sim: CapacityCluster) -> SearchOutcome:
    """Run a plan with one phase. Raises InvariantViolation."""
    has_answer = sim.run() == ExitCode.PASS
    effects = [item for kind, item in sim.history if kind == "effect"]
    stop = next((effect.stop for effect in effects if isinstance(effect, fx.RecordDecision) and effect.stop), None)
    (ramp,) = sim.plan.ramps.values()
    share = None
    if has_answer and sim.api.capacity is not None:
        answer = build_report(to_journal(sim)).phases[0].capacity.carried
        share = answer / ramp.levels[-1].value / sim.api.capacity
    end = f"exit {sim.exit_code}" if stop is None else f"exit {sim.exit_code}, {stop.reason}"
    steps = sum(isinstance(effect, fx.StartLoad) for effect in effects)
    return SearchOutcome(has_answer, share, sim.stop_sent, sim.ended_s / 60, steps, ramp.max_steps, end)


def summarize_outcomes(model: str, resource: str, outcomes: Sequence[SearchOutcome]) -> dict[str, object]:
    shares = sorted(round(outcome.share, 3) for outcome in outcomes if outcome.share is not None)
    fullest = max(outcomes, key=lambda outcome: outcome.steps / outcome.step_budget)
    return {
        "model": model,
        "resource": resource,
        "runs": len(outcomes),
        "answers": sum(outcome.has_answer for outcome in outcomes),
        "share": {"p5": shares[len(shares) // 20], "median": median(shares), "max": shares[-1]} if shares else None,
        "too_high": sum(share > MAX_SHARE_OF_CAPACITY for share in shares),
        "gates": sum(outcome.has_gate_fired for outcome in outcomes),
        "median_minutes": round(median(outcome.minutes for outcome in outcomes), 1),
        "steps": {
            "median": median(outcome.steps for outcome in outcomes),
            "most": fullest.steps,
            "budget": fullest.step_budget,
        },
        "ends": dict(Counter(outcome.end for outcome in outcomes)),
    }


@dataclass(frozen=True)
class DisturbedOutcome:
    """The same search without and with one disturbance."""

    seed: int
    undisturbed: SearchOutcome
    disturbed: SearchOutcome

    @property
    def is_unaffected(self) -> bool:
        if self.undisturbed.share is None or self.disturbed.share is None:
            return False
        change = abs(self.disturbed.share / self.undisturbed.share - 1)
        # Like any miss, the disturbance can cost an extra hold.
        limit_minutes = MAX_DURATION_RATIO * self.undisturbed.minutes + HOLD_S / 60
        return change <= MAX_ANSWER_CHANGE and self.disturbed.minutes <= limit_minutes


def choose_healthy_case(seed: int) -> tuple[str, str]:
    """Return a model and a resource. Six seeds in a row search each resource with a limit and without one."""
    resources = tuple(KNEE_RANGES)
    return "no knee" if seed % 2 else "sharp knee", resources[seed % len(resources)]


def create_disturbed_search(disturbance: str, seed: int, duration_s: float) -> CapacityCluster:
    """Create the seed's healthy search, with one disturbance at a random time within `duration_s`."""
    model, resource = choose_healthy_case(seed)
    rng = random.Random(f"{disturbance} {seed}")
    stall = Interruption(rng.uniform(0.0, duration_s), rng.uniform(*DISTURBANCE_RANGES_S[disturbance]))
    if disturbance == "stall":
        sim = create_model_search(API_MODELS[model], resource, seed)
        sim.single_stall = stall
        return sim
    signals = [READY_SIGNAL, *(spec.name for spec in FSYNC_SIGNALS)]
    sim = create_model_search(API_MODELS[model], resource, seed, signals)
    return SlowFsyncCluster(seed, sim.rng, sim.plan, api=sim.api, single_stall=stall)


def simulate_disturbances(seed: int) -> dict[str, DisturbedOutcome]:
    undisturbed = simulate_search(*choose_healthy_case(seed), seed)
    outcomes = {}
    for disturbance in DISTURBANCE_RANGES_S:
        disturbed = run_search(create_disturbed_search(disturbance, seed, 60 * undisturbed.minutes))
        outcomes[disturbance] = DisturbedOutcome(seed, undisturbed, disturbed)
    return outcomes


def summarize_disturbance(disturbance: str, outcomes: Sequence[DisturbedOutcome]) -> dict[str, object]:
    return {
        "disturbance": disturbance,
        "runs": len(outcomes),
        "unaffected": sum(outcome.is_unaffected for outcome in outcomes),
        "affected_seeds": [outcome.seed for outcome in outcomes if not outcome.is_unaffected],
        "gates": sum(outcome.disturbed.has_gate_fired for outcome in outcomes),
    }
