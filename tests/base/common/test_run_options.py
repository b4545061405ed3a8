"""A run's options survive being printed and parsed, by the lenient parser and by the real commands."""

import shlex
from dataclasses import fields, replace

import click
import pytest
from click.testing import CliRunner
from hypothesis import given, settings
from hypothesis import strategies as st

from stressor.base.common.phase_change import PhaseChange
from stressor.base.common.run_options import (
    RunOptions,
    build_resume_command,
    get_flag,
    parse_arguments,
    parse_command_line,
)
from stressor.base.common.run_parameters import read_options
from stressor.base.errors import ConfigError
from stressor.load.plan.suites import format_phase_file_argument
from stressor.load.run import detach
from stressor.main import stressor

COMMANDS = ("run", "plan", "preflight", "nightly")
NOT_REPEATED = {
    "run": {"--output"},
    "plan": {"--output", "--verbose", "--dry-run", "--out", "--force"},
    "preflight": {"--output", "--replace-cluster", "--ssh-config", "--image-file", "--script", "--answers"},
    "nightly": set(),
}
AWKWARD = ("", " ", "-", "--", "-d", "--junit", "--set=a", "a=b", "a 'b' \"c\"", "$(x) && y", "run", "\n")
TEXT = st.sampled_from(AWKWARD) | st.text(max_size=8)
STRATEGY_BY_TYPE = {
    str: TEXT,
    str | None: TEXT,
    tuple[str, ...]: st.lists(TEXT, max_size=3).map(tuple),
    float | None: st.floats(allow_nan=False),
    bool: st.booleans(),
    int: st.integers(0, 3),
}
# The real commands check these values, or make a Path of them.
STRATEGY_BY_NAME = {
    "max_p": st.floats(0, 1, exclude_min=True, exclude_max=True),
    "nightly_output": st.sampled_from(["text", "yaml"]),
    **dict.fromkeys(["metrics", "token_file", "ca_file", "textfile"], st.sampled_from(["a b", "-a", "/a/b"])),
}


def list_options(command):
    scopes = {"stressor", command, "run" if command == "nightly" else command}
    return [option for option in fields(RunOptions) if scopes.intersection(option.metadata.get("commands", ()))]


def draw_options(command, phasefiles):
    optional = {}
    for option in list_options(command):
        optional[option.name] = STRATEGY_BY_NAME.get(option.name, STRATEGY_BY_TYPE[option.type])
    return st.fixed_dictionaries({"phasefile": phasefiles}, optional=optional).map(lambda given: RunOptions(**given))


def parse_as_the_command(command, options):
    root = stressor.make_context("stressor", [*options.list_global_arguments(), command])
    ctx = stressor.get_command(root, command).make_context(command, list(options.list_arguments(command)), root)
    path = ctx.params.get("phasefile")
    return read_options(ctx, command, path and format_phase_file_argument(path))


@pytest.mark.parametrize("command", COMMANDS)
@settings(max_examples=60, deadline=None)
@given(data=st.data())
def test_printed_options_are_parsed_to_the_same_value(command, data):
    options = data.draw(draw_options(command, st.none() | TEXT))
    assert parse_command_line(shlex.split(options.format_command(command)), command) == options
    strict = parse_arguments(command, options.list_arguments(command))
    assert strict.list_arguments(command) == options.list_arguments(command)
    of_a_suite = replace(options, phasefile="soak")
    assert parse_as_the_command(command, of_a_suite) == of_a_suite


@pytest.mark.parametrize("command", COMMANDS)
def test_every_option_of_a_command_is_a_field(command):
    """An option without a field would be missing from every advised command, and from a detached run."""
    params = stressor.get_command(click.Context(stressor), command).params
    flags = {param.opts[-1] for param in params if isinstance(param, click.Option)}
    own = [option for option in list_options(command) if command in option.metadata["commands"]]
    assert flags - NOT_REPEATED[command] == {get_flag(option.name) for option in own}


def test_detached_run_is_resumed_with_only_what_the_user_chose(monkeypatch):
    started = []
    monkeypatch.setattr(detach, "start_detached", lambda argv, _: started.append(argv) or detach.DetachResult("r1", 0))
    assert CliRunner().invoke(stressor, "run -d soak -o json").exit_code == 0
    assert build_resume_command("r1", "soak", started[0][2:]) == "stressor run soak --resume r1 --detach"


def test_change_replaces_only_the_settings_that_depend_on_it():
    options = RunOptions(overrides=("a.hold=1m", "a.deadline=2m", "a.cool_down=1m", "b.hold=1m"))
    changed = options.add_changes([PhaseChange("a", ("hold=5m",))])
    assert changed.overrides == ("a.cool_down=1m", "b.hold=1m", "a.hold=5m")


def test_strict_parser_does_not_drop_an_unknown_option():
    with pytest.raises(ConfigError, match="--inventroy"):
        parse_arguments("nightly", ["soak", "--inventroy", "a.yaml"])


def test_short_options_are_parsed_as_click_parses_them():
    options = parse_command_line(shlex.split("stressor -vv -ca.yaml run -dv -o json soak --election-timeout 500ms"))
    expected = RunOptions(phasefile="soak", election_timeout_s=0.5, detach=True, verbose=True)
    assert options == replace(expected, config="a.yaml", log_verbosity=2)
