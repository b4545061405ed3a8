"""Released commands, options, variables, metric names and entry points. They may only grow."""

import json
import re
from dataclasses import replace

import pytest

from tests.compat.cases import collect_series
from tests.compat.compare import assert_compatible
from tests.compat.workspace import RELEASE, RELEASES

pytestmark = pytest.mark.slow
COMMANDS = json.loads((RELEASE / "commands.json").read_text())
"""By command and option: the number of values that the option takes, or its choices."""
UNKNOWN_OPTION = "--no-such-option"


def build_option_args(option, values):
    count = 1 if isinstance(values, list) else values
    if count == 1 and option.startswith("--"):
        return [f"{option}=1"]  # Unlike two words, this is an error for a flag.
    return [option, *["1"] * count]


@pytest.mark.parametrize("release", RELEASES, ids=lambda path: path.name)
def test_commands_and_options_are_still_accepted(workspace, release):
    """The whole line is parsed before --help is acted on, so a removed name is an error, a hidden
    one is not, and no command runs."""
    commands = json.loads((release / "commands.json").read_text())
    lines = [[*command.split(), "--help"] for command in commands] + [
        [*command.split(), "--help", *build_option_args(option, values)]
        for command, options in commands.items()
        for option, values in options.items()
    ]
    results = workspace.run_batch(lines)
    rejected = [" ".join(line) for line, (code, _, _) in zip(lines, results, strict=True) if code]
    assert rejected == []


def test_help_lists_choices_and_options_that_parsing_cannot_check(workspace):
    """--help skips the validation of choices, and `nightly` passes unknown options on to `run`."""
    helps = workspace.run_batch([[*command.split(), "--help"] for command in COMMANDS])
    probes = workspace.run_batch([[*name.split(), "--help", UNKNOWN_OPTION] for name in COMMANDS])
    missing = []
    for (command, options), (_, text, _), (code, _, _) in zip(COMMANDS.items(), helps, probes, strict=True):
        words = set(re.findall(r"[\w.-]+", text))
        choices = {value for values in options.values() if isinstance(values, list) for value in values}
        expected = choices | (set(options) if code == 0 else set())
        missing += [f"{command}: {word}" for word in sorted(expected - words)]
    assert missing == []
    assert [name for name, (code, _, _) in zip(COMMANDS, probes, strict=True) if not code] == ["nightly"]


@pytest.mark.parametrize("name", ["stressor", "kubectl-stressor"])
def test_entry_point_prints_the_version(workspace, name):
    result = replace(workspace, executable=workspace.executable.with_name(name)).run("--version")
    assert result.returncode == 0
    assert re.search(r"\d+\.\d+\.\d+", result.stdout)


def test_environment_variables_set_their_settings(workspace):
    settings = {
        "election_timeout": 2.5,
        "history": "$WORK/other.db",
        "image": "load:1",
        "inventory": "$WORK/inventory.yaml",
        "log_file": "$WORK/stressor.log",
        "log_level": "error",
        "state": "$WORK/other",
    }
    variables = {
        f"STRESSOR_{key.upper()}": str(value).replace("$WORK", str(workspace.path)) for key, value in settings.items()
    }
    variables["STRESSOR_ELECTION_TIMEOUT"] += "s"

    output = workspace.run_json("config", "view", STRESSOR_CACHE=str(workspace.path), **variables)

    values = {setting["key"]: setting["value"] for setting in output["settings"]}
    assert {key: values[key] for key in settings} == settings
    assert output["warnings"] == [], "an unknown STRESSOR_ variable causes a warning"


def test_config_variable_names_the_settings_file(workspace):
    path = workspace.path / "settings.yaml"
    path.write_text("image: load:2\n")
    output = workspace.run_json("config", "view", STRESSOR_CONFIG=str(path))
    assert {item["key"]: item["value"] for item in output["settings"]}["image"] == "load:2"


def test_ci_variables_are_stored_in_the_history(workspace):
    job = {"revision": "4f09c2d", "build_url": "https://ci.example/7"}
    variables = {f"STRESSOR_{key.upper()}": value for key, value in job.items()}
    assert workspace.run("history", "import", "rc4e96a", **variables).returncode == 0
    assert workspace.run_json("history", "list")["runs"][0]["job"].items() >= job.items()


def test_metric_and_label_names_are_still_exported(workspace):
    assert_compatible("metric-names", collect_series(workspace))
