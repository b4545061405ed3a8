"""The checks of the capacity searches, for docs/benchmarks.md. The limits are those that the experiments assert."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from statistics import mean, median
from typing import Any

from scripts.pages import simulated_searches
from scripts.pages.summary import Case, Evaluation, Job, format_range

MIN_FOUND_SHARE, MAX_FOUND_SHARE, STOP_LIMIT_S = 0.75, 1.05, 4
FOUND_LIMITS = ("objective", "margin", "saturated")
"""After any other end, the answer is only a lower bound."""
MIN_VEGETA_SHARE, API_TRIES, NEEDED_API_TRIES = 0.65, 3, 2
QUICK_START_MINUTES, QUICK_START_HOLD_S, NEEDED_QUICK_STARTS = 18, 120, 2
EXCUSING_STEAL_RATIO, MAX_EXCUSED = 0.1, 2
MAX_ADDED_CPU_RATIO, MAX_RUN_CPU_RATIO = 1.0, 0.5
QUICK_START_PHASES = {"cpu", "memory", "api", "pods-held", "pod-starts", "network"}
STORAGE_BOUND_MINUTES = 50
MIN_IDLE_FSYNC_S, MAX_IDLE_FSYNC_S = 0.040, 0.050
MIN_POD_STARTS, MAX_POD_STARTS = 0.3, 0.4
MAX_POD_START_SPREAD = 0.2
MIN_SCRIPT_SHARE, MAX_SCRIPT_SHARE, POD_RATE_TOLERANCE = 0.8, 1.1, 0.15

Data = Mapping[str, Any]


def evaluate_planted_limit(search: Data) -> Evaluation:
    if search["found"] is None:
        return f"no answer for {search['truth']:g}", False
    share = search["found"] / search["truth"]
    text = f"{share:.0%} of the limit"
    if search["ended_by"] not in FOUND_LIMITS:
        return f"{text}; ended by {search['ended_by']}", False
    if search["cause"] not in search["component"]:
        return f"{text}; its cause is given as {search['component'] or 'unknown'}", False
    is_accurate = share == 1 if search["is_exact"] else MIN_FOUND_SHARE <= share <= MAX_FOUND_SHARE
    if "tolerance" in search:
        is_accurate = abs(share - 1) <= search["tolerance"]
    return text, is_accurate


def evaluate_pod_start_rate(data: Data) -> Evaluation:
    attempt = data["attempts"][-1]
    if "after" not in attempt:
        return "the attempt did not finish", False
    share = attempt["search"]["carried"] / mean((attempt["before"], attempt["after"]))
    return f"{share:.0%} of the script's rate", MIN_SCRIPT_SHARE <= share <= MAX_SCRIPT_SHARE


def compute_vegeta_share(attempt: Data) -> float | None:
    """Return the answer as a share of vegeta's highest rate, or None if the attempt did not finish."""
    if "after" not in attempt:
        return None
    return float(attempt["search"]["carried"] / _compute_vegeta_rate(attempt))


def _compute_vegeta_rate(attempt: Data) -> float:
    return float(attempt["before"]["highest_per_s"] + attempt["after"]["highest_per_s"]) / 2


def is_near_vegeta(attempt: Data) -> bool:
    share = compute_vegeta_share(attempt)
    return share is not None and MIN_VEGETA_SHARE <= share <= MAX_FOUND_SHARE


def _list_attempts_of_last_commit(data: Data) -> list[Data]:
    commit = data["attempts"][-1]["commit"]
    return [attempt for attempt in data["attempts"] if attempt["commit"] == commit]


def _evaluate_api_rate(data: Data) -> Evaluation:
    """Only a commit's first tries count, so that more tries cannot turn a miss into a pass."""
    shares = [compute_vegeta_share(attempt) for attempt in _list_attempts_of_last_commit(data)]
    text = ", ".join("unfinished" if share is None else f"{share:.0%}" for share in shares)
    outcomes = [is_near_vegeta(attempt) for attempt in _list_attempts_of_last_commit(data)[:API_TRIES]]
    if outcomes.count(True) >= NEEDED_API_TRIES:
        return text, True
    if outcomes.count(False) > API_TRIES - NEEDED_API_TRIES:
        return text, False
    return text, None


def _evaluate_api_limit(data: Data) -> Evaluation:
    """The limit was once below the lowest rate that missed the objective, and once above the highest that met it."""
    highest_met = max(hold["offered_per_s"] for hold in data["holds"] if hold["is_met"])
    lowest_missed = min(hold["offered_per_s"] for hold in data["holds"] if not hold["is_met"])
    return f"{format_range((lowest_missed, highest_met), '.0f')} requests/s", None


