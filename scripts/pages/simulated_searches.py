"""The criteria of the experiment `capacity-sim`. Its test and docs/benchmarks.md both apply them."""

import math
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from scripts.pages.summary import Evaluation
from stressor.lab.simulation.api_models import API_MODELS, Curve

Row = Mapping[str, Any]

MIN_ANSWERED_SHARE, MIN_ANSWERED_SHARE_WITH_STALLS = 0.95, 0.9
MAX_FALSE_PASS_SHARES = {"unhealthy at idle": 0.0, "one unhealthy server": 0.01, "stall every minute": 0.01}
MAX_TOO_HIGH_SHARE = 0.25
"""Of the searches of a cluster that stalls only above its capacity. A level can fall between those stalls."""
DISTURBANCES = ("stall", "slow fsync")
MIN_UNAFFECTED_SHARE, MAX_ANSWER_CHANGE, MAX_DURATION_RATIO = 0.95, 0.15, 1.5
MAX_SHARE_OF_CAPACITY = 1.05
MIN_SHARES_OF_CAPACITY = {"api": 0.75, "cpu": 0.75, "memory": 0.75}
LOWER_CONFIRMATION_SHARE = 0.8
"""What remains of an answer after one failed confirmation, with the rounding to a level."""


def compute_answer_bounds(model_name: str, resource: str) -> tuple[float, float]:
    """Return the lowest and the highest acceptable answer, as shares of the true capacity."""
    model = API_MODELS[model_name]
    if model.stalls_above_knee:
        return MIN_SHARES_OF_CAPACITY[resource], math.inf
    if model.curve is Curve.FLAT:
        return 1.0, 1.0
    lowest = MIN_SHARES_OF_CAPACITY[resource]
    if model.curve is Curve.SOFT or not model.is_quiet:
        # These clusters miss some writes below their capacity, which can use up a level's credit.
        lowest *= LOWER_CONFIRMATION_SHARE
    return lowest * (1 - model.drift), MAX_SHARE_OF_CAPACITY * (1 + model.drift)


def list_unmet_criteria(data: Mapping[str, Sequence[Row]]) -> Iterator[str]:
    """Yield what the experiment's result fails to meet. A case that did not run is not met."""
    for name in API_MODELS:
        rows = [row for row in data["rows"] if row["model"] == name]
        if not rows:
            yield f"{name}: not run"
            continue
        yield from _check_answer_count(name, rows)
        for row in rows:
            yield from _check_answers(row)
    disturbed = {row["disturbance"]: row for row in data.get("disturbances", ())}
    for name in DISTURBANCES:
        if name not in disturbed:
            yield f"one {name}: not run"
            continue
        row = disturbed[name]
        share = row["unaffected"] / row["runs"]
        if share < MIN_UNAFFECTED_SHARE:
            yield f"one {name}: {share:.0%} of searches are unaffected (minimum {MIN_UNAFFECTED_SHARE:.0%})"
        if row["gates"]:
            yield f"one {name}: a gate fired in {row['gates']} of {row['runs']} runs"


def _compute_answered_share(rows: Sequence[Row]) -> float:
    return float(sum(row["answers"] for row in rows) / sum(row["runs"] for row in rows))


def _check_answer_count(name: str, rows: Sequence[Row]) -> Iterator[str]:
    model, share = API_MODELS[name], _compute_answered_share(rows)
    minimum = MIN_ANSWERED_SHARE if model.is_quiet else MIN_ANSWERED_SHARE_WITH_STALLS
    if model.has_capacity and share < minimum:
        yield f"{name}: {share:.0%} of searches answer (minimum {minimum:.0%})"
    too_high = sum(row.get("too_high", 0) for row in rows) / sum(row["runs"] for row in rows)
    if model.stalls_above_knee and too_high > MAX_TOO_HIGH_SHARE:
        yield f"{name}: {too_high:.0%} of answers are too high (limit {MAX_TOO_HIGH_SHARE:.0%})"
    if not model.has_capacity and share > MAX_FALSE_PASS_SHARES[name]:
        yield f"{name}: {share:.1%} false passes (limit {MAX_FALSE_PASS_SHARES[name]:.0%})"


def _check_answers(row: Row) -> Iterator[str]:
    name = f"{row['model']}, {row['resource']}"
    if row["gates"]:
        yield f"{name}: a gate fired in {row['gates']} of {row['runs']} runs"
    if row["share"] is None:
        return
    lowest, highest = compute_answer_bounds(row["model"], row["resource"])
    if row["share"]["p5"] < lowest:
        yield f"{name}: the 5th percentile of answers is {row['share']['p5']:.0%} of capacity (minimum {lowest:.0%})"
    if row["share"]["max"] > highest:
        yield f"{name}: an answer is {row['share']['max']:.0%} of capacity (limit {highest:.0%})"


def evaluate_simulation(data: Mapping[str, Sequence[Row]]) -> Evaluation:
    unmet = list(list_unmet_criteria(data))
    return "; ".join(unmet) or "every criterion is met", not unmet
