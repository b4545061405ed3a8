"""Conventions that hold for every command: help, examples, durations and run arguments."""

import re
import shlex
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import click
import pytest
from click.testing import CliRunner

from stressor.base.common.parameters import Duration, run_argument
from stressor.load.plan.suites import list_builtin_suites
from stressor.load.run import detach, service
from stressor.load.run.context import RunContext
from stressor.main import COMMAND_GROUPS, COMMANDS, stressor
from stressor.manual import walk_commands
from tests.support.child_process import run_isolated
from tests.support.paths import ROOT

NUMBERS_WITHOUT_TIME = {
    "cores",
    *("--blocks", "--churned", "--containers", "--last", "--limit", "--loops", "--max-p", "--metrics", "--nodes"),
    *("--churn", "--mounts", "--pods", "--port", "--processes", "--rate", "--repeats", "--seed", "--verbose"),
}
SECONDS_PER_BARE_NUMBER = {"--ms": 0.001, "--period": 0.001, "--missing-after": 3600}
HEAVY_LIBRARIES = {
    *("cryptography", "jinja2", "kubernetes", "paramiko", "prometheus_client"),
    *("pydantic", "rich", "sqlalchemy", "tenacity", "urllib3"),
}
PRINT_IMPORTS = """\
import atexit, sys
atexit.register(lambda: print(*sys.modules, file=sys.stderr))
from stressor.main import main
main(sys.argv[1:])
"""


def walk_parameters() -> Iterator[tuple[str, Any]]:
    for ctx in walk_commands(stressor):
        for param in ctx.command.params:
            yield f"{ctx.command_path} {param.opts[-1]}", param


def parse_command_line(args: list[str]) -> None:
    """Parse the options of the innermost command without running it. Raises UsageError."""
    ctx = click.Context(stressor)
    while isinstance(ctx.command, click.Group) and args and (child := ctx.command.get_command(ctx, args[0])):
        ctx, args = click.Context(child, ctx, **child.context_settings), args[1:]
    _, unparsed, _ = ctx.command.make_parser(ctx).parse_args(args)
    assert unparsed == []


def test_help_lists_every_command_once_by_task() -> None:
    text = CliRunner().invoke(stressor, ["--help"]).output
    assert re.findall(r"^(\w[\w ]*):$", text, re.M) == [
        "Learn whether a cluster is ready",
        "Stop the load",
        "Catch a regression",
        "Manage runs and etcd",
        "Track results",
        "More",
        "Options",
    ]
    listed = re.findall(r"^  ([a-z][a-z-]*)  ", text, re.M)
    assert listed == list(COMMANDS)
    assert listed[:9] == ["init", "preflight", "run", "report", "abort", "diagnose", "recover", "nightly", "compare"]
    assert sorted(listed) == sorted(
        ctx.info_name for ctx in walk_commands(stressor) if ctx.command_path.count(" ") == 1
    )


@pytest.mark.slow
def test_help_imports_no_command(tmp_path: Path) -> None:
    result = run_isolated(sys.executable, "-c", PRINT_IMPORTS, "--help", state=tmp_path)
    imported = {name for name in result.stderr.split() if name.startswith("stressor")}
    assert imported == {"stressor", "stressor.base", "stressor.base.errors", "stressor.main"}


@pytest.mark.slow
def test_abort_help_imports_no_network_or_crypto_module(tmp_path: Path) -> None:
    imported = set(run_isolated(sys.executable, "-c", PRINT_IMPORTS, "abort", "--help", state=tmp_path).stderr.split())
    assert "stressor.safety.abort.cli" in imported
    assert imported & {"socket", "hashlib", "decimal", "logging", "paramiko", "stressor.safety.abort.service"} == set()


