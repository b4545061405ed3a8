"""The commands, options, suites, variables and metrics of the newest release stay, unless the changelog names them."""

import json
import re
from dataclasses import replace

import pytest

from tests.compat.cases import collect_series
from tests.compat.changelog import read_announced_names
from tests.compat.compare import assert_compatible
from tests.compat.workspace import SIXTH_RELEASE
from tests.support.rbac_authorizer import list_granted_permissions

pytestmark = pytest.mark.slow
COMMANDS = json.loads((SIXTH_RELEASE / "commands.json").read_text())
"""By command and option: the number of values that the option takes, or its choices."""
UNKNOWN_OPTION = "--no-such-option"


def build_option_args(option, values):
    count = 1 if isinstance(values, list) else values
    if count == 1 and option.startswith("--"):
        return [f"{option}=1"]  # Unlike two words, this is an error for a flag.
    return [option, *["1"] * count]


def test_commands_and_options_are_still_accepted(workspace):
    """The whole line is parsed before --help is acted on, so a removed name is an error, a hidden
    one is not, and no command runs."""
    lines = {}
    for command, options in COMMANDS.items():
        words = tuple(command.split())
        lines[words] = [*words, "--help"]
        for option, values in options.items():
            lines[*words, option] = [*words, "--help", *build_option_args(option, values)]

    results = workspace.run_batch(list(lines.values()))

    gone = {name for name, (code, _, _) in zip(lines, results, strict=True) if code}
    # The options and subcommands of a removed command need no entry of their own.
    outermost = [name for name in sorted(gone) if not name or name[:-1] not in gone]
    assert [name for name in outermost if not name or name[-1] not in read_announced_names()] == []


def test_built_in_suites_are_still_accepted(workspace):
    suites = (SIXTH_RELEASE / "suites.txt").read_text().split()
    # The name is resolved before the inventory is read, so nothing is planned.
    results = workspace.run_batch([["plan", suite, "--inventory", "absent.yaml"] for suite in suites])
    gone = {suite for suite, (_, _, stderr) in zip(suites, results, strict=True) if "absent.yaml" not in stderr}
    assert gone - read_announced_names() == set()


def test_released_phase_files_are_still_planned(workspace):
    paths = sorted(SIXTH_RELEASE.glob("phases/*.yaml"))
    results = workspace.run_batch([["plan", str(path), "--inventory", "inventory.yaml"] for path in paths])
    assert paths
    assert [stderr for code, _, stderr in results if code] == []


def test_released_role_has_every_permission_that_a_run_needs(workspace):
    granted = list_granted_permissions((SIXTH_RELEASE / "rbac-run.yaml").read_text())

    needed = list_granted_permissions(workspace.run("manifests", "rbac", "--profile", "run").stdout)

    assert needed
    # Without the first two, the check `webhooks` only warns. Only `service_traffic` needs a Service.
    assert {resource for _, resource, _, _ in needed - granted} == {
        "mutatingwebhookconfigurations",
        "validatingwebhookconfigurations",
        "services",
    }


def test_help_lists_choices_and_options_that_parsing_cannot_check(workspace):
    """--help skips the validation of choices, and `nightly` passes unknown options on to `run`."""
    helps = workspace.run_batch([[*command.split(), "--help"] for command in COMMANDS])
    probes = workspace.run_batch([[*name.split(), "--help", UNKNOWN_OPTION] for name in COMMANDS])
    missing = []
    for (command, options), (help_code, text, _), (code, _, _) in zip(COMMANDS.items(), helps, probes, strict=True):
        if help_code:
            continue  # test_commands_and_options_are_still_accepted decides whether the command may be gone.
        words = set(re.findall(r"[\w.-]+", text))
        choices = {value for values in options.values() if isinstance(values, list) for value in values}
        expected = choices | (set(options) if code == 0 else set())
        missing += [f"{command}: {word}" for word in sorted(expected - words - read_announced_names())]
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
