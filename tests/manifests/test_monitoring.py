"""Alert rules and the dashboard query existing metrics, and alerts name a command to run."""

import json
import re
from typing import Any

import pytest
import yaml
from click.testing import CliRunner

from stressor.cli.manifests import manifests
from stressor.errors import ExitCode
from stressor.main import COMMANDS
from stressor.report.exposition import FIGURE, HELP, SIGNAL, load_unproven
from stressor.report.regions import MARK

_LABELS = {"cluster", "suite", "phase", "metric", "standing", "state", "stage", "verdict"}


def printed(*words: str) -> str:
    done = CliRunner().invoke(manifests, words)
    assert done.exit_code == 0, done.exception
    return done.stdout


def rules(*words: str) -> list[dict[str, Any]]:
    (group,) = yaml.safe_load(printed("alerts", *words))["groups"]
    found: list[dict[str, Any]] = group["rules"]
    return found


def board() -> dict[str, Any]:
    found: dict[str, Any] = json.loads(printed("dashboard"))
    return found


def queries() -> list[str]:
    panels = [target["expr"] for panel in board()["panels"] for target in panel["targets"]]
    variables = [one["query"] for one in board()["templating"]["list"] if one["type"] == "query"]
    return [*panels, *variables, *(rule["expr"] for rule in rules())]


def test_only_metrics_that_there_are_are_asked_for() -> None:
    words = {word for query in queries() for word in re.findall(r"stressor_\w+", query)}
    assert words - HELP.keys() == {FIGURE, SIGNAL}
    grouped = [name for query in queries() for name in re.findall(r"by \((.*?)\)", query)]
    assert {name for names in grouped for name in names.split(", ")} <= _LABELS


def test_each_alert_says_how_bad_it_is_and_what_to_type() -> None:
    for rule in rules():
        assert rule["labels"]["severity"] in ("critical", "warning")
        assert re.fullmatch(r"\d+[sm]", rule["for"])
        told = " ".join(rule["annotations"].values())
        typed = re.findall(r"`?stressor ([a-z]+)", told)
        assert typed, rule["alert"]
        assert set(typed) <= COMMANDS.keys()


def test_nights_may_be_further_apart() -> None:
    (weekly,) = [rule for rule in rules("--missing-after", "170") if "Missing" in rule["alert"]]
    assert weekly["expr"].endswith("> 170 * 3600")
    assert "[28d]" in weekly["expr"]


def test_a_dashboard_has_a_place_for_each_panel_and_a_value_for_each_variable() -> None:
    found = board()
    known = {one["name"] for one in found["templating"]["list"]}
    assert set(re.findall(r"\$\{?(\w+)", json.dumps(found["panels"]))) <= known
    taken = [
        (x, y)
        for panel in found["panels"]
        for x in range(panel["gridPos"]["x"], panel["gridPos"]["x"] + panel["gridPos"]["w"])
        for y in range(panel["gridPos"]["y"], panel["gridPos"]["y"] + panel["gridPos"]["h"])
    ]
    assert len(taken) == len(set(taken))
    assert max(x for x, _ in taken) == 23
    assert len({panel["id"] for panel in found["panels"]}) == len(found["panels"])


def field_defaults(title):
    (panel,) = [panel for panel in board()["panels"] if panel["title"] == title]
    return panel["fieldConfig"]["defaults"]


def color_of(defaults, value):
    """A value mapping wins; otherwise the highest threshold that the value reaches."""
    for mapping in defaults["mappings"]:
        if str(value) in mapping["options"]:
            return mapping["options"][str(value)]["color"]
    steps = defaults["thresholds"]["steps"]
    return [step["color"] for step in steps if step["value"] is None or step["value"] <= value][-1]


def test_only_exit_code_zero_is_green_and_unproven_load_is_red():
    defaults = field_defaults("Last exit code")
    assert set(defaults["mappings"][0]["options"]) == {str(code.value) for code in ExitCode}
    for code in range(256):
        assert (color_of(defaults, code) == "green") is (code == 0)
        assert (color_of(defaults, code) == "red") is load_unproven(code, is_open=True)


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
    defaults = field_defaults(title)
    assert {value: color_of(defaults, value) for value in colors} == colors


def test_dashboard_queries_the_annotations_that_nightly_writes():
    (query,) = board()["annotations"]["list"]
    assert query["enable"]
    assert (query["target"]["type"], query["target"]["tags"]) == ("tags", [MARK])
