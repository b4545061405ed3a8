"""What all commands share: output formats, completion, man pages and error handling."""

import io
import json
import shlex
import sys
from contextlib import redirect_stdout
from pathlib import Path

import click
import pytest
import yaml
from click.testing import CliRunner

from stressor.base.common.options import OUTPUT_FORMATS, output_option
from stressor.base.errors import ConfigError, ExitCode, StressorError
from stressor.main import LazyCommandGroup, stressor
from stressor.manual import walk_commands
from tests.support.child_process import run_isolated
from tests.support.paths import ROOT


def run_cli(*args: str) -> str:
    return CliRunner().invoke(stressor, args, catch_exceptions=False).output


def test_all_output_formats_have_the_same_content() -> None:
    forms = {form: run_cli("exit-codes", "-o", form) for form in OUTPUT_FORMATS}
    facts = json.loads(forms["json"])
    assert [entry["code"] for entry in facts["codes"]] == list(ExitCode)
    assert yaml.safe_load(forms["yaml"]) == json.loads(forms["jsonl"]) == facts
    assert forms["yaml"].startswith("schema_version: 1\nverdict: pass\n")
    assert (forms["jsonl"].count("\n"), forms["table"]) == (1, forms["text"])


def test_output_conversion_keeps_the_exit_code() -> None:
    @click.command()
    @output_option
    def command(output: str) -> None:
        click.echo(json.dumps({"form": output, "name": "no"}).encode())
        sys.exit(98)

    result = CliRunner().invoke(command, ["-o", "yaml"])
    assert (result.exit_code, result.output) == (98, "form: json\nname: 'no'\n")
    with open("/dev/full", "wb", buffering=0) as full:
        text = io.TextIOWrapper(full, encoding="utf-8", write_through=True)
        with redirect_stdout(text), pytest.raises(SystemExit, match="98"):
            command.main(["-o", "yaml"])


def test_every_json_command_supports_all_formats() -> None:
    """Except `abort`, which must not buffer output or import more (I6), and the lab."""
    lacking = {
        ctx.command_path
        for ctx in walk_commands(stressor)
        for param in ctx.command.params
        if "-o" in param.opts and isinstance(param.type, click.Choice)
        if "json" in param.type.choices and not set(OUTPUT_FORMATS) <= set(param.type.choices)
    }
    assert lacking == {"stressor abort", "stressor lab status"}


@pytest.mark.parametrize(("typed", "expected"), [("stop", "abort"), ("recovr", "recover")])
def test_unknown_command_gets_a_suggestion(typed: str, expected: str) -> None:
    assert f"Did you mean {expected}?" in run_cli(typed)


def test_misplaced_global_option_gets_a_hint() -> None:
    assert "Error: --debug must come before the subcommand." in run_cli("exit-codes", "--debug")
    assert "No such option" in run_cli("exit-codes", "--fast")


@pytest.mark.slow
def test_config_option_before_the_command_selects_the_file(tmp_path: Path) -> None:
    (config := tmp_path / "mine.yaml").write_text("image: mine:1\n")
    args = (sys.executable, "-m", "stressor", "-c", str(config), "config", "view")
    assert "mine:1" in run_isolated(*args, state=tmp_path, STRESSOR_CONFIG="/dev/null").stdout
    config.unlink()
    result = run_isolated(*args, state=tmp_path)
    assert (result.returncode, "mine.yaml" in result.stderr) == (2, True)


@pytest.mark.slow
@pytest.mark.parametrize("command", ["run", "diagnose", "recover", "etcd"])
def test_first_output_precedes_importing_the_command(tmp_path: Path, command: str) -> None:
    """It then costs only the startup of Python and click, 60 to 80 ms. `abort` has a separate test."""
    probe = str(ROOT / "tests" / "support" / "first_output.py")
    result = run_isolated(sys.executable, "-P", probe, command, state=tmp_path, TERM="xterm", CI="")
    imported = {name for name in result.stdout.split() if name.startswith("stressor")}
    expected = {
        "stressor",
        "stressor.base",
        "stressor.base.errors",
        "stressor.main",
        "stressor.base.common",
        "stressor.base.common.startup",
    }
    assert imported == expected, result.stderr


