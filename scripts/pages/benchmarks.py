"""The rows of `make bench-abort` and `make bench-changepoint` in the tables of docs/benchmarks.md."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from bench.abort.judge import ARMED, TargetResult, compute_worst_ms, evaluate_guard_cost
from bench.abort.speed_targets import evaluate_speed_targets
from bench.changepoint.reading import MAX_RATIO, compute_ratios
from scripts.pages.summary import Row, Status, choose_status, format_range

_ABORT_ANCHOR = "stopping-load-over-ssh-compared-with-other-tools"
_CHANGEPOINT_ANCHOR = "change-detection"

Document = Mapping[str, Any]


def list_abort_rows(document: Document) -> Iterator[Row]:
    results = [*evaluate_speed_targets(document), *evaluate_guard_cost(document)]
    for name, describe in (("cannot_fork", _describe_cannot_fork), ("two_frozen_hosts", _describe_frozen_hosts)):
        scenario = document["scenarios"].get(name, {})
        if "clients" in scenario:
            results.append(describe(scenario))
    if cost := document.get("cost"):
        results += _describe_client_costs(cost)

    for result in results:
        title, text, peer = result.label, result.format_comparison(), ""
        if result.question:
            title, text, peer = result.question, result.measured, result.baseline or "no result"
        yield Row(title, _ABORT_ANCHOR, text, result.goal, choose_status([result.met], result.goal), peer)


def _describe_cannot_fork(scenario: Document) -> TargetResult:
    times_ms, peers_by_result = [], {}
    for name, trials in scenario["clients"].items():
        time_ms = compute_worst_ms(trials, "emptied")
        if name in ARMED:
            times_ms.append(time_ms)
        else:
            peers_by_result.setdefault(_format_times([time_ms]), []).append(name)
    baseline = ". ".join(f"{' / '.join(names)}: {result}" for result, names in peers_by_result.items())
    question = "How fast does a run stop its load on hosts that cannot fork?"
    return TargetResult(question, "", _format_times(times_ms), None not in times_ms, baseline, question)


def _describe_frozen_hosts(scenario: Document) -> TargetResult:
    frozen_ms, healthy_ms = [], []
    for trials in scenario["clients"].values():
        frozen_ms.append(compute_worst_ms(trials["two_frozen"]))
        healthy_ms.append(compute_worst_ms(trials["all_well"]))
    label = f"Armed acknowledgement: 2 of {scenario['hosts']} hosts frozen"
    text = f"{_format_times(frozen_ms)} against {_format_times(healthy_ms)} with none frozen"
    return TargetResult(label, "", text, None not in frozen_ms)


def _describe_client_costs(cost: Document) -> Iterator[TargetResult]:
    for transport, entry in cost["all"].items():
        client = entry["client"]
        text = f"{client['pss_mib']:.0f} MiB"
        if client["answered"] < client["sent"]:
            text += f"; only {client['answered']} of {client['sent']} heartbeats were answered"
        yield TargetResult(f"Client's memory: {cost['hosts']} hosts, {transport}", "", text, None)


def _format_times(times_ms: Sequence[float | None]) -> str:
    return "failed" if None in times_ms else f"{format_range(times_ms, '.0f')} ms (p99)"


def list_changepoint_rows(document: Document) -> Iterator[Row]:
    cost = document["cost"]
    title = f"CPU to evaluate {cost['metrics']} metrics over {cost['runs']:,} runs"
    result = f"{cost['anew_s']:.1f} s"
    if otava := document["otava"]:
        result += f" against {otava['anew_s']:.1f} s with Otava"
    yield Row(title, _CHANGEPOINT_ANCHOR, result, "", Status.NO_TARGET)

    if reading := document.get("reading"):
        ratios = compute_ratios(reading)
        title = f"Cost of reading {reading['large']['runs']:,} kube-burner runs against {reading['small']['runs']}"
        status = choose_status([max(ratios) <= MAX_RATIO], f"{MAX_RATIO} times")
        yield Row(title, _CHANGEPOINT_ANCHOR, f"{max(ratios):.1f} times", f"{MAX_RATIO} times", status)
