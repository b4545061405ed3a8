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

from stressor.cli.manual import commands
from stressor.cli.output import FORMS, output_option
from stressor.errors import ConfigError, ExitCode, StressorError
from stressor.main import LazyCommandGroup, stressor
from tests.cli.child import run


def said(*words: str) -> str:
    return CliRunner().invoke(stressor, words, catch_exceptions=False).output


def test_every_form_says_the_same() -> None:
    forms = {form: said("exit-codes", "-o", form) for form in FORMS}
    facts = json.loads(forms["json"])
    assert [one["code"] for one in facts["codes"]] == list(ExitCode)
    assert yaml.safe_load(forms["yaml"]) == json.loads(forms["jsonl"]) == facts
    assert forms["yaml"].startswith("schema_version: 1\nverdict: pass\n")
    assert (forms["jsonl"].count("\n"), forms["table"]) == (1, forms["text"])


def test_a_converted_verb_keeps_its_exit_code() -> None:
    @click.command()
    @output_option
    def verb(output: str) -> None:
        click.echo(json.dumps({"form": output, "name": "no"}).encode())
        sys.exit(98)

    done = CliRunner().invoke(verb, ["-o", "yaml"])
    assert (done.exit_code, done.output) == (98, "form: json\nname: 'no'\n")
    with open("/dev/full", "wb", buffering=0) as full:
        text = io.TextIOWrapper(full, encoding="utf-8", write_through=True)
        with redirect_stdout(text), pytest.raises(SystemExit, match="98"):
            verb.main(["-o", "yaml"])


def test_whatever_prints_json_has_every_form() -> None:
    """Except `abort`, which must not buffer output or import more (I6), and the lab."""
    lacking = {
        ctx.command_path
        for ctx in commands(stressor)
        for param in ctx.command.params
        if "-o" in param.opts and isinstance(param.type, click.Choice)
        if "json" in param.type.choices and not set(FORMS) <= set(param.type.choices)
    }
    assert lacking == {"stressor abort", "stressor lab status"}


@pytest.mark.parametrize(("typed", "meant"), [("stop", "abort"), ("recovr", "recover")])
def test_a_word_that_is_no_verb_is_told_which_one_is(typed: str, meant: str) -> None:
    assert f"Did you mean {meant}?" in said(typed)


def test_an_option_of_all_verbs_is_told_its_place() -> None:
    assert "Error: --debug goes before the verb." in said("exit-codes", "--debug")
    assert "No such option" in said("exit-codes", "--fast")


@pytest.mark.slow
def test_settings_are_named_before_the_verb(tmp_path: Path) -> None:
    (mine := tmp_path / "mine.yaml").write_text("image: mine:1\n")
    words = (sys.executable, "-m", "stressor", "-c", str(mine), "config", "view")
    assert "mine:1" in run(*words, state=tmp_path, STRESSOR_CONFIG="/dev/null").stdout
    mine.unlink()
    done = run(*words, state=tmp_path)
    assert (done.returncode, "mine.yaml" in done.stderr) == (2, True)


@pytest.mark.slow
@pytest.mark.parametrize("command", ["run", "diagnose", "recover", "etcd"])
def test_the_first_word_comes_before_any_verb_is_loaded(tmp_path: Path, verb: str) -> None:
    """It then costs only the startup of Python and click, 60 to 80 ms. `abort` has a separate test."""
    probe = str(Path(__file__).with_name("first_output.py"))
    done = run(sys.executable, "-P", probe, verb, state=tmp_path, TERM="xterm", CI="")
    ours = {name for name in done.stdout.split() if name.startswith("stressor")}
    assert ours == {"stressor", "stressor.errors", "stressor.main"}, done.stderr


@pytest.mark.slow
@pytest.mark.parametrize(("line", "offered"), [("ab", "abort"), ("report -o h", "html")])
def test_bash_completes(tmp_path: Path, line: str, offered: str) -> None:
    script = """eval "$(stressor completion bash)"; COMP_WORDS=(stressor "$@") COMP_CWORD=$#
        _stressor_completion stressor; echo "${COMPREPLY[@]}" """
    path = f"{Path(sys.executable).parent}:/usr/bin:/bin"
    done = run("bash", "-c", script, "bash", *line.split(), state=tmp_path, PATH=path)
    assert done.stdout.strip() == offered, done.stderr


@pytest.mark.slow
def test_the_name_of_a_file_is_left_to_the_shell(tmp_path: Path) -> None:
    line = ("COMP_WORDS=stressor etcd status --key id", "COMP_CWORD=4")
    words = ("env", *line, sys.executable, "-m", "stressor")
    done = run(*words, state=tmp_path, _STRESSOR_COMPLETE="bash_complete")
    assert done.stdout == "file,id\n", done.stderr


def test_each_verb_has_a_man_page_with_its_options(tmp_path: Path) -> None:
    said("man", str(tmp_path))
    assert "\\-\\-confirm CLUSTER" in (tmp_path / "stressor-etcd-defrag.1").read_text()
    assert "page a human" in (tmp_path / "stressor.1").read_text()
    assert "debug\\-hang" not in (tmp_path / "stressor-run.1").read_text()


def test_examples_are_copied_and_never_overwritten(tmp_path: Path) -> None:
    said("examples", str(tmp_path))
    assert "kind: cpu" in (tmp_path / "phases" / "demo.yaml").read_text()
    with pytest.raises(ConfigError, match="already"):
        said("examples", str(tmp_path))


def test_a_bug_is_three_lines_and_a_traceback_only_when_asked_for() -> None:
    class Buggy(LazyCommandGroup):
        def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command:
            return click.Command(cmd_name, callback=lambda: 1 / 0)

    buggy = Buggy(params=stressor.params)
    with pytest.raises(StressorError, match=r"^unforeseen ZeroDivisionError.*\n.*\n.*abort.*$"):
        buggy.main(["run"])
    with pytest.raises(ZeroDivisionError):
        buggy.main(["--debug", "run"])


@pytest.mark.slow
@pytest.mark.parametrize(("term", "expect_notice"), [("xterm", True), ("dumb", False)])
def test_a_terminal_hears_of_a_verb_before_it_is_loaded(tmp_path: Path, term: str, told: bool) -> None:
    line = shlex.join((sys.executable, "-X", "importtime", "-m", "stressor", "plan", "--help"))
    shown = run("script", "-qec", line, "/dev/null", state=tmp_path, TERM=term, CI="").stdout
    assert ("plan ..." in shown[: shown.index("stressor.cli")], "\x1b[K" in shown) == (told, told)
