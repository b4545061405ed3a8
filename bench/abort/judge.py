"""Evaluate the results against the targets. No I/O.

Trials are combined as the median of medians or the worst p99. An unmeasured target is neither met nor missed.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from statistics import median
from typing import Any

ARMED = ("stressor, armed, paramiko", "stressor, armed, OpenSSH")
FLOOR, ANSIBLE = "floor", "ansible command"
FASTER_THAN_COLD, FASTER_THAN_ANSIBLE = 20.0, 100.0
ACK_MS, EMPTY_MS, FIO_MS, FLOORS = 100.0, 250.0, 100.0, 2.0
SMALL, ANSIBLE_AT, LARGEST = 16, 64, 200
CORE_SHARE, GUARD_CORE_SHARE, GUARD_MIB = 0.05, 0.01, 4.0
CLIENT_MIB = {"paramiko": 150.0, "openssh": 300.0}

Document = Mapping[str, Any]


@dataclass(frozen=True, slots=True)
class Target:
    """A target, its measurement, and whether it was met."""

    what: str
    wanted: str
    measured: str
    met: bool | None


def clock(trials: Iterable[Document], name: str, value: str) -> tuple[float, ...]:
    """`value` (median_ms, p99_ms) of the clock `name` in each trial that has every host."""
    found = (trial.get(name) for trial in trials)
    return tuple(one[value] for one in found if one and not one["missing"] and one[value] is not None)


def typical(trials: Iterable[Document], name: str = "acked") -> float | None:
    """The median of the trials' medians, ms."""
    values = clock(tuple(trials), name, "median_ms")
    return median(values) if values else None


def worst(trials: Iterable[Document], name: str = "acked") -> float | None:
    """Return the worst p99 in ms, or None if a trial lacks a host."""
    trials = tuple(trials)
    values = clock(trials, name, "p99_ms")
    return max(values) if values and len(values) == len(trials) else None


def best_cold(size: Document) -> tuple[str, float] | None:
    """The cold peer with the smallest typical time to the acknowledgement."""
    known = {
        name: typical(client["trials"])
        for name, client in size.items()
        if client["kind"] == "cold" and not name.startswith("stressor")
    }
    times = {name: value for name, value in known.items() if value is not None}
    return min(times.items(), key=lambda item: item[1]) if times else None


def targets(document: Document) -> tuple[Target, ...]:
    """Evaluate every target against the results."""
    sizes = {int(count): size for count, size in document["sizes"].items()}
    found: list[Target] = []
    for name in ARMED:
        for count, size in sorted(sizes.items()):
            found += _of_size(name, count, size)
        found.append(_frozen(name, document))
        found.append(_fio(name, document))
    return (*found, *_costs(document.get("cost") or {}))


def _of_size(name: str, count: int, size: Document) -> list[Target]:
    trials = size.get(name, {}).get("trials", [])
    found = [_against(f"{name}, {count} hosts", typical(trials), best_cold(size), FASTER_THAN_COLD)]
    if count == ANSIBLE_AT:
        ansible = typical(size.get(ANSIBLE, {}).get("trials", []))
        peer = None if ansible is None else (ANSIBLE, ansible)
        found.append(_against(f"{name}, {count} hosts", typical(trials), peer, FASTER_THAN_ANSIBLE))
    if count <= LARGEST:
        found.append(_below(f"{name}, {count} hosts: acknowledged", worst(trials), ACK_MS))
    emptied = worst(trials, "emptied")
    if count <= SMALL:
        found.append(_below(f"{name}, {count} hosts: load gone", emptied, EMPTY_MS))
    else:
        floor = worst(size.get(FLOOR, {}).get("trials", []), "emptied")
        found.append(_within_floor(f"{name}, {count} hosts: load gone", emptied, floor))
    return found


def _against(what: str, own_ms: float | None, peer: tuple[str, float] | None, times: float) -> Target:
    wanted = f"at least {times:.0f} times faster than {peer[0] if peer else 'the best cold client'}"
    if own_ms is None or peer is None:
        return Target(what, wanted, "not measured", None)
    ratio = peer[1] / own_ms
    said = f"{ratio:.0f} times ({own_ms:.1f} ms against {peer[1]:.0f} ms)"
    return Target(what, wanted, said, ratio >= times)


def _below(what: str, value_ms: float | None, limit_ms: float) -> Target:
    wanted = f"99th percentile below {limit_ms:.0f} ms"
    if value_ms is None:
        return Target(what, wanted, "not measured", None)
    return Target(what, wanted, f"{value_ms:.1f} ms", value_ms < limit_ms)


def _within_floor(what: str, value_ms: float | None, floor_ms: float | None) -> Target:
    wanted = f"within {FLOORS:.0f} times the floor"
    if value_ms is None or floor_ms is None:
        return Target(what, wanted, "not measured", None)
    said = f"{value_ms / floor_ms:.1f} times ({value_ms:.0f} ms against {floor_ms:.0f} ms)"
    return Target(what, wanted, said, value_ms <= FLOORS * floor_ms)


def _frozen(name: str, document: Document) -> Target:
    what = f"{name}: two frozen of 16"
    wanted = "median no higher than in the slowest trial with no frozen host"
    found = document["scenarios"].get("two_frozen_hosts", {}).get("clients", {}).get(name)
    if found is None:
        return Target(what, wanted, "not measured", None)
    well, bad = worst(found["all_well"]), worst(found["two_frozen"])
    if well is None or bad is None:
        return Target(what, wanted, "a healthy host did not answer", False)
    # With only three trials, the median with frozen hosts must be within the range seen without.
    slowest_ms = max(clock(found["all_well"], "acked", "median_ms"))
    usual, frozen = typical(found["all_well"]) or 0.0, typical(found["two_frozen"]) or 0.0
    said = f"median {frozen:.1f} ms against {usual:.1f} ms, worst {bad:.1f} against {well:.1f}"
    return Target(what, wanted, said, frozen <= slowest_ms)


def _fio(name: str, document: Document) -> Target:
    found = document["scenarios"].get("throttled_fio", {}).get("clients", {}).get(name, [])
    return _below(f"{name}: throttled fio gone", worst(found, "emptied"), FIO_MS)


def _costs(cost: Document) -> Iterable[Target]:
    for transport, mib in CLIENT_MIB.items():
        one = cost.get("all", {}).get(transport)
        hosts = cost.get("hosts", LARGEST)
        what = f"stressor, armed, {transport}, {hosts} hosts, one heartbeat per second"
        # The CPU cost counts only if every heartbeat was acknowledged.
        counts = one and one["client"]["answered"] >= one["client"]["sent"]
        share = one["client"]["core_share"] if counts else None
        yield _at_most(f"{what}: client CPU", share, CORE_SHARE, "{:.1%} of a core")
        memory = one and one["client"]["pss_mib"]
        yield _at_most(f"{what}: client memory", memory, mib, "{:.0f} MiB")
    one = cost.get("one_host")
    share, memory = one and one["guard_core_share"], one and one["guard_pss_mib"]
    yield _at_most("a guard's CPU", share, GUARD_CORE_SHARE, "{:.1%} of a core")
    yield _at_most("a guard's memory", memory, GUARD_MIB, "{:.1f} MiB")


def _at_most(what: str, value: float | None, limit: float, form: str) -> Target:
    wanted = "at most " + form.format(limit)
    if value is None:
        return Target(what, wanted, "not measured", None)
    return Target(what, wanted, form.format(value), value <= limit)