@pytest.mark.slow
def test_help_of_every_command_imports_no_heavy_library_or_service(tmp_path: Path) -> None:
    code = (
        "import sys; from stressor.main import stressor; from stressor.manual import walk_commands; "
        "[ctx.get_help() for ctx in walk_commands(stressor)]; print(*sys.modules)"
    )
    imported = set(run_isolated(sys.executable, "-c", code, state=tmp_path).stdout.split())
    assert "stressor.load.run.cli" in imported
    assert imported & HEAVY_LIBRARIES == set()
    assert [name for name in imported if name.startswith("stressor.") and name.endswith(".service")] == []


@pytest.mark.slow
def test_help_of_a_drill_subcommand_imports_no_service(tmp_path: Path) -> None:
    """click calls a group's function before it shows the help of a subcommand."""
    result = run_isolated(sys.executable, "-c", PRINT_IMPORTS, "drill", "lifeline", "--help", state=tmp_path)
    assert {"stressor.safety.drill.cli", "stressor.safety.drill.service"} & set(result.stderr.split()) == {
        "stressor.safety.drill.cli"
    }


def test_every_option_and_argument_has_help() -> None:
    assert [name for name, param in walk_parameters() if not param.help] == []


def test_main_commands_have_an_example_that_parses() -> None:
    with_example = set()
    for ctx in walk_commands(stressor):
        for line in re.findall(r"^ +stressor (.*)$", (ctx.command.help or "").partition("Example")[2], re.M):
            parse_command_line(shlex.split(re.split(r" [>|] ", line)[0], comments=True))
            with_example.add(ctx.command_path.removeprefix("stressor "))
    assert set(COMMANDS) - set(COMMAND_GROUPS["More"]) - with_example == set()


def test_every_duration_option_accepts_units_and_keeps_bare_numbers() -> None:
    """A new numeric option must be a Duration, or be listed as a number without time."""
    numeric = (click.types.IntParamType, click.types.FloatParamType)
    plain = {param.opts[-1] for _, param in walk_parameters() if isinstance(param.type, numeric)}
    assert plain - NUMBERS_WITHOUT_TIME == set()
    durations = {name: param for name, param in walk_parameters() if isinstance(param.type, Duration)}
    assert {"stressor abort --budget", "stressor lab break --ms"} <= set(durations)
    for name, param in durations.items():
        with_unit = f"{20 * SECONDS_PER_BARE_NUMBER.get(param.opts[-1], 1):g}s"
        assert [param.type.convert(text, param, None) for text in ("20", with_unit)] == [20, 20], name


@pytest.mark.parametrize(("text", "seconds"), [("1.5", 1.5), ("100ms", 0.1), ("1h30m", 5400), ("1d12h", 129600)])
def test_duration_is_converted_to_seconds(text: str, seconds: float) -> None:
    assert Duration().convert(text, None, None) == seconds


@pytest.mark.parametrize(
    ("text", "problem"),
    [("soon", "not a duration"), ("", "not a duration"), ("1500ms", "multiple of 1s"), ("2m", r"120 .*<=60 \(in s\)")],
)
def test_invalid_duration_is_a_usage_error(text: str, problem: str) -> None:
    with pytest.raises(click.BadParameter, match=problem):
        Duration(click.IntRange(1, 60)).convert(text, None, None)


def test_every_command_with_a_run_option_takes_a_run_argument() -> None:
    parameters = dict(walk_parameters())
    commands = [name.removesuffix(" --run") for name in parameters if name.endswith(" --run")]
    assert {"stressor abort", "stressor cleanup", "stressor metrics"} <= set(commands)
    assert [name for name in commands if not isinstance(parameters.get(f"{name} run"), click.Argument)] == []


