"""The closing table of docs/benchmarks.md: on which machine, and at which commit, each result was measured."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any, NamedTuple

from stressor.base.common.markup import render_markdown_table

Document = Mapping[str, Any]


class Origin(NamedTuple):
    machine: str
    experiment: str
    commit: str


def list_experiment_origins(result: Document, commits: Iterable[str]) -> Iterator[Origin]:
    # The rest of the description is the memory and the operating system, which the evidence file keeps.
    machine = result["machine"].partition(", ")[0]
    return (Origin(machine, result["evidence"], commit) for commit in commits)


def list_benchmark_origins(abort: Document, changepoint: Document) -> Iterator[Origin]:
    measurements = [*abort.get("speed", {}).values(), *abort["scenarios"].values()]
    for clients in abort["sizes"].values():
        measurements.extend(clients.values())
    for measurement in measurements:
        stamp = measurement["made"]
        cpu = stamp.get("cpu", abort["machine"]["cpu"])
        yield Origin(f"{abort['machine']['cores']} cores ({cpu})", "bench-abort", stamp["revision"])
    for part in (changepoint, *changepoint.values()):
        if isinstance(part, Mapping) and "made" in part:
            yield Origin(changepoint["machine"]["cpu"], "bench-changepoint", part["made"]["revision"])


def render_origins(origins: Iterable[Origin]) -> Iterator[str]:
    commits: dict[str, dict[str, list[str]]] = {}
    for origin in sorted(set(origins)):
        commits.setdefault(origin.machine, {}).setdefault(origin.experiment, []).append(origin.commit)
    rows = []
    for machine, by_experiment in commits.items():
        entries = [f"`{experiment}` {', '.join(revisions)}" for experiment, revisions in by_experiment.items()]
        rows.append((machine, "; ".join(entries)))
    yield from render_markdown_table(("Machine", "Results and their commits"), rows, format_cell=str)
