"""Metrics for a Prometheus, from what is known of runs. Pure: text and HTTP are for the callers.

What is not known has no series: a zero would be a value, and alerts go by values (I4). No series
but `stressor_run_info` has the run's name: the others go on from run to run.
"""

import math
from collections.abc import Iterable, Mapping
from types import MappingProxyType

from prometheus_client.metrics_core import CounterMetricFamily, GaugeMetricFamily, Metric

from stressor.errors import ExitCode
from stressor.model import Verdict

LONGEST = 200
"""Letters of a label's value. The names of hosts and phases are far below it."""
_PROVEN = frozenset(ExitCode) - {
    ExitCode.INTERNAL,
    ExitCode.UNVERIFIED_HOSTS,
    ExitCode.NOT_PROVEN_DEAD,
    ExitCode.BUDGET,
}
"""With any other code nobody has said that the load is dead."""
_UNITS = (
    ("_bytes_per_s", "_bytes_per_second", 1.0),
    ("_per_s", "_per_second", 1.0),
    ("_bps", "_bytes_per_second", 0.125),
    ("_s", "_seconds", 1.0),
    # Reserved for histograms.
    ("_count", "", 1.0),
)
"""The end of a name here, in Prometheus' base units, and by what its values are multiplied."""

HELP: Mapping[str, str] = MappingProxyType(
    {
        "stressor_run_info": "The newest run: its name, and the version of stressor that ran it.",
        "stressor_run_exit_code": "What stressor run ended with, see docs/exit-codes.md.",
        "stressor_run_verdict": "1 for the verdict that the run has, 0 for the others.",
        "stressor_run_start_timestamp_seconds": "When the run began.",
        "stressor_run_end_timestamp_seconds": "When the run ended.",
        "stressor_run_load_unproven": "1: the run is over, and nobody has proven its load dead.",
        "stressor_run_figures": "Figures of the run: valid, void, or left_out as too many.",
        "stressor_phase_verdict": "1 for the verdict that the phase has, 0 for the others.",
        "stressor_regression": "1 for where a metric stands beside the nights before.",
        "stressor_run_running": "1: the run goes on. 0: it has ended, or its process is gone.",
        "stressor_run_deadline_timestamp_seconds": "When all load of the run has ended at worst.",
        "stressor_run_last_record_timestamp_seconds": "When the run last wrote to its journal.",
        "stressor_run_stage": "1 for the stage that the run is in.",
        "stressor_run_steps": "Steps of the plan: those that have begun, and those that have not.",
        "stressor_run_warnings_total": "Gates that fired and only warn.",
        "stressor_phase_running": "1 for the phase whose load is on, or was on last.",
        "stressor_guard_armed": "1: the host's guard is armed. 0: it refused, tripped or is lost.",
        "stressor_unreadable_journals": "Journals that are damaged: their runs are not shown.",
    }
)
"""Every metric with a name of its own. Two files with one metric need the same text."""
FIGURE, SIGNAL = "stressor_figure_", "stressor_signal_"
_HELP_BY_START: Mapping[str, str] = MappingProxyType(
    {
        FIGURE: "What a phase measured, where it counts, see docs/phases.",
        SIGNAL: "The newest value of a signal, see docs/signals.md.",
    }
)


class Families:
    """Metrics by name, as `prometheus_client` takes them from a collector."""

    def __init__(self) -> None:
        self._found: dict[str, CounterMetricFamily | GaugeMetricFamily] = {}
        self._seen: set[tuple[str, ...]] = set()

    def add(self, name: str, value: float | None, /, **labels: str) -> None:
        """One series; none for a value that is not known. Of two with the same labels the first
        one counts, as a page with both would be refused whole."""
        if value is None or not math.isfinite(value):
            return
        keys = sorted(labels)
        values = [_clean(labels[key]) for key in keys]
        if (name, *values) in self._seen:
            return
        self._seen.add((name, *values))
        if name not in self._found:
            self._found[name] = _family(name, keys)
        self._found[name].add_metric(values, float(value))

    def add_one_of(self, name: str, which: str | None, among: Iterable[str], key: str, /, **labels: str) -> None:
        """A series for each that it could be, told apart by the label `key`: 1 for the one that it
        is. None: nobody knows which."""
        if which is not None:
            for one in among:
                self.add(name, one == which, **{key: one}, **labels)

    def collect(self) -> Iterable[Metric]:
        """All of them."""
        return self._found.values()


def named(start: str, name: str) -> tuple[str, float]:
    """What a figure or signal is called there, and by what its values are multiplied."""
    plain = "".join(one if one.isascii() and one.isalnum() else "_" for one in name.lower())
    for end, told, factor in _UNITS:
        if plain.endswith(end):
            return f"{start}{plain.removesuffix(end)}{told}", factor
    return f"{start}{plain}", 1.0


def add_measured(families: Families, start: str, name: str, value: float | None, **labels: str) -> None:
    """The value of a figure or signal, in base units."""
    metric, factor = named(start, name)
    families.add(metric, None if value is None else value * factor, **labels)


def load_unproven(exit_code: int | None, is_open: bool | None) -> bool | None:
    """Whether nobody has proven the load dead of a run that is over; None: nobody knows.
    `exit_code` None: it was killed. `is_open`: whether the lifeline file says so; None: it does not
    know the run, or cannot be read."""
    if exit_code in _PROVEN:
        return False
    return True if is_open is None and exit_code == ExitCode.NOT_PROVEN_DEAD else is_open


def add_run(
    families: Families,
    where: Mapping[str, str],
    run: str,
    version: str,
    started_unix_s: float | None,
) -> None:
    """What is known of every run that has begun. `where`: its cluster and suite."""
    families.add("stressor_run_info", 1, run=run, version=version, **where)
    families.add("stressor_run_start_timestamp_seconds", started_unix_s, **where)


def add_verdict(families: Families, name: str, verdict: Verdict, labels: Mapping[str, str]) -> None:
    """UNKNOWN is a verdict, too."""
    families.add_one_of(name, verdict, Verdict, "verdict", **labels)


def _family(name: str, labels: list[str]) -> CounterMetricFamily | GaugeMetricFamily:
    its = (text for start, text in _HELP_BY_START.items() if name.startswith(start))
    about = next(its, None) or HELP[name]
    if name.endswith("_total"):
        return CounterMetricFamily(name, about, labels=labels)
    return GaugeMetricFamily(name, about, labels=labels)


def _clean(value: str) -> str:
    """Half of a UTF-16 pair, which JSON may hold, would end the page."""
    return value.encode("utf-8", "replace").decode("utf-8")[:LONGEST]
