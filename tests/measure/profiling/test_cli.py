"""`stressor profile show` and `stressor profile diff` on files."""

import gzip
import json
import shlex
from pathlib import Path
from xml.etree import ElementTree

import pytest
from click.testing import CliRunner, Result

from stressor.base.errors import ConfigError, ProfileError
from stressor.measure.profiling.cli import profile
from tests.support.pprof_fixtures import FIXTURES

BEFORE, AFTER = str(FIXTURES / "before.pb.gz"), str(FIXTURES / "allocated.pb.gz")


def run_profile(*args: str) -> Result:
    return CliRunner().invoke(profile, args)


def test_diff_names_the_slower_function_and_how_to_draw_it() -> None:
    result = run_profile("diff", BEFORE, AFTER)
    assert result.exit_code == 0
    lines = result.output.splitlines()
    table = lines.index(next(line for line in lines if line.startswith("CHANGE")))
    assert lines[table + 1].endswith("  main.allocated")
    assert "LOOK FIRST at main.allocated" in lines
    assert "--svg diff.svg" in result.output


def test_diff_writes_svg_and_speedscope_files(tmp_path: Path) -> None:
    svg, scope = tmp_path / "diff.svg", tmp_path / "diff.json"
    args = ("diff", BEFORE, AFTER, "--svg", str(svg), "--speedscope", str(scope), "-o", "json")
    document = json.loads(run_profile(*args).output)
    assert (document["look_first"], document["next_command"]) == ("main.allocated", None)
    assert ElementTree.parse(svg).getroot().tag.endswith("svg")
    views = json.loads(scope.read_text())["profiles"]
    assert [view["name"] for view in views] == [BEFORE, AFTER]


def test_existing_file_is_overwritten_only_with_force(tmp_path: Path) -> None:
    svg = tmp_path / "one.svg"
    svg.write_text("mine")
    result = run_profile("show", BEFORE, "--svg", str(svg))
    assert isinstance(result.exception, ConfigError)
    assert str(result.exception) == f"{svg} exists: choose another file, or add --force"
    assert svg.read_text() == "mine"
    assert run_profile("show", BEFORE, "--svg", str(svg), "--force").exit_code == 0
    assert svg.read_text().startswith("<svg")
    nowhere = run_profile("show", BEFORE, "--svg", str(tmp_path / "no" / "a.svg"))
    assert isinstance(nowhere.exception, ConfigError)
    assert "No such file" in str(nowhere.exception)


def test_show_lists_functions_or_folded_stacks() -> None:
    assert "SELF%" in run_profile("show", BEFORE).output
    assert json.loads(run_profile("show", BEFORE, "-o", "json").output)["verdict"] == "pass"
    folded = run_profile("show", BEFORE, "-o", "folded").output.splitlines()
    assert sum(int(line.rpartition(" ")[2]) for line in folded) == 593


@pytest.mark.parametrize("content", [b"403 Forbidden", gzip.compress(b"\x0f", mtime=0)])
def test_invalid_profile_error_names_the_file(tmp_path: Path, content: bytes) -> None:
    file = tmp_path / "a.pb.gz"
    file.write_bytes(content)
    result = run_profile("diff", BEFORE, str(file))
    assert isinstance(result.exception, ProfileError)
    assert str(result.exception).startswith(f"{file}: ")


def test_suggested_svg_command_keeps_the_cores_option() -> None:
    args = ("diff", BEFORE, AFTER, "--cores", "2", "4", "-o", "json")
    next_command = json.loads(run_profile(*args).output)["next_command"]
    assert shlex.split(next_command) == [
        *("stressor", "profile", "diff", BEFORE, AFTER),
        *("--cores", "2", "4", "--svg", "diff.svg"),
    ]


def test_cores_option_gives_shares_of_all_cores() -> None:
    document = json.loads(run_profile("diff", BEFORE, AFTER, "--cores", "2", "4", "-o", "json").output)
    assert document["shares"] == "of all cores"
    assert document["after"]["busy"] == pytest.approx(0.576 / 4, abs=0.001)
