"""Alert rules and the dashboard query existing metrics, and alerts name a command to run."""

import json
import re
from typing import Any

import pytest
import yaml
from click.testing import CliRunner

from stressor.base.errors import ExitCode
from stressor.main import COMMANDS
from stressor.measure.notify.annotations import ANNOTATION_TAG
from stressor.track.exporter.families import HELP, MEASUREMENT_PREFIX, SIGNAL_PREFIX, is_load_unproven
from stressor.track.manifests.cli import manifests

_LABELS = {"cluster", "suite", "phase", "metric", "standing", "state", "stage", "verdict", "server", "type"}


def render_manifest(*args: str) -> str:
    result = CliRunner().invoke(manifests, args)
    assert result.exit_code == 0, result.exception
    return result.stdout


def load_rules(*args: str) -> list[dict[str, Any]]:
    (group,) = yaml.safe_load(render_manifest("alerts", *args))["groups"]
    alert_rules: list[dict[str, Any]] = group["rules"]
    return alert_rules


def load_dashboard() -> dict[str, Any]:
    dashboard: dict[str, Any] = json.loads(render_manifest("dashboard"))
    return dashboard


def list_queries() -> list[str]:
    panels = [target["expr"] for panel in load_dashboard()["panels"] for target in panel["targets"]]
    variables = [item["query"] for item in load_dashboard()["templating"]["list"] if item["type"] == "query"]
    return [*panels, *variables, *(rule["expr"] for rule in load_rules())]


def test_queries_use_only_exported_metrics() -> None:
    metric_names = {metric for query in list_queries() for metric in re.findall(r"stressor_\w+", query)}
    assert metric_names - HELP.keys() == {MEASUREMENT_PREFIX, SIGNAL_PREFIX}
    grouped = [name for query in list_queries() for name in re.findall(r"by \((.*?)\)", query)]
    assert {name for names in grouped for name in names.split(", ")} <= _LABELS


def test_each_alert_has_a_severity_and_a_command() -> None:
    for rule in load_rules():
        assert rule["labels"]["severity"] in ("critical", "warning")
        assert re.fullmatch(r"\d+[sm]", rule["for"])
        text = " ".join(rule["annotations"].values())
        commands = re.findall(r"`?stressor ([a-z]+)", text)
        assert commands, rule["alert"]
        assert set(commands) <= COMMANDS.keys()


def test_missing_after_option_sets_alert_threshold() -> None:
    (weekly,) = [rule for rule in load_rules("--missing-after", "170") if "Missing" in rule["alert"]]
    assert weekly["expr"].endswith("> 170 * 3600")
    assert "[28d]" in weekly["expr"]


def test_panels_do_not_overlap_and_variables_are_defined() -> None:
    dashboard = load_dashboard()
    defined = {item["name"] for item in dashboard["templating"]["list"]}
    assert set(re.findall(r"\$\{?(\w+)", json.dumps(dashboard["panels"]))) <= defined
    cells = [
        (x, y)
        for panel in dashboard["panels"]
        for x in range(panel["gridPos"]["x"], panel["gridPos"]["x"] + panel["gridPos"]["w"])
        for y in range(panel["gridPos"]["y"], panel["gridPos"]["y"] + panel["gridPos"]["h"])
    ]
    assert len(cells) == len(set(cells))
    assert max(x for x, _ in cells) == 23
    assert len({panel["id"] for panel in dashboard["panels"]}) == len(dashboard["panels"])


def get_field_defaults(title):
    (panel,) = [panel for panel in load_dashboard()["panels"] if panel["title"] == title]
    return panel["fieldConfig"]["defaults"]


def get_color(defaults, value):
    """A value mapping wins; otherwise the highest threshold that the value reaches."""
    for mapping in defaults["mappings"]:
        if str(value) in mapping["options"]:
            return mapping["options"][str(value)]["color"]
    steps = defaults["thresholds"]["steps"]
    return [step["color"] for step in steps if step["value"] is None or step["value"] <= value][-1]


def test_only_exit_code_zero_is_green_and_unproven_load_is_red():
    defaults = get_field_defaults("Last exit code")
    assert set(defaults["mappings"][0]["options"]) == {str(code.value) for code in ExitCode}
    for code in range(256):
        assert (get_color(defaults, code) == "green") is (code == 0)
        assert (get_color(defaults, code) == "red") is is_load_unproven(code, is_open=True)


@pytest.mark.parametrize(
    ("title", "colors"),
    [
        ("Time since the last run", {81: "green", 24 * 3600: "green", 48 * 3600: "red"}),
        ("Time until the deadline", {600: "green", -1: "red"}),
        ("Guards armed", {0: "red", 3: "blue", 100: "blue"}),
        ("Warnings", {0: "green", 1: "yellow"}),
        ("Measurements of the last run", {0: "blue", 500: "blue"}),
        ("Metrics by regression status", {1: "blue", 500: "blue"}),
    ],
)
def test_stat_colors_follow_the_meaning_of_the_value(title, colors):
    defaults = get_field_defaults(title)
    assert {value: get_color(defaults, value) for value in colors} == colors


def test_dashboard_queries_the_annotations_that_nightly_writes():
    (query,) = load_dashboard()["annotations"]["list"]
    assert query["enable"]
    assert (query["target"]["type"], query["target"]["tags"]) == ("tags", [ANNOTATION_TAG])
