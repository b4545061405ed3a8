"""Prometheus alert rules and a Grafana dashboard for the exporter's metrics (docs/monitoring.md).

Alerts aggregate by cluster and suite, so a run that both a textfile and `stressor exporter serve` report fires one
alert.
"""

import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from stressor.base.errors import ExitCode
from stressor.base.model.plans import DEFAULT_OBJECTIVE
from stressor.track.manifests.rbac import Manifest

HOURS_PER_DAY = 24
MISSING_AFTER_H = 26
"""A nightly run counts as missing after a day and two hours, by default."""
LOOKBACK_DAYS = 7
"""How long the missing-run alert keeps firing after the textfile, or its host, is gone."""
_MAX_BY_SUITE = "max by (cluster, suite)"


def build_alert_rules(missing_after_hours: int) -> Manifest:
    """Build a file for `rule_files`. A nightly run is missing if none has ended for `missing_after_hours`."""
    rules = [*_generate_critical_alerts(), *_generate_warning_alerts(missing_after_hours)]
    return {"groups": [{"name": "stressor", "rules": rules}]}


def _generate_critical_alerts() -> Iterator[Manifest]:
    yield _build_alert(
        "StressorLoadNotProvenDead",
        f"{_MAX_BY_SUITE} (stressor_run_load_unproven) == 1",
        # A briefly stopped process looks like a killed one.
        "30s",
        "critical",
        "Load may be alive on {{ $labels.cluster }}: run `stressor abort --cluster {{ $labels.cluster }}` now",
        "A run of {{ $labels.suite }} exited with code 98 or was killed, and its load is not proven dead. "
        "Abort does not need the Kubernetes API. Repeat it until it exits with 0. "
        "Then rewrite the run's textfile, if it has one: stressor exporter textfile RUN --out FILE.prom",
    )
    yield _build_alert(
        "StressorRunOverdue",
        f"{_MAX_BY_SUITE} (stressor_run_deadline_timestamp_seconds) < time() "
        f"and {_MAX_BY_SUITE} (stressor_run_running) == 1",
        # A run that is stopped at its deadline has two minutes to verify the kill and clean up.
        "5m",
        "critical",
        "A run on {{ $labels.cluster }} is past its deadline: run `stressor abort --cluster {{ $labels.cluster }}`",
        "All load of {{ $labels.suite }} should have ended at {{ $value | humanizeTimestamp }}. "
        "`stressor status` shows its current stage.",
    )