@pytest.mark.parametrize(
    ("args", "exit_code", "output"),
    [
        ("r1", 0, "got r1"),
        ("--run r1", 0, "got r1"),
        ("r1 --run r1", 0, "got r1"),
        ("r1 --run r2", 2, "r1 and --run r2"),
        ("", 0, "got None"),
    ],
)
def test_run_is_given_as_argument_or_option(args: str, exit_code: int, output: str) -> None:
    @click.command()
    @run_argument("The run.")
    def command(run: str | None) -> None:
        click.echo(f"got {run}")

    result = CliRunner().invoke(command, args)
    assert (result.exit_code, output in result.output) == (exit_code, True)


def read_help(command: str = "") -> str:
    return CliRunner().invoke(stressor, [*command.split(), "--help"]).output


def test_top_help_starts_with_the_three_first_commands() -> None:
    introduction = read_help().partition("Learn whether a cluster is ready:")[0]
    commands = re.findall(r"^ +stressor (.*?) +#", introduction, re.M)
    assert commands == ["init", "preflight --prepare", "run capacity"]


@pytest.mark.parametrize("args", ["run --help", "plan capcity"])
def test_suites_are_listed_with_time_and_question_except_those_for_demos_and_experiments(args: str) -> None:
    hidden = ["demo", "demo-cpu", "demo-disk", "psi-containers", "storage-bound"]
    rows = re.findall(r"^ +\S+ +\d+ min  .*\?$", CliRunner().invoke(stressor, args).output, re.M)
    listed = [row.split()[0] for row in rows]
    assert listed[:5] == ["smoke", "readiness", "capacity", "soak", "regression"]
    assert sorted(listed + hidden) == list(list_builtin_suites())
    assert max(map(len, rows)) <= 80


@pytest.mark.parametrize(("command", "option"), [("preflight", "--script"), ("diagnose", "--command=q")])
def test_playbook_options_are_hidden_and_still_parse(command: str, option: str) -> None:
    assert re.findall(r"--(?:script|command|answers)\b", read_help(command)) == []
    parse_command_line([command, option, "--answers=-"])


def test_ssh_login_options_have_their_own_heading() -> None:
    commands = [name.removesuffix(" --proxy-command") for name, _ in walk_parameters() if "--proxy-command" in name]
    assert {"stressor abort", "stressor etcd restore"} <= set(commands)
    for command in commands:
        general, _, login = read_help(command.removeprefix("stressor")).partition("\nSSH login options:")
        assert len(re.findall(r"^  --", login, re.M)) == 8, command
        assert "\n  --host " in general
        assert "\n  --user " not in general


@pytest.mark.parametrize("detach_option", ["", "--detach"])
@pytest.mark.parametrize(("args", "is_verbose"), [("run", False), ("run -v", True), ("-v run", True)])
def test_either_verbose_option_reaches_the_run(
    args: str, is_verbose: bool, detach_option: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    received: list[RunContext] = []

    def start_in_process(argv: list[str], _stdout: object) -> detach.DetachResult:
        child_args = argv[argv.index("stressor") + 1 :]
        return detach.DetachResult(
            None, CliRunner().invoke(stressor, child_args, env={detach.DETACHED_VARIABLE: "1"}).exit_code
        )

    monkeypatch.setattr(service, "run_suite", received.append)
    monkeypatch.setattr(detach, "start_detached", start_in_process)
    assert CliRunner().invoke(stressor, f"{args} smoke {detach_option}").exit_code == 0
    assert [context.options.is_verbose for context in received] == [is_verbose]


def test_only_commands_that_neither_watch_nor_stop_load_import_lazily():
    """A late import can block on a hung disk. Only `main` imports the module of a command."""
    modules = {path.partition(":")[0] for path, _ in COMMANDS.values()}
    allowed = {name for name in modules if not name.startswith(("stressor.load.run.", "stressor.safety."))}
    allowed |= {"stressor.engine.journal.records", "stressor.measure.profiling.output"}
    for path in (ROOT / "stressor").rglob("*.py"):
        if re.search(r"^lazy (from|import) ", path.read_text(), re.M):
            assert ".".join(path.relative_to(ROOT).with_suffix("").parts) in allowed
