"""The rows of `make bench-abort`, `make bench-changepoint` and `make bench-commands`."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from bench.abort.judge import ARMED, PLAIN_SSH, TargetResult, compute_worst_ms, evaluate_guard_cost
from bench.abort.speed_targets import TARGETS, SpeedRow, evaluate_speed_row
from bench.changepoint.reading import MAX_RATIO, compute_ratios
from bench.commands.results import list_misses
from scripts.pages.summary import Job, Row, choose_status, format_range

_PEERS = ("asyncssh", "parallel-ssh", "clush", "pdsh", "ansible raw")
_SPEED_DETAILS = (SpeedRow.CROWDED_COLD, SpeedRow.CROWDED_ARMED, SpeedRow.SCAN)

Document = Mapping[str, Any]


def _build_row(command: str, job: Job, result: TargetResult, cpu: str, is_detail: bool = False) -> Row:
    status = choose_status(result.met, result.goal)
    return Row(command, result.label, job, result.format_comparison(), result.goal, status, cpu, is_detail)


def list_abort_rows(document: Document) -> Iterator[Row]:
    def build_row(job: Job, result: TargetResult, part: Document, is_detail: bool = False) -> Row:
        # A part without its own CPU is from the machine that began the file.
        cpu = part.get("made", {}).get("cpu") or document.get("machine", {}).get("cpu", "")
        return _build_row("bench-abort", job, result, cpu, is_detail)

    for row in TARGETS:
        job = Job.COSTS if row is SpeedRow.STEADY else Job.STOP
        for result in evaluate_speed_row(document, row):
            yield build_row(job, result, document.get("speed", {}).get(row, {}), row in _SPEED_DETAILS)
    if clients := document["sizes"].get("200"):
        yield build_row(Job.STOP, _describe_peers(clients), clients[PLAIN_SSH])
    for name, describe, is_detail in (
        ("cannot_fork", _describe_cannot_fork, False),
        ("throttled_fio", _describe_throttled_load, False),
        ("two_frozen_hosts", _describe_frozen_hosts, True),
    ):
        scenario = document["scenarios"].get(name, {})
        if "clients" in scenario:
            yield build_row(Job.STOP, describe(scenario), scenario, is_detail)
    cost = document.get("cost", {})
    for result in evaluate_guard_cost(document):
        yield build_row(Job.COSTS, result, cost)
    for result in _describe_client_costs(cost):
        yield build_row(Job.COSTS, result, cost, is_detail=True)


def _describe_peers(clients: Document) -> TargetResult:
    trials_by_peer = {name: clients[name]["trials"] for name in _PEERS if name in clients}
    return TargetResult("Other tools: 200 hosts", "", _format_peers(trials_by_peer), None)


def _describe_cannot_fork(scenario: Document) -> TargetResult:
    peers = {name: trials for name, trials in scenario["clients"].items() if name not in ARMED}
    return _compare_armed_kill("Armed kill: hosts that cannot fork", scenario, peers)


def _describe_throttled_load(scenario: Document) -> TargetResult:
    return _compare_armed_kill("Armed kill: throttled fio", scenario, {PLAIN_SSH: scenario["clients"][PLAIN_SSH]})


def _compare_armed_kill(label: str, scenario: Document, trials_by_peer: Document) -> TargetResult:
    times_ms = [compute_worst_ms(scenario["clients"][name], "emptied") for name in ARMED]
    return TargetResult(label, "", f"{_format_times(times_ms)}; {_format_peers(trials_by_peer)}", None not in times_ms)


def _format_peers(trials_by_peer: Document) -> str:
    names_by_result: dict[str, list[str]] = {}
    for name, trials in trials_by_peer.items():
        result = _format_times([compute_worst_ms(trials, "emptied")])
        names_by_result.setdefault(result, []).append(name.replace(", ", " with "))
    return "; ".join(f"{', '.join(names)}: {result}" for result, names in names_by_result.items())


def _describe_frozen_hosts(scenario: Document) -> TargetResult:
    frozen_ms, healthy_ms = [], []
    for trials in scenario["clients"].values():
        frozen_ms.append(compute_worst_ms(trials["two_frozen"]))
        healthy_ms.append(compute_worst_ms(trials["all_well"]))
    label = f"Armed acknowledgement: 2 of {scenario['hosts']} hosts frozen"
    text = f"{_format_times(frozen_ms)} against {_format_times(healthy_ms)} with none frozen"
    return TargetResult(label, "", text, None not in frozen_ms)


def _describe_client_costs(cost: Document) -> Iterator[TargetResult]:
    for transport, entry in cost.get("all", {}).items():
        client = entry["client"]
        text = f"{client['pss_mib']:.0f} MiB"
        if client["answered"] < client["sent"]:
            text += f"; only {client['answered']} of {client['sent']} heartbeats were answered"
        yield TargetResult(f"Client's memory: {cost['hosts']} hosts, {transport}", "", text, None)


def _format_times(times_ms: Sequence[float | None]) -> str:
    return "failed" if None in times_ms else f"{format_range(times_ms, ',.0f')} ms"


def list_changepoint_rows(document: Document) -> Iterator[Row]:
    def build_row(result: TargetResult, is_detail: bool = False) -> Row:
        return _build_row("bench-changepoint", Job.REGRESSION, result, document["machine"]["cpu"], is_detail)

    cost, otava_alarms, otava_cost = document["cost"], "", ""
    if otava := document["otava"]:
        otava_alarms = f"{format_range(otava['false_alarms'].values(), '.2f')} with Otava"
        otava_cost = f"{otava['anew_s']:.1f} s with Otava"
    rates = [results["default"]["confirmed"] for results in document["false_alarms"].values()]
    yield build_row(TargetResult("False alarms in 100 nights", "", format_range(rates, ".2f"), None, otava_alarms))
    yield build_row(_describe_detection(document["power"]))
    title = f"CPU time for {cost['metrics']} metrics of {cost['runs']:,} runs"
    yield build_row(TargetResult(title, "", f"{cost['anew_s']:.1f} s", None, otava_cost))

    if reading := document.get("reading"):
        ratio = max(compute_ratios(reading))
        title = f"Cost of reading {reading['large']['runs']:,} kube-burner runs against {reading['small']['runs']}"
        result = TargetResult(title, f"{MAX_RATIO} times", f"{ratio:.1f} times", ratio <= MAX_RATIO)
        yield build_row(result, is_detail=True)


def _describe_detection(cases: Sequence[Document]) -> TargetResult:
    texts = []
    for case in cases:
        if case["scatter"] == 0.05:
            found_count = sum(night is not None and night <= 4 for night in case["confirmed"])
            texts.append(f"{found_count / case['series']:.0%} of {case['step']:.0%} steps")
    return TargetResult("Confirmed within four nights, at 5% noise", "", ", ".join(texts), None)


def list_command_rows(document: Document) -> Iterator[Row]:
    times_s = [row["costs"][0]["cpu_s"] for row in document["commands"]]
    sizes_mib = [row["costs"][0]["memory_mib"] for row in document["commands"]]
    misses = list(list_misses(document))
    text = "; ".join((f"up to {max(times_s):.1f} s of CPU time and {max(sizes_mib)} MiB for a usual input", *misses))
    goal = "at most linear growth"
    result = TargetResult(f"{len(times_s)} commands without a cluster", goal, text, not misses)
    yield _build_row("bench-commands", Job.COSTS, result, document["made"]["cpu"])