def list_quick_start_problems(attempt: Data, minutes: int = QUICK_START_MINUTES, exit_code: int = 0) -> Iterator[str]:
    if "answers" not in attempt:
        yield f"no result after `{attempt['last_command']}`"
        return
    if attempt["exit_code"] != exit_code:
        yield f"exit {attempt['exit_code']}"
    if attempt["minutes"] > minutes:
        yield f"an attempt took over {minutes} minutes"
    if attempt["stops"]:
        yield "stopped"
    if not attempt["is_cleaned_up"]:
        yield "cleanup not finished"
    for page, result in attempt.get("task_pages", {}).items():
        if result["exit_code"]:
            yield f"the first command of {page} exits {result['exit_code']}"
    yield from _list_answer_problems(attempt["answers"])


def _list_answer_problems(answers: Data) -> Iterator[str]:
    if missing := QUICK_START_PHASES - set(answers):
        yield f"no answer for {', '.join(sorted(missing))}"
    for phase, answer in answers.items():
        if answer["judged"] != "writes":
            yield f"{phase} not judged on writes"
        if phase == "api" and answer["kind"] != "api_distributed":
            yield "API load not from pods"
        # The network phase is no search, and has short steps.
        if phase != "network" and answer["hold_s"] < QUICK_START_HOLD_S:
            yield f"{phase} held for {answer['hold_s']:g} of {QUICK_START_HOLD_S} s"


def list_storage_bound_problems(attempt: Data) -> Iterator[str]:
    failures = attempt.get("failures", ())
    has_only_overlay_failed = bool(failures) and all(code.startswith("overlay-cause-") for code in failures)
    yield from list_quick_start_problems(attempt, STORAGE_BOUND_MINUTES, 7 if has_only_overlay_failed else 0)
    if "answers" not in attempt:
        return
    fsyncs_s = attempt["idle_fsyncs_s"]
    if None in fsyncs_s or not MIN_IDLE_FSYNC_S <= mean(fsyncs_s) <= MAX_IDLE_FSYNC_S:
        yield "the lab's fsync time is out of range"
    pod_starts = attempt["answers"].get("pod-starts")
    if pod_starts and not MIN_POD_STARTS <= pod_starts["carried"] <= MAX_POD_STARTS:
        yield "pod starts out of range"
    if attempt["limit"] is None or attempt["limit"]["fsync_s"] is None:
        yield "etcd's disk not named as the limit"
    if "disk" not in attempt["unmeasured"]:
        yield "disk load not refused"


def _describe_attempts(attempts: Sequence[Data], list_problems: Callable[[Data], Iterator[str]]) -> str:
    minutes = [attempt["minutes"] for attempt in attempts if "minutes" in attempt]
    times = [f"{format_range(minutes, '.1f')} minutes"] if minutes else []
    problems = dict.fromkeys(problem for attempt in attempts for problem in list_problems(attempt))
    return "; ".join((*times, *problems))


def _evaluate_storage_bound(data: Data) -> Evaluation:
    attempts = _list_attempts_of_last_commit(data)
    has_failed = any(any(list_storage_bound_problems(attempt)) for attempt in attempts)
    return _describe_attempts(attempts, list_storage_bound_problems), not has_failed


def _evaluate_pod_start_spread(data: Data) -> Evaluation:
    answers = [attempt.get("answers", {}).get("pod-starts") for attempt in _list_attempts_of_last_commit(data)]
    answers = [answer for answer in answers if answer]
    if not answers:
        return "no answer", False
    rates = [answer["carried"] for answer in answers]
    spread = max(abs(rate / median(rates) - 1) for rate in rates)
    text = f"{format_range(rates, '.2f')} pods/s, up to {spread:.0%} from their median"
    if spread > MAX_POD_START_SPREAD:
        return text, False
    # Answers that one ceiling has capped agree, whatever the cluster can do.
    if any(answer.get("ended_by") not in FOUND_LIMITS for answer in answers):
        return f"{text}; an answer may be only a lower bound", None
    return text, True if len(rates) >= NEEDED_QUICK_STARTS else None


def _evaluate_api_spread(data: Data) -> Evaluation:
    answers = [attempt.get("answers", {}).get("api") for attempt in _list_attempts_of_last_commit(data)]
    rates = [answer["carried"] for answer in answers if answer]
    return f"{format_range(rates, '.0f')} requests/s" if rates else "no answer", None


