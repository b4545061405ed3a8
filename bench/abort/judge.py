"""Evaluate the results against the targets. No I/O.

Trials are combined as the median of medians or the worst p99. An unmeasured target is neither met nor missed.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from statistics import median
from typing import Any

ARMED = ("stressor, armed, paramiko", "stressor, armed, OpenSSH")
FLOOR, ANSIBLE = "floor", "ansible command"
COLD_ABORT, PLAIN_SSH = "stressor abort, cold", "ssh"
COLD_SMALL_RATIO, COLD_LARGE_RATIO, VERIFIED_MS = 1.5, 1.1, 30_000.0
FASTER_THAN_COLD, FASTER_THAN_ANSIBLE = 20.0, 100.0
ACK_MS, EMPTY_MS, FIO_MS, FLOORS = 100.0, 250.0, 100.0, 3.0
SMALL, ANSIBLE_AT, LARGEST = 16, 64, 200
SPEED_TABLE_SIZES = (3, LARGEST)
"""At these sizes, the speed table compares the cold abort with plain ssh."""
CORE_SHARE, GUARD_CORE_SHARE, GUARD_MIB = 0.05, 0.01, 4.0
CLIENT_MIB = {"paramiko": 150.0, "openssh": 300.0}

Document = Mapping[str, Any]


@dataclass(frozen=True, slots=True)
class TargetResult:
    """A target, its measurement, and whether it was met.

    The benchmarks page merges the results of one `topic` and goal into the range of their `value`, followed by `unit`.
    """

    label: str
    goal: str
    measured: str
    met: bool | None
    topic: str = ""
    hosts: int | None = None
    value: float | None = None
    unit: str = ""


def list_clock_values(trials: Iterable[Document], name: str, value: str) -> tuple[float, ...]:
    """`value` (median_ms, p99_ms) of the clock `name` in each trial that has every host."""
    results = (trial.get(name) for trial in trials)
    return tuple(entry[value] for entry in results if entry and not entry["missing"] and entry[value] is not None)


def compute_typical_ms(trials: Iterable[Document], name: str = "acked") -> float | None:
    """The median of the trials' medians, ms."""
    values = list_clock_values(tuple(trials), name, "median_ms")
    return median(values) if values else None


def compute_worst_ms(trials: Iterable[Document], name: str = "acked") -> float | None:
    """Return the worst p99 in ms, or None if a trial lacks a host."""
    trials = tuple(trials)
    values = list_clock_values(trials, name, "p99_ms")
    return max(values) if values and len(values) == len(trials) else None


def find_best_cold_client(size: Document) -> tuple[str, float] | None:
    """The cold peer with the smallest typical time to the acknowledgement."""
    typical_ms = {
        name: compute_typical_ms(client["trials"])
        for name, client in size.items()
        if client["kind"] == "cold" and not name.startswith("stressor")
    }
    times = {name: value for name, value in typical_ms.items() if value is not None}
    return min(times.items(), key=lambda item: item[1]) if times else None


def evaluate_targets(document: Document) -> tuple[TargetResult, ...]:
    """Evaluate every target against the results."""
    sizes = {int(count): size for count, size in document["sizes"].items()}
    results = [result for count, size in sorted(sizes.items()) for result in _evaluate_cold_abort(count, size)]
    cold_trials = sizes.get(LARGEST, {}).get(COLD_ABORT, {}).get("trials", [])
    verified_ms = compute_worst_ms(cold_trials, "proven")
    verified = _check_below(f"{COLD_ABORT}, {LARGEST} hosts: verified", verified_ms, VERIFIED_MS)
    results.append(replace(verified, topic="Cold abort, verified", hosts=LARGEST))
    for name in ARMED:
        for count, size in sorted(sizes.items()):
            results += _evaluate_size(name, count, size)
        results.append(replace(_check_frozen_hosts(name, document), topic="Armed acknowledgement, 2 of 16 frozen"))
        results.append(replace(_check_throttled_fio(name, document), topic="Armed kill of throttled fio"))
    return (*results, *_check_costs(document.get("cost") or {}))


def _evaluate_cold_abort(count: int, size: Document) -> Iterable[TargetResult]:
    """Compare the time until the last host's load is gone, as the median of the trials."""
    if COLD_ABORT not in size or count in SPEED_TABLE_SIZES:
        return
    label, limit = f"{COLD_ABORT}, {count} hosts", COLD_SMALL_RATIO if count <= SMALL else COLD_LARGE_RATIO
    trials, ssh_trials = size[COLD_ABORT]["trials"], size.get(PLAIN_SSH, {}).get("trials", [])
    goal, topic = f"{limit:g} times plain ssh", "Cold abort"
    if None in (compute_worst_ms(trials, "emptied"), compute_worst_ms(ssh_trials, "emptied")):
        yield TargetResult(f"{label}: load gone", goal, "not measured", None, topic, count)
    else:
        abort_ms, ssh_ms = (median(list_clock_values(group, "emptied", "p99_ms")) for group in (trials, ssh_trials))
        ratio = abort_ms / ssh_ms
        summary = f"{ratio:.1f} times ({abort_ms:.0f} against {ssh_ms:.0f} ms)"
        is_met = abort_ms <= limit * ssh_ms
        yield TargetResult(f"{label}: load gone", goal, summary, is_met, topic, count, round(ratio, 1), " times")