@pytest.mark.slow
@pytest.mark.parametrize(("line", "offered"), [("ab", "abort"), ("report -o h", "html")])
def test_bash_completes_commands_and_choices(tmp_path: Path, line: str, offered: str) -> None:
    script = """eval "$(stressor completion bash)"; COMP_WORDS=(stressor "$@") COMP_CWORD=$#
        _stressor_completion stressor; echo "${COMPREPLY[@]}" """
    path = f"{Path(sys.executable).parent}:/usr/bin:/bin"
    result = run_isolated("bash", "-c", script, "bash", *line.split(), state=tmp_path, PATH=path)
    assert result.stdout.strip() == offered, result.stderr


@pytest.mark.slow
def test_file_name_completion_is_left_to_the_shell(tmp_path: Path) -> None:
    line = ("COMP_WORDS=stressor etcd status --key id", "COMP_CWORD=4")
    args = ("env", *line, sys.executable, "-m", "stressor")
    result = run_isolated(*args, state=tmp_path, _STRESSOR_COMPLETE="bash_complete")
    assert result.stdout == "file,id\n", result.stderr


def test_each_command_has_a_man_page_with_its_options(tmp_path: Path) -> None:
    run_cli("man", str(tmp_path))
    assert "\\-\\-confirm CLUSTER" in (tmp_path / "stressor-etcd-defrag.1").read_text()
    assert "load may still be running" in (tmp_path / "stressor.1").read_text()
    assert "debug\\-hang" not in (tmp_path / "stressor-run.1").read_text()


def test_examples_are_copied_and_never_overwritten(tmp_path: Path) -> None:
    run_cli("examples", str(tmp_path))
    assert "kind: cpu" in (tmp_path / "phases" / "demo.yaml").read_text()
    with pytest.raises(ConfigError, match="already"):
        run_cli("examples", str(tmp_path))


def test_unexpected_error_shows_a_traceback_only_with_debug() -> None:
    class Buggy(LazyCommandGroup):
        def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command:
            return click.Command(cmd_name, callback=lambda: 1 / 0)

    buggy = Buggy(params=stressor.params)
    with pytest.raises(StressorError, match=r"^unexpected ZeroDivisionError.*\n.*\n.*abort.*$"):
        buggy.main(["run"])
    with pytest.raises(ZeroDivisionError):
        buggy.main(["--debug", "run"])


@pytest.mark.slow
@pytest.mark.parametrize(("term", "expect_notice"), [("xterm", True), ("dumb", False)])
def test_terminal_shows_a_notice_while_the_command_loads(tmp_path: Path, term: str, expect_notice: bool) -> None:
    line = shlex.join((sys.executable, "-X", "importtime", "-m", "stressor", "plan", "--help"))
    output = run_isolated("script", "-qec", line, "/dev/null", state=tmp_path, TERM=term, CI="").stdout
    assert ("plan ..." in output[: output.index("stressor.load.plan")], "\x1b[K" in output) == (
        expect_notice,
        expect_notice,
    )


def test_docs_lists_every_page_under_its_own_topic() -> None:
    rows = [line.split(maxsplit=1) for line in run_cli("docs").splitlines()[1:] if not line.startswith(" ")]
    assert ["stop-load", "Stop the load"] in rows
    assert len(rows) == len(list((ROOT / "docs").rglob("*.md")))


@pytest.mark.parametrize("topic", ["cli", "reference/cli", "../reference/cli.md#exit-codes"])
def test_docs_prints_a_page_by_topic_or_link(topic: str) -> None:
    assert run_cli("docs", topic) == (ROOT / "docs" / "reference" / "cli.md").read_text()


def test_docs_suggests_a_similar_topic() -> None:
    result = CliRunner().invoke(stressor, ("docs", "recovery"))
    assert result.exit_code == ExitCode.USAGE
    assert "Did you mean etcd-recovery?" in result.output