def _evaluate_quick_start(data: Data) -> Evaluation:
    text = _describe_attempts(_list_attempts_of_last_commit(data), list_quick_start_problems)
    passed_in_a_row = excused = 0
    has_failed = False
    for attempt in _list_attempts_of_last_commit(data):
        if not any(list_quick_start_problems(attempt)):
            passed_in_a_row += 1
        elif attempt["steal_ratio"] > EXCUSING_STEAL_RATIO and excused < MAX_EXCUSED:
            excused += 1
        else:
            passed_in_a_row, has_failed = 0, True
    if passed_in_a_row >= NEEDED_QUICK_STARTS:
        return text, True
    return text, False if has_failed else None


def _evaluate_watch_cost(data: Data) -> Evaluation:
    added_cores = data["added_ratio"] * data["idle_cores"]
    text = f"{added_cores:.2f} cores, {data['added_ratio']:.2f} times what the idle lab uses"
    return text, data["added_ratio"] <= MAX_ADDED_CPU_RATIO


def _evaluate_run_cost(data: Data) -> Evaluation:
    limit_cores = MAX_RUN_CPU_RATIO * data["run_cores"] / data["run_ratio"]
    text = f"{data['run_cores']:.3f} cores (limit {limit_cores:.3f})"
    return text, data["run_ratio"] <= MAX_RUN_CPU_RATIO


def _build_planted_case(experiment: str, title: str, evidence: str, tolerance: str) -> Case:
    return Case(experiment, title, Job.READINESS, f"{tolerance}, cause named", evaluate_planted_limit, evidence)


_TOLERANCE = f"{MIN_FOUND_SHARE:.0%} to {MAX_FOUND_SHARE:.0%}"
CASES = (
    Case(
        "quick-start",
        "Quick start",
        Job.READINESS,
        f"{len(QUICK_START_PHASES)} answers in {QUICK_START_MINUTES} minutes, {NEEDED_QUICK_STARTS} times in a row",
        _evaluate_quick_start,
    ),
    Case(
        "quick-start",
        "Its pod start rates",
        Job.READINESS,
        f"within {MAX_POD_START_SPREAD:.0%}",
        _evaluate_pod_start_spread,
    ),
    Case("quick-start", "Its API rates", Job.READINESS, "", _evaluate_api_spread),
    Case(
        "storage-bound",
        "Quick start on slow, shared storage",
        Job.READINESS,
        f"{len(QUICK_START_PHASES)} answers in {STORAGE_BOUND_MINUTES} minutes; etcd's disk is named; "
        f"{MIN_POD_STARTS} to {MAX_POD_STARTS} pods/s",
        _evaluate_storage_bound,
    ),
    _build_planted_case("planted-writes", "Planted writes/s", "planted-write-rate", _TOLERANCE),
    _build_planted_case("planted-pods", "Planted pods/s", "planted-pod-rate", f"within {POD_RATE_TOLERANCE:.0%}"),
    _build_planted_case("planted-ips", "Planted pod addresses", "planted-addresses", "exact"),
    _build_planted_case("planted-iops", "Planted IOPS", "planted-iops", _TOLERANCE),
    Case("api-limit", "The lab's own API limit", Job.READINESS, "", _evaluate_api_limit, "api-limit-over-time"),
    Case(
        "api-rate",
        "API rate against vegeta's",
        Job.READINESS,
        f"{MIN_VEGETA_SHARE:.0%} to {MAX_FOUND_SHARE:.0%} in {NEEDED_API_TRIES} of {API_TRIES} tries",
        _evaluate_api_rate,
    ),
    Case(
        "pod-start-rate",
        "Pod starts against a plain script",
        Job.READINESS,
        f"{MIN_SCRIPT_SHARE:.0%} to {MAX_SCRIPT_SHARE:.0%}",
        evaluate_pod_start_rate,
    ),
    Case("capacity-sim", "Simulated searches", Job.READINESS, "all criteria", simulated_searches.evaluate_simulation),
    Case("watch-cost", "CPU that a run adds", Job.COSTS, f"{MAX_ADDED_CPU_RATIO:.1f} times", _evaluate_watch_cost),
    Case(
        "watch-cost",
        "CPU of `stressor run`",
        Job.COSTS,
        f"{MAX_RUN_CPU_RATIO:.1f} times the baseline",
        _evaluate_run_cost,
    ),
)
