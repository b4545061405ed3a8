import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from stressor.errors import ExitCode
from stressor.manifests.alerts import MISSING_AFTER_H
from stressor.manifests.rbac import Manifest

UID = "stressor"
"""Fixed, so that an import replaces the old dashboard and links keep working."""
SCHEMA = 39
"""The schema of Grafana 10.4. Newer versions also read it."""
_COLUMNS = 24
_SOURCE = {"type": "prometheus", "uid": "${datasource}"}
_OF = 'cluster=~"$cluster", suite=~"$suite"'
_OF_PHASE = f'{_OF}, phase=~"$phase"'
_BY = "max by (cluster, suite)"
_WHO = "{{cluster}} {{suite}}"
_CODES: Mapping[int, tuple[str, str]] = {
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
_NEUTRAL = "blue"
_ANNOTATIONS = {
    "name": "stressor runs and phases",
    "datasource": {"type": "grafana", "uid": "-- Grafana --"},
    "enable": True,
    "iconColor": _NEUTRAL,
    "target": {"type": "tags", "tags": ["stressor"], "matchAny": False, "limit": 1000},
}
"""The query for the region annotations that `nightly --notify` writes."""


@dataclass(frozen=True, slots=True)
class Panel:
    """A dashboard panel. `kind` and `unit` are Grafana's identifiers.

    `legend` names a series of `query` and is empty for tables, whose labels are columns. `value_mappings` gives the
    text and colour for a value. Other values get `color`, or that of the highest threshold that they reach.
    """

    title: str
    kind: str
    query: str
    legend: str
    width: int
    height: int = 8
    unit: str = "none"
    meanings: Mapping[int, tuple[str, str]] = field(default_factory=dict)
    color: str = _NEUTRAL
    thresholds: Sequence[tuple[float, str]] = ()


def _measured(start: str, ends: str, labels: str) -> str:
    return f'{{__name__=~"stressor_{start}_.+_({ends})", {labels}}}'


def _other(start: str, ends: str, labels: str) -> str:
    name = f'__name__=~"stressor_{start}_.+", __name__!~".+_({ends})"'
    return f"{{{name}, {labels}}}"


_TIMES, _SIZES = "seconds", "bytes|bytes_per_second"
_FIGURE, _SIGNAL = "{{__name__}} {{phase}}: {{source}}", "{{__name__}} {{source}}"
_REGRESSION = f"max by (cluster, suite, metric, standing) (stressor_regression{{{_OF}}})"
PANELS: Sequence[Panel] = (
    Panel(
        "Last exit code",
        "stat",
        f"{_BY} (stressor_run_exit_code{{{_OF}}})",
        _WHO,
        width=6,
        height=5,
        meanings=_CODES,
        color="red",
    ),
    Panel(
        "Time since the last run",
        "stat",
        f"time() - {_BY} (stressor_run_end_timestamp_seconds{{{_OF}}})",
        _WHO,
        width=6,
        height=5,
        unit="s",
        color="green",
        thresholds=((MISSING_AFTER_H * 3600, "red"),),
    ),
    Panel(
        "Measurements of the last run",
        "stat",
        f"max by (cluster, suite, state) (stressor_run_figures{{{_OF}}})",
        f"{_WHO}: {{{{state}}}}",
        width=6,
        height=5,
    ),
    Panel(
        "Metrics by regression status",
        "stat",
        f"sum by (standing) ({_REGRESSION})",
        "{{standing}}",
        width=6,
        height=5,
    ),
    Panel("Regressions", "table", f"{_REGRESSION} == 1", "", width=12),
    Panel(
        "Phase verdicts",
        "table",
        f"stressor_phase_verdict{{{_OF_PHASE}}} == 1",
        "",
        width=12,
    ),
    Panel(
        "Measurements: durations",
        "timeseries",
        _measured("figure", _TIMES, _OF_PHASE),
        _FIGURE,
        width=8,
        unit="s",
    ),
    Panel(
        "Measurements: bytes",
        "timeseries",
        _measured("figure", _SIZES, _OF_PHASE),
        _FIGURE,
        width=8,
        unit="bytes",
    ),
    Panel(
        "Measurements: rates, ratios, counts",
        "timeseries",
        _other("figure", f"{_TIMES}|{_SIZES}", _OF_PHASE),
        _FIGURE,
        width=8,
    ),
    Panel(
        "Stage of the latest run",
        "stat",
        f"stressor_run_stage{{{_OF}}} == 1",
        f"{_WHO}: {{{{stage}}}}",
        width=6,
        height=5,
    ),
    Panel(
        "Time until the deadline",
        "stat",
        f"({_BY} (stressor_run_deadline_timestamp_seconds{{{_OF}}}) - time()) "
        f"and {_BY} (stressor_run_running{{{_OF}}}) == 1",
        _WHO,
        width=6,
        height=5,
        unit="s",
        color="red",
        thresholds=((0, "green"),),
    ),
    Panel(
        "Guards armed",
        "stat",
        f"sum by (cluster, suite) (stressor_guard_armed{{{_OF}}})",
        _WHO,
        width=6,
        height=5,
        color="red",
        thresholds=((1, _NEUTRAL),),
    ),
    Panel(
        "Warnings",
        "stat",
        f"{_BY} (stressor_run_warnings_total{{{_OF}}})",
        _WHO,
        width=6,
        height=5,
        color="green",
        thresholds=((1, "yellow"),),
    ),
    Panel(
        "Signals: durations",
        "timeseries",
        _measured("signal", _TIMES, _OF),
        _SIGNAL,
        width=12,
        unit="s",
    ),
    Panel(
        "Signals: ratios, counts",
        "timeseries",
        _other("signal", _TIMES, _OF),
        _SIGNAL,
        width=12,
    ),
)


def dashboard() -> str:
    """Render the dashboard JSON for import or provisioning, with a trailing newline."""
    variables = [
        {"name": "datasource", "label": "Prometheus", "type": "datasource", "query": "prometheus"},
        *(_variable(name, metric) for name, metric in _VARIABLES),
    ]
    document = {
        "uid": UID,
        "title": "stressor",
        "tags": ["stressor"],
        "schemaVersion": SCHEMA,
        "editable": True,
        "refresh": "30s",
        "time": {"from": "now-30d", "to": "now"},
        "annotations": {"list": [_ANNOTATIONS]},
        "templating": {"list": variables},
        "panels": list(_placed(PANELS)),
    }
    return json.dumps(document, indent=2) + "\n"


_VARIABLES = (
    ("cluster", "stressor_run_info"),
    ("suite", "stressor_run_info"),
    ("phase", "stressor_phase_verdict"),
)


def _variable(name: str, metric: str) -> Manifest:
    return {
        "name": name,
        "type": "query",
        "datasource": _SOURCE,
        "query": f"label_values({metric}, {name})",
        "refresh": 2,
        "multi": True,
        "includeAll": True,
        "allValue": ".*",
        "current": {"text": ["All"], "value": ["$__all"]},
    }


def _placed(panels: Sequence[Panel]) -> Iterator[Manifest]:
    """Place the panels in rows from left to right. A row is as high as its first panel."""
    x = y = height = 0
    for number, panel in enumerate(panels, 1):
        if x + panel.width > _COLUMNS:
            x, y = 0, y + height
        height = panel.height if x == 0 else height
        place = {"x": x, "y": y, "w": panel.width, "h": panel.height}
        yield _panel(number, panel, place)
        x += panel.width


def _panel(number: int, panel: Panel, place: Manifest) -> Manifest:
    target = {
        "refId": "A",
        "datasource": _SOURCE,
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
        "datasource": _SOURCE,
        "gridPos": place,
        "targets": [target],
        "fieldConfig": {"defaults": _defaults(panel), "overrides": []},
        "options": _options(panel),
    }


def _defaults(panel: Panel) -> Manifest:
    """Every panel sets its thresholds: Grafana's default is green, and red from 80 on."""
    options = {
        f"{value:d}": {"text": f"{value:d}: {text}", "color": color} for value, (text, color) in panel.meanings.items()
    }
    steps = [{"value": value, "color": color} for value, color in ((None, panel.color), *panel.thresholds)]
    return {
        "unit": panel.unit,
        "mappings": [{"type": "value", "options": options}] if options else [],
        "color": {"mode": "palette-classic" if panel.kind == "timeseries" else "thresholds"},
        "thresholds": {"mode": "absolute", "steps": steps},
    }


def _options(panel: Panel) -> Manifest:
    if panel.kind == "stat":
        reduced = {"calcs": ["lastNotNull"], "fields": "", "values": False}
        return {"reduceOptions": reduced, "textMode": "value_and_name", "colorMode": "value"}
    if panel.kind == "timeseries":
        legend = {"displayMode": "list", "placement": "bottom", "showLegend": True, "calcs": []}
        return {"legend": legend}
    return {}
