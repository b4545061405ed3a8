"""Build Prometheus metric families for runs. No I/O.

An unknown value has no series, because alerts would treat a zero as real (I4). Only `stressor_run_info` has the run ID,
so the other series continue across runs.
"""

import math
from collections.abc import Iterable, Mapping

from prometheus_client.metrics_core import CounterMetricFamily, GaugeMetricFamily, Metric

from stressor.base.errors import ExitCode

MAX_LABEL_CHARS = 200
"""Host and phase names are far shorter."""
_PROVEN_DEAD_CODES = frozenset(ExitCode) - {
    ExitCode.INTERNAL,
    ExitCode.UNVERIFIED_HOSTS,
    ExitCode.NOT_PROVEN_DEAD,
    ExitCode.BUDGET,
}
"""Exit codes that imply that the load is proven dead."""
_UNIT_SUFFIXES = (
    ("_bytes_per_s", "_bytes_per_second", 1.0),
    ("_per_s", "_per_second", 1.0),
    ("_bps", "_bytes_per_second", 0.125),
    ("_s", "_seconds", 1.0),
    # Reserved for histograms.
    ("_count", "", 1.0),
)
"""Our suffix, the Prometheus base-unit suffix, and the conversion factor."""

HELP: Mapping[str, str] = frozendict(
    {
        "stressor_run_info": "ID and stressor version of the latest run.",
        "stressor_run_exit_code": "Exit code of stressor run, see `stressor docs cli`.",
        "stressor_run_verdict": "1 for the run's verdict, 0 for the others.",
        "stressor_run_start_timestamp_seconds": "Start time of the run.",
        "stressor_run_end_timestamp_seconds": "End time of the run.",
        "stressor_run_load_unproven": "1 if the run has ended and its load is not proven dead.",
        "stressor_run_figures": "Measurements by state: valid, void (invalid) or left_out (too many sources).",
        "stressor_assessment_verdict": "1 for the assessment's verdict, 0 for the others.",
        "stressor_requirement_status": "1 for the requirement's status in the assessment, 0 for the others.",
        "stressor_phase_verdict": "1 for the phase's verdict, 0 for the others.",
        "stressor_capacity_lower_bound": "1 if a capacity search found no limit, so that the cluster may carry more.",
        "stressor_regression": "1 for the metric's regression state, compared with earlier runs.",
        "stressor_run_running": "1 while the run is in progress, 0 if it has ended or its process is gone.",
        "stressor_run_deadline_timestamp_seconds": "Time by which all load of the run ends.",
        "stressor_run_last_record_timestamp_seconds": "Time of the run's last journal record.",
        "stressor_run_stage": "1 for the run's current stage.",
        "stressor_run_steps": "Planned steps by state: begun or waiting.",
        "stressor_run_warnings_total": "Number of warning gates that fired.",
        "stressor_phase_running": "1 for the phase that is under load, or was last.",
        "stressor_guard_armed": "1 if the host's guard is armed, 0 if it refused, tripped or was lost.",
        "stressor_probe_requests_total": "Requests of the latency probe by result: ok, failed, slow or unknown.",
        "stressor_probe_worst_miss_timestamp_seconds": "Start of the run's period with most failed or slow requests.",
        "stressor_probe_worst_miss_duration_seconds": "Length of the run's period with most failed or slow requests.",
        "stressor_phase_requests": "Judged requests under load by result: ok, failed, slow or unknown.",
        "stressor_soak_windows": "Five-minute windows by result: met, missed or unknown.",
        "stressor_unreadable_journals": "Number of damaged journals, whose runs are not exported.",
    }
)
"""Help for metrics with a fixed name. Textfiles that share a metric must use the same text."""
MEASUREMENT_PREFIX, SIGNAL_PREFIX = "stressor_figure_", "stressor_signal_"
_HELP_BY_PREFIX: Mapping[str, str] = frozendict(
    {
        MEASUREMENT_PREFIX: "Valid measurement of a phase, see `stressor docs results`.",
        SIGNAL_PREFIX: "Latest value of a signal, see `stressor docs signals`.",
    }
)


class MetricFamilies:
    """A `prometheus_client` collector that is filled series by series."""

    def __init__(self) -> None:
        self._families: dict[str, CounterMetricFamily | GaugeMetricFamily] = {}
        self._seen: set[tuple[str, ...]] = set()

    def add(self, name: str, value: float | None, /, **labels: str) -> None:
        """Add a series unless its value is unknown. Duplicates are dropped: Prometheus would reject the scrape."""
        if value is None or not math.isfinite(value):
            return
        keys = sorted(labels)
        values = [_sanitize_label(labels[key]) for key in keys]
        if (name, *values) in self._seen:
            return
        self._seen.add((name, *values))
        if name not in self._families:
            self._families[name] = _create_family(name, keys)
        self._families[name].add_metric(values, float(value))

    def add_state_set(self, name: str, current: str | None, states: Iterable[str], key: str, /, **labels: str) -> None:
        """Add a series per state under the label `key`: 1 for `current`, else 0. Adds nothing if it is None."""
        if current is not None:
            for state in states:
                self.add(name, state == current, **{key: state}, **labels)

    def collect(self) -> Iterable[Metric]:
        return self._families.values()


def to_prometheus_name(prefix: str, name: str) -> tuple[str, float]:
    """Return the Prometheus name of a measurement or signal, and the factor to base units."""
    sanitized = "".join(char if char.isascii() and char.isalnum() else "_" for char in name.lower())
    for suffix, base_suffix, factor in _UNIT_SUFFIXES:
        if sanitized.endswith(suffix):
            return f"{prefix}{sanitized.removesuffix(suffix)}{base_suffix}", factor
    return f"{prefix}{sanitized}", 1.0


def add_in_base_units(families: MetricFamilies, prefix: str, name: str, value: float | None, **labels: str) -> None:
    """Add the value of a measurement or signal."""
    metric, factor = to_prometheus_name(prefix, name)
    families.add(metric, None if value is None else value * factor, **labels)


def is_load_unproven(exit_code: int | None, is_open: bool | None) -> bool | None:
    """Return whether a finished run's load is not proven dead; None if unknown.

    `exit_code` is None if the run was killed. `is_open` is what the lifeline file says; None if it is unreadable or
    does not list the run.
    """
    if exit_code in _PROVEN_DEAD_CODES:
        return False
    return True if is_open is None and exit_code == ExitCode.NOT_PROVEN_DEAD else is_open


def add_run_info(
    families: MetricFamilies, run_labels: Mapping[str, str], run: str, version: str, started_unix_s: float | None
) -> None:
    """Add the series that every started run has."""
    families.add("stressor_run_info", 1, run=run, version=version, **run_labels)
    families.add("stressor_run_start_timestamp_seconds", started_unix_s, **run_labels)


def _create_family(name: str, labels: list[str]) -> CounterMetricFamily | GaugeMetricFamily:
    matches = (text for prefix, text in _HELP_BY_PREFIX.items() if name.startswith(prefix))
    help_text = next(matches, None) or HELP[name]
    if name.endswith("_total"):
        return CounterMetricFamily(name, help_text, labels=labels)
    return GaugeMetricFamily(name, help_text, labels=labels)


def _sanitize_label(value: str) -> str:
    """Replace lone surrogates, which JSON allows and which would break the exposition."""
    return value.encode("utf-8", "replace").decode("utf-8")[:MAX_LABEL_CHARS]
