"""Run capacity searches on the API models, and compare their answers with the true capacity."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from statistics import median

from stressor.controller import effects as fx
from stressor.errors import ExitCode
from stressor.lab.simulation.api_models import API_MODELS
from stressor.lab.simulation.capacity_cluster import CapacityCluster
from stressor.lab.simulation.capacity_runs import create_model_search

MIN_ANSWERED_SHARE = 0.95
MAX_SHARE_OF_CAPACITY = 1.05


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
        share = ramp.levels[stop.confirmed_level].value / ramp.levels[-1].value / sim.api.capacity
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
        "gates": sum(outcome.has_gate_fired for outcome in outcomes),
        "median_minutes": round(median(outcome.minutes for outcome in outcomes), 1),
        "steps": {
            "median": median(outcome.steps for outcome in outcomes),
            "most": fullest.steps,
            "budget": fullest.step_budget,
        },
        "ends": dict(Counter(outcome.end for outcome in outcomes)),
    }


def list_unmet_criteria(row: dict[str, object]) -> list[str]:
    """Return what a row of `summarize_outcomes` fails to meet."""
    name, unmet = f"{row['model']}, {row['resource']}", []
    if API_MODELS[row["model"]].is_quiet and row["answers"] < MIN_ANSWERED_SHARE * row["runs"]:
        unmet.append(f"{name}: only {row['answers']} of {row['runs']} runs have an answer")
    if row["share"] and row["share"]["max"] > MAX_SHARE_OF_CAPACITY:
        unmet.append(f"{name}: an answer is {row['share']['max']:.0%} of the true capacity")
    if row["gates"]:
        unmet.append(f"{name}: a gate fired in {row['gates']} runs")
    return unmet
