"""The checks of the capacity searches, for docs/benchmarks.md. The limits are those that the experiments assert."""

from collections.abc import Mapping
from typing import Any

from scripts.pages.summary import Case, Evaluation, format_range
from stressor.lab.simulation.api_models import API_MODELS

MAX_BELOW, MAX_ABOVE, STOP_LIMIT_S = 0.15, 0.05, 4
MAX_SPREAD, MAX_MISS_SHARE, SLOW_SECONDS = 0.2, 0.01, 4
MIN_ANSWERED_SHARE = 0.95
API_SEARCH_COUNT = 3
FIRST_ANSWER_LIMIT_S, MAX_REPORT_LINES = 600, 40
QUICK_START_PHASES = {"cpu", "memory", "api", "pods-held", "pod-starts", "network"}

Data = Mapping[str, Any]


def _evaluate_planted_limit(search: Data) -> Evaluation:
    text = f"{search['carried']:.3g} for {search['truth']:g} ({search['error_ratio']:+.1%})"
    slowest_stop_s = max(search["stop_s"], default=0.0)
    if slowest_stop_s:
        text += f", stop {slowest_stop_s:.1f} s"
    # After any other end, the answer is only a lower bound.
    has_found_limit = search["ended_by"] in ("objective", "margin")
    if not has_found_limit:
        text += f", ended by {search['ended_by']}"
    is_accurate = -MAX_BELOW <= search["error_ratio"] <= MAX_ABOVE
    return text, has_found_limit and is_accurate and slowest_stop_s <= STOP_LIMIT_S


def _evaluate_api_repeats(data: Data) -> Evaluation:
    rates = format_range((search["carried"] for search in data["searches"].values()), ".0f")
    finished = len(data["searches"])
    if finished < API_SEARCH_COUNT:
        return f"{rates} requests/s; only {finished} of {API_SEARCH_COUNT} searches ended well", False
    spread, vegeta_spread = data["spread_ratio"], data["vegeta_spread_ratio"]
    text = f"{rates} requests/s: spread {spread:.0%}, vegeta's {vegeta_spread:.0%}"
    return text, spread <= max(MAX_SPREAD, vegeta_spread)


def _evaluate_api_limit(data: Data) -> Evaluation:
    met_per_s, missed_per_s, loops_ms = [], [], []
    for hold in data["holds"]:
        rates_per_s = met_per_s if hold["is_met"] else missed_per_s
        rates_per_s.append(hold["offered_per_s"])
        loops_ms.append(1000 * hold["loop_s"])
    rates = f"met at up to {max(met_per_s):.0f} requests/s, missed from {min(missed_per_s):.0f}"
    return f"{rates}; a fixed loop took {format_range(loops_ms, '.1f')} ms", None


def _evaluate_confirmation(data: Data) -> Evaluation:
    search, above = data["search"], data["above"]
    misses_at_answer, misses_above = _get_miss_ratio(data["at_answer"]), _get_miss_ratio(above)
    text = f"{search['carried']:.3g}/s: {misses_at_answer:.1%} miss there, {misses_above:.1%} above"
    if misses_at_answer > MAX_MISS_SHARE:
        return text, False
    if misses_above > MAX_MISS_SHARE:
        return text, True
    # Slow writes confirm only a search that their margin ended, and the evidence does not say which margin it was.
    if search["ended_by"] == "margin" and above["slow_seconds"] >= SLOW_SECONDS:
        return f"{text}, with {above['slow_seconds']} slow seconds in a row", None
    return text, False


def _get_miss_ratio(run: Data) -> float:
    return max(run["load_miss_ratio"], run["probe_miss_ratio"])


def _evaluate_simulation(data: Data) -> Evaluation:
    rows = data["rows"]
    quiet_rows = [row for row in rows if API_MODELS[row["model"]].is_quiet]
    answered_share = min(row["answers"] / row["runs"] for row in quiet_rows)
    shares = [row["share"] for row in rows if row["share"]]
    gate_count = sum(row["gates"] for row in rows)
    text = f"at least {answered_share:.0%} answer, {gate_count} gates fired"
    if false_count := sum(row["answers"] for row in rows if not API_MODELS[row["model"]].has_capacity):
        return f"{text}; {false_count} answers for clusters without capacity", False
    if not shares:
        return text, False
    highest_share = max(share["max"] for share in shares)
    medians = format_range((share["median"] for share in shares), ".0%")
    text += f"; {medians} of capacity by model, highest {highest_share:.0%}"
    return text, answered_share >= MIN_ANSWERED_SHARE and highest_share <= 1 + MAX_ABOVE and not gate_count


def _evaluate_quick_start(data: Data) -> Evaluation:
    text = (
        f"exit {data['exit_code']} in {data['took_s'] / 60:.0f} minutes; {len(data['answers'])} answers, "
        f"the first after {data['first_answer_s']} s; {data['report_lines']} lines"
    )
    is_complete = data["exit_code"] == 0 and set(data["answers"]) == QUICK_START_PHASES
    is_brief = data["first_answer_s"] <= FIRST_ANSWER_LIMIT_S and data["report_lines"] <= MAX_REPORT_LINES
    return text, is_complete and is_brief


def _build_planted_case(experiment: str, title: str, evidence: str) -> Case:
    target = f"-{MAX_BELOW:.0%} to +{MAX_ABOVE:.0%}"
    return Case(experiment, title, "planted-limits", target, _evaluate_planted_limit, evidence, file_count=2)


_PEERS, _CONFIRMED = "searches-against-other-tools", f"over {MAX_MISS_SHARE:.0%} miss only above"
CASES = (
    _build_planted_case("planted-writes", "Planted requests/s", "planted-write-rate-*"),
    _build_planted_case("planted-pods", "Planted pods/s", "planted-pod-rate-*"),
    _build_planted_case("planted-ips", "Planted pod addresses", "planted-addresses-*"),
    _build_planted_case("planted-iops", "Planted IOPS", "planted-iops-*"),
    Case(
        "api-rate",
        "API searches agree",
        _PEERS,
        f"within {MAX_SPREAD:.0%} or vegeta's spread",
        _evaluate_api_repeats,
        "api-rate-repeats",
    ),
    Case("api-limit", "vegeta's own API limit", _PEERS, "", _evaluate_api_limit, "api-limit-over-time"),
    Case("api-rate", "API rate against vegeta", _PEERS, _CONFIRMED, _evaluate_confirmation, "api-rate-against-vegeta"),
    Case(
        "pod-rate", "Pod rate against kubectl", _PEERS, _CONFIRMED, _evaluate_confirmation, "pod-rate-against-kubectl"
    ),
    Case(
        "capacity-sim",
        "Simulated searches",
        "simulation",
        f"{MIN_ANSWERED_SHARE:.0%} answer, none over {1 + MAX_ABOVE:.0%}, no gate",
        _evaluate_simulation,
    ),
    Case(
        "quick-start",
        "Quick start",
        "whole-runs",
        f"{len(QUICK_START_PHASES)} answers, first within {FIRST_ANSWER_LIMIT_S} s, {MAX_REPORT_LINES} lines",
        _evaluate_quick_start,
    ),
)
