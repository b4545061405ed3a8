"""Build Prometheus metric families for runs. No I/O.

An unknown value has no series, because alerts would treat a zero as real (I4). Only `stressor_run_info` has the run ID,
so the other series continue across runs.
"""

import math
from collections.abc import Iterable, Mapping
from types import MappingProxyType

from prometheus_client.metrics_core import CounterMetricFamily, GaugeMetricFamily, Metric

from stressor.errors import ExitCode
from stressor.model import Verdict

LONGEST = 200
"""Host and phase names are far shorter."""
_PROVEN = frozenset(ExitCode) - {
    ExitCode.INTERNAL,
    ExitCode.UNVERIFIED_HOSTS,
    ExitCode.NOT_PROVEN_DEAD,
    ExitCode.BUDGET,
}
"""Exit codes that imply that the load is proven dead."""
_UNITS = (
    ("_bytes_per_s", "_bytes_per_second", 1.0),
    ("_per_s", "_per_second", 1.0),
    ("_bps", "_bytes_per_second", 0.125),
    ("_s", "_seconds", 1.0),
    # Reserved for histograms.
    ("_count", "", 1.0),
)
"""Our suffix, the Prometheus base-unit suffix, and the conversion factor."""

HELP: Mapping[str, str] = MappingProxyType(
    {
        "stressor_run_info": "ID and stressor version of the latest run.",
        "stressor_run_exit_code": "Exit code of stressor run, see docs/exit-codes.md.",
        "stressor_run_verdict": "1 for the run's verdict, 0 for the others.",
        "stressor_run_start_timestamp_seconds": "Start time of the run.",
        "stressor_run_end_timestamp_seconds": "End time of the run.",
        "stressor_run_load_unproven": "1 if the run has ended and its load is not proven dead.",
        "stressor_run_figures": "Measurements by state: valid, void (invalid) or left_out (too many sources).",
        "stressor_phase_verdict": "1 for the phase's verdict, 0 for the others.",
        "stressor_regression": "1 for the metric's regression state, compared with earlier runs.",
        "stressor_run_running": "1 while the run is in progress, 0 if it has ended or its process is gone.",
        "stressor_run_deadline_timestamp_seconds": "Time by which all load of the run ends.",
        "stressor_run_last_record_timestamp_seconds": "Time of the run's last journal record.",
        "stressor_run_stage": "1 for the run's current stage.",
        "stressor_run_steps": "Planned steps by state: begun or waiting.",
        "stressor_run_warnings_total": "Number of warning gates that fired.",
        "stressor_phase_running": "1 for the phase that is under load, or was last.",
        "stressor_guard_armed": "1 if the host's guard is armed, 0 if it refused, tripped or was lost.",
        "stressor_unreadable_journals": "Number of damaged journals, whose runs are not exported.",
    }
)
"""Help for metrics with a fixed name. Textfiles that share a metric must use the same text."""
FIGURE, SIGNAL = "stressor_figure_", "stressor_signal_"
_HELP_BY_START: Mapping[str, str] = MappingProxyType(
    {
        FIGURE: "Valid measurement of a phase, see docs/phases.",
        SIGNAL: "Latest value of a signal, see docs/signals.md.",
    }
)


class Families:
    """A `prometheus_client` collector that is filled series by series."""

    def __init__(self) -> None:
        self._found: dict[str, CounterMetricFamily | GaugeMetricFamily] = {}
        self._seen: set[tuple[str, ...]] = set()

    def add(self, name: str, value: float | None, /, **labels: str) -> None:
        """Add a series unless its value is unknown. Duplicates are dropped: Prometheus would reject the scrape."""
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
        """Add a series per state under the label `key`: 1 for `current`, else 0. Adds nothing if it is None."""
        if which is not None:
            for one in among:
                self.add(name, one == which, **{key: one}, **labels)

    def collect(self) -> Iterable[Metric]:
        return self._found.values()


def named(start: str, name: str) -> tuple[str, float]:
    """Return the Prometheus name of a measurement or signal, and the factor to base units."""
    plain = "".join(one if one.isascii() and one.isalnum() else "_" for one in name.lower())
    for end, told, factor in _UNITS:
        if plain.endswith(end):
            return f"{start}{plain.removesuffix(end)}{told}", factor
    return f"{start}{plain}", 1.0


def add_measured(families: Families, start: str, name: str, value: float | None, **labels: str) -> None:
    """Add the value of a measurement or signal."""
    metric, factor = named(start, name)
    families.add(metric, None if value is None else value * factor, **labels)


def load_unproven(exit_code: int | None, is_open: bool | None) -> bool | None:
    """Return whether a finished run's load is not proven dead; None if unknown.

    `exit_code` is None if the run was killed. `is_open` is what the lifeline file says; None if it is unreadable or
    does not list the run.
    """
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
    """Add the series that every started run has."""
    families.add("stressor_run_info", 1, run=run, version=version, **where)
    families.add("stressor_run_start_timestamp_seconds", started_unix_s, **where)


def add_verdict(families: Families, name: str, verdict: Verdict, labels: Mapping[str, str]) -> None:
    families.add_one_of(name, verdict, Verdict, "verdict", **labels)


def _family(name: str, labels: list[str]) -> CounterMetricFamily | GaugeMetricFamily:
    its = (text for start, text in _HELP_BY_START.items() if name.startswith(start))
    about = next(its, None) or HELP[name]
    if name.endswith("_total"):
        return CounterMetricFamily(name, about, labels=labels)
    return GaugeMetricFamily(name, about, labels=labels)


def _clean(value: str) -> str:
    """Replace lone surrogates, which JSON allows and which would break the exposition."""
    return value.encode("utf-8", "replace").decode("utf-8")[:LONGEST]