def _evaluate_size(name: str, count: int, size: Document) -> list[TargetResult]:
    label, trials = f"{name}, {count} hosts", size.get(name, {}).get("trials", [])
    typical_ms = compute_typical_ms(trials)
    replies = [_check_speedup(label, typical_ms, find_best_cold_client(size), FASTER_THAN_COLD)]
    if count == ANSIBLE_AT:
        ansible = compute_typical_ms(size.get(ANSIBLE, {}).get("trials", []))
        peer = None if ansible is None else (ANSIBLE, ansible)
        replies.append(_check_speedup(label, typical_ms, peer, FASTER_THAN_ANSIBLE))
    if count <= LARGEST:
        replies.append(_check_below(f"{label}: acknowledged", compute_worst_ms(trials), ACK_MS))
    emptied = compute_worst_ms(trials, "emptied")
    if count <= SMALL:
        kill = _check_below(f"{label}: load gone", emptied, EMPTY_MS)
    else:
        floor = compute_worst_ms(size.get(FLOOR, {}).get("trials", []), "emptied")
        kill = _check_within_floor(f"{label}: load gone", emptied, floor)
    results = [replace(reply, topic="Armed acknowledgement", hosts=count) for reply in replies]
    return [*results, replace(kill, topic="Armed kill, p99", hosts=count)]


def _check_speedup(label: str, stressor_ms: float | None, peer: tuple[str, float] | None, times: float) -> TargetResult:
    """The peer has to connect and stressor does not, so its time only sets the limit. No speed-up is claimed."""
    goal = f"1/{times:.0f} of cold {peer[0] if peer else 'clients'}"
    if stressor_ms is None or peer is None:
        return TargetResult(label, goal, "not measured", None)
    limit_ms = peer[1] / times
    summary = f"{stressor_ms:.1f} ms (limit {limit_ms:.1f} ms)"
    return TargetResult(label, goal, summary, stressor_ms <= limit_ms, value=stressor_ms, unit=" ms")


def _check_below(label: str, value_ms: float | None, limit_ms: float) -> TargetResult:
    goal = f"p99 below {limit_ms:.0f} ms"
    if value_ms is None:
        return TargetResult(label, goal, "not measured", None)
    return TargetResult(label, goal, f"{value_ms:.1f} ms", value_ms < limit_ms, value=value_ms, unit=" ms")


def _check_within_floor(label: str, value_ms: float | None, floor_ms: float | None) -> TargetResult:
    goal = f"{FLOORS:.0f} times the floor"
    if value_ms is None or floor_ms is None:
        return TargetResult(label, goal, "not measured", None)
    ratio = value_ms / floor_ms
    summary = f"{ratio:.1f} times ({value_ms:.0f} against {floor_ms:.0f} ms)"
    return TargetResult(label, goal, summary, value_ms <= FLOORS * floor_ms, value=ratio, unit=" times")


def _check_frozen_hosts(name: str, document: Document) -> TargetResult:
    label = f"{name}: two frozen of 16"
    goal = "as with none frozen"
    results = document["scenarios"].get("two_frozen_hosts", {}).get("clients", {}).get(name)
    if results is None:
        return TargetResult(label, goal, "not measured", None)
    healthy_ms, frozen_ms = compute_worst_ms(results["all_well"]), compute_worst_ms(results["two_frozen"])
    if healthy_ms is None or frozen_ms is None:
        return TargetResult(label, goal, "a healthy host did not answer", False)
    # With only three trials, the median with frozen hosts must be within the range seen without.
    slowest_ms = max(list_clock_values(results["all_well"], "acked", "median_ms"))
    usual, frozen = compute_typical_ms(results["all_well"]) or 0.0, compute_typical_ms(results["two_frozen"]) or 0.0
    summary = f"{frozen:.1f} against {usual:.1f} ms"
    return TargetResult(label, goal, summary, frozen <= slowest_ms)


def _check_throttled_fio(name: str, document: Document) -> TargetResult:
    results = document["scenarios"].get("throttled_fio", {}).get("clients", {}).get(name, [])
    return _check_below(f"{name}: throttled fio gone", compute_worst_ms(results, "emptied"), FIO_MS)


def _check_costs(cost: Document) -> Iterable[TargetResult]:
    for transport, mib in CLIENT_MIB.items():
        entry = cost.get("all", {}).get(transport)
        hosts = cost.get("hosts", LARGEST)
        label = f"stressor, armed, {transport}, {hosts} hosts, one heartbeat per second"
        # The CPU cost counts only if every heartbeat was acknowledged.
        is_valid = entry and entry["client"]["answered"] >= entry["client"]["sent"]
        share = entry["client"]["core_share"] if is_valid else None
        cpu_result = _check_at_most(f"{label}: client CPU", share and 100 * share, 100 * CORE_SHARE, "% of a core")
        yield replace(cpu_result, topic="Client CPU", hosts=hosts)
        memory = entry and entry["client"]["pss_mib"]
        memory_result = _check_at_most(f"{label}: client memory", memory, mib, " MiB")
        yield replace(memory_result, topic=f"Client memory, {transport}", hosts=hosts)
    entry = cost.get("one_host")
    share, memory = entry and entry["guard_core_share"], entry and entry["guard_pss_mib"]
    cpu_result = _check_at_most("a guard's CPU", share and 100 * share, 100 * GUARD_CORE_SHARE, "% of a core")
    yield replace(cpu_result, topic="A guard's CPU")
    yield replace(_check_at_most("a guard's memory", memory, GUARD_MIB, " MiB"), topic="A guard's memory")


def _check_at_most(label: str, value: float | None, limit: float, unit: str) -> TargetResult:
    goal = f"{limit:g}{unit}"
    if value is None:
        return TargetResult(label, goal, "not measured", None)
    return TargetResult(label, goal, f"{value:.3g}{unit}", value <= limit, value=round(value, 1), unit=unit)