def _generate_warning_alerts(missing_after_hours: int) -> Iterator[Manifest]:
    days = max(LOOKBACK_DAYS, 4 * missing_after_hours // HOURS_PER_DAY)
    ended = f"last_over_time(stressor_run_end_timestamp_seconds[{days}d])"
    yield _build_alert(
        "StressorNightMissing",
        f"time() - {_MAX_BY_SUITE} ({ended}) > {missing_after_hours} * 3600",
        "15m",
        "warning",
        "No run of {{ $labels.suite }} on {{ $labels.cluster }} has ended for "
        "{{ $value | humanizeDuration }}: check why none started",
        "Check the timer or CI job that starts it. `stressor preflight` shows whether a run would be refused now.",
    )
    yield _build_alert(
        "StressorNightNotPassed",
        f'{_MAX_BY_SUITE} (stressor_run_verdict{{verdict!="pass"}}) == 1',
        "1m",
        "warning",
        "The last run of {{ $labels.suite }} on {{ $labels.cluster }} did not pass: see `stressor report`",
        "It failed, was stopped, or produced no valid measurement.",
    )
    yield _build_alert(
        "StressorRegressionConfirmed",
        'max by (cluster, suite, metric) (stressor_regression{standing="confirmed"}) == 1',
        "1m",
        "warning",
        "{{ $labels.metric }} has regressed on {{ $labels.cluster }}: find the first bad run with "
        "`stressor changepoints --cluster {{ $labels.cluster }} --suite {{ $labels.suite }}`",
        "More than one nightly run shows the regression, and none has resolved it. "
        "Fix the reported change, or acknowledge it in the --ack file.",
    )
    by_server = "sum by (cluster, suite, server, type)"
    missed = f'{by_server} (rate(stressor_probe_requests_total{{result=~"failed|slow"}}[5m]))'
    sent = f'{by_server} (rate(stressor_probe_requests_total{{result!="unknown"}}[5m]))'
    yield _build_alert(
        "StressorRequestsFailing",
        f"{missed} / {sent} > {1 - DEFAULT_OBJECTIVE.share:g}",
        "1m",
        "warning",
        "{{ $value | humanizePercentage }} of {{ $labels.type }} to {{ $labels.server }} on {{ $labels.cluster }} "
        "failed or were slow in five minutes: see `stressor status`",
        "That is more than the default objective allows. Such requests do not stop the load; `stressor abort` does.",
    )
    yield _build_alert(
        "StressorRunNotShown",
        "max(stressor_unreadable_journals) > 0",
        "5m",
        "warning",
        "A run's journal is damaged, so its state is unknown: see `stressor status`",
        "No other alert covers that run. If load may be alive, run `stressor abort`, which needs no journal.",
    )


def _build_alert(name: str, query: str, pending_for: str, severity: str, summary: str, description: str) -> Manifest:
    return {
        "alert": name,
        "expr": query,
        "for": pending_for,
        "labels": {"severity": severity},
        "annotations": {"summary": summary, "description": description},
    }


DASHBOARD_UID = "stressor"
"""Fixed, so that an import replaces the old dashboard and links keep working."""
GRAFANA_SCHEMA_VERSION = 39
"""The schema of Grafana 10.4. Newer versions also read it."""
_GRID_COLUMNS = 24
_DATASOURCE = {"type": "prometheus", "uid": "${datasource}"}
_SUITE_MATCHERS = 'cluster=~"$cluster", suite=~"$suite"'
_PHASE_MATCHERS = f'{_SUITE_MATCHERS}, phase=~"$phase"'
_SUITE_LEGEND = "{{cluster}} {{suite}}"
_EXIT_CODE_MAPPINGS: Mapping[int, tuple[str, str]] = {
    ExitCode.PASS: ("pass", "green"),
    ExitCode.INTERNAL: ("internal error", "red"),
    ExitCode.USAGE: ("configuration error", "orange"),
    ExitCode.REFUSED: ("refused", "orange"),
    ExitCode.UNVERIFIED_HOSTS: ("hosts not verified", "red"),
    ExitCode.LOCK_HELD: ("lock held", "orange"),
    ExitCode.INCONCLUSIVE: ("inconclusive", "yellow"),
    ExitCode.FAILED: ("failed", "orange"),
    ExitCode.REGRESSION: ("regression", "orange"),
    ExitCode.NOT_PROVEN_DEAD: ("LOAD MAY BE ALIVE", "red"),
    ExitCode.BREACH: ("breach, stopped", "orange"),
    ExitCode.BUDGET: ("timed out", "red"),
    ExitCode.INTERRUPTED: ("interrupted", "yellow"),
    ExitCode.TERMINATED: ("terminated", "yellow"),
}
"""Red marks the exit codes after which the load is not proven dead."""
_NEUTRAL_COLOR = "blue"
_ANNOTATIONS = {
    "name": "stressor runs and phases",
    "datasource": {"type": "grafana", "uid": "-- Grafana --"},
    "enable": True,
    "iconColor": _NEUTRAL_COLOR,
    "target": {"type": "tags", "tags": ["stressor"], "matchAny": False, "limit": 1000},
}
"""The query for the region annotations that `--notify` writes."""


@dataclass(frozen=True, slots=True)
class GrafanaPanel:
    """A dashboard panel. `kind` and `unit` are Grafana's identifiers.

    `legend` names a series of `query` and is empty for tables, whose labels are columns. `value_mappings` gives the
    text and colour for a value. Other values get `color`, or that of the highest threshold that they reach.
    """

    title: str
    kind: str
    query: str
    legend: str = _SUITE_LEGEND
    width: int = 6
    unit: str = "none"
    value_mappings: Mapping[int, tuple[str, str]] = field(default_factory=dict)
    color: str = _NEUTRAL_COLOR
    thresholds: Sequence[tuple[float, str]] = ()

    @property
    def height(self) -> int:
        return 5 if self.kind == "stat" else 8


def _select_with_suffix(prefix: str, suffixes: str, labels: str) -> str:
    return f'{{__name__=~"stressor_{prefix}_.+_({suffixes})", {labels}}}'


def _select_without_suffix(prefix: str, suffixes: str, labels: str) -> str:
    name = f'__name__=~"stressor_{prefix}_.+", __name__!~".+_({suffixes})"'
    return f"{{{name}, {labels}}}"


_DURATION_SUFFIXES, _SIZE_SUFFIXES = "seconds", "bytes|bytes_per_second"
_MEASUREMENT_LEGEND, _SIGNAL_LEGEND = "{{__name__}} {{phase}}: {{source}}", "{{__name__}} {{source}}"
_REGRESSION_QUERY = f"max by (cluster, suite, metric, standing) (stressor_regression{{{_SUITE_MATCHERS}}})"
PANELS: Sequence[GrafanaPanel] = (
    GrafanaPanel(
        "Last exit code",
        "stat",
        f"{_MAX_BY_SUITE} (stressor_run_exit_code{{{_SUITE_MATCHERS}}})",
        value_mappings=_EXIT_CODE_MAPPINGS,
        color="red",
    ),
    GrafanaPanel(
        "Time since the last run",
        "stat",
        f"time() - {_MAX_BY_SUITE} (stressor_run_end_timestamp_seconds{{{_SUITE_MATCHERS}}})",
        unit="s",
        color="green",
        thresholds=((MISSING_AFTER_H * 3600, "red"),),
    ),
    GrafanaPanel(
        "Measurements of the last run",
        "stat",
        f"max by (cluster, suite, state) (stressor_run_figures{{{_SUITE_MATCHERS}}})",
        f"{_SUITE_LEGEND}: {{{{state}}}}",
    ),
    GrafanaPanel(
        "Metrics by regression status",
        "stat",
        f"sum by (standing) ({_REGRESSION_QUERY})",
        "{{standing}}",
    ),
    GrafanaPanel("Regressions", "table", f"{_REGRESSION_QUERY} == 1", "", width=12),
    GrafanaPanel("Phase verdicts", "table", f"stressor_phase_verdict{{{_PHASE_MATCHERS}}} == 1", "", width=12),
    GrafanaPanel(
        "Measurements: durations",
        "timeseries",
        _select_with_suffix("figure", _DURATION_SUFFIXES, _PHASE_MATCHERS),
        _MEASUREMENT_LEGEND,
        width=8,
        unit="s",
    ),
    GrafanaPanel(
        "Measurements: bytes",
        "timeseries",
        _select_with_suffix("figure", _SIZE_SUFFIXES, _PHASE_MATCHERS),
        _MEASUREMENT_LEGEND,
        width=8,
        unit="bytes",
    ),
    GrafanaPanel(
        "Measurements: rates, ratios, counts",
        "timeseries",
        _select_without_suffix("figure", f"{_DURATION_SUFFIXES}|{_SIZE_SUFFIXES}", _PHASE_MATCHERS),
        _MEASUREMENT_LEGEND,
        width=8,
    ),
    GrafanaPanel(
        "Stage of the latest run",
        "stat",
        f"stressor_run_stage{{{_SUITE_MATCHERS}}} == 1",
        f"{_SUITE_LEGEND}: {{{{stage}}}}",
    ),
    GrafanaPanel(
        "Time until the deadline",
        "stat",
        f"({_MAX_BY_SUITE} (stressor_run_deadline_timestamp_seconds{{{_SUITE_MATCHERS}}}) - time()) "
        f"and {_MAX_BY_SUITE} (stressor_run_running{{{_SUITE_MATCHERS}}}) == 1",
        unit="s",
        color="red",
        thresholds=((0, "green"),),
    ),
    GrafanaPanel(
        "Guards armed",
        "stat",
        f"sum by (cluster, suite) (stressor_guard_armed{{{_SUITE_MATCHERS}}})",
        color="red",
        thresholds=((1, _NEUTRAL_COLOR),),
    ),
    GrafanaPanel(
        "Warnings",
        "stat",
        f"{_MAX_BY_SUITE} (stressor_run_warnings_total{{{_SUITE_MATCHERS}}})",
        color="green",
        thresholds=((1, "yellow"),),
    ),
    GrafanaPanel(
        "Signals: durations",
        "timeseries",
        _select_with_suffix("signal", _DURATION_SUFFIXES, _SUITE_MATCHERS),
        _SIGNAL_LEGEND,
        width=12,
        unit="s",
    ),
    GrafanaPanel(
        "Signals: ratios, counts",
        "timeseries",
        _select_without_suffix("signal", _DURATION_SUFFIXES, _SUITE_MATCHERS),
        _SIGNAL_LEGEND,
        width=12,
    ),
    GrafanaPanel(
        "Failed, slow and unknown requests",
        "timeseries",
        f'rate(stressor_probe_requests_total{{{_SUITE_MATCHERS}, result!="ok"}}[5m])',
        "{{cluster}} {{server}} {{type}}: {{result}}",
        width=8,
        unit="reqps",
    ),
    GrafanaPanel("Requests of the last run", "table", f"stressor_phase_requests{{{_PHASE_MATCHERS}}} > 0", "", width=8),
    GrafanaPanel("Soak windows", "table", f"stressor_soak_windows{{{_PHASE_MATCHERS}}}", "", width=8),
)


def render_dashboard() -> str:
    """Render the dashboard JSON for import or provisioning, with a trailing newline."""
    variables = [
        {"name": "datasource", "label": "Prometheus", "type": "datasource", "query": "prometheus"},
        *(_build_variable(name, metric) for name, metric in _VARIABLES),
    ]
    document = {
        "uid": DASHBOARD_UID,
        "title": "stressor",
        "tags": ["stressor"],
        "schemaVersion": GRAFANA_SCHEMA_VERSION,
        "editable": True,
        "refresh": "30s",
        "time": {"from": "now-30d", "to": "now"},
        "annotations": {"list": [_ANNOTATIONS]},
        "templating": {"list": variables},
        "panels": list(_lay_out_panels(PANELS)),
    }
    return json.dumps(document, indent=2) + "\n"


_VARIABLES = (("cluster", "stressor_run_info"), ("suite", "stressor_run_info"), ("phase", "stressor_phase_verdict"))


def _build_variable(name: str, metric: str) -> Manifest:
    return {
        "name": name,
        "type": "query",
        "datasource": _DATASOURCE,
        "query": f"label_values({metric}, {name})",
        "refresh": 2,
        "multi": True,
        "includeAll": True,
        "allValue": ".*",
        "current": {"text": ["All"], "value": ["$__all"]},
    }


def _lay_out_panels(panels: Sequence[GrafanaPanel]) -> Iterator[Manifest]:
    """Place the panels in rows from left to right. A row is as high as its first panel."""
    x = y = height = 0
    for number, panel in enumerate(panels, 1):
        if x + panel.width > _GRID_COLUMNS:
            x, y = 0, y + height
        height = panel.height if x == 0 else height
        position = {"x": x, "y": y, "w": panel.width, "h": panel.height}
        yield _build_panel(number, panel, position)
        x += panel.width


def _build_panel(number: int, panel: GrafanaPanel, position: Manifest) -> Manifest:
    target = {
        "refId": "A",
        "datasource": _DATASOURCE,
        "expr": panel.query,
        "legendFormat": panel.legend,
        "instant": panel.kind != "timeseries",
        "range": panel.kind == "timeseries",
        "format": "table" if panel.kind == "table" else "time_series",
    }
    return {
        "id": number,
        "type": panel.kind,
        "title": panel.title,
        "datasource": _DATASOURCE,
        "gridPos": position,
        "targets": [target],
        "fieldConfig": {"defaults": _build_field_defaults(panel), "overrides": []},
        "options": _build_panel_options(panel),
    }


def _build_field_defaults(panel: GrafanaPanel) -> Manifest:
    """Every panel sets its thresholds: Grafana's default is green, and red from 80 on."""
    options = {
        f"{value:d}": {"text": f"{value:d}: {text}", "color": color}
        for value, (text, color) in panel.value_mappings.items()
    }
    steps = [{"value": value, "color": color} for value, color in ((None, panel.color), *panel.thresholds)]
    return {
        "unit": panel.unit,
        "mappings": [{"type": "value", "options": options}] if options else [],
        "color": {"mode": "palette-classic" if panel.kind == "timeseries" else "thresholds"},
        "thresholds": {"mode": "absolute", "steps": steps},
    }


def _build_panel_options(panel: GrafanaPanel) -> Manifest:
    if panel.kind == "stat":
        reduced = {"calcs": ["lastNotNull"], "fields": "", "values": False}
        return {"reduceOptions": reduced, "textMode": "value_and_name", "colorMode": "value"}
    if panel.kind == "timeseries":
        legend = {"displayMode": "list", "placement": "bottom", "showLegend": True, "calcs": []}
        return {"legend": legend}
    return {}
