"""`stressor profile show` and `stressor profile diff` on files."""

import gzip
import json
import shlex
from pathlib import Path
from xml.etree import ElementTree

import pytest
from click.testing import CliRunner, Result

from stressor.cli.profile import profile
from stressor.errors import ConfigError, ProfileError
from tests.profiles.recorded import FIXTURES

BEFORE, AFTER = str(FIXTURES / "before.pb.gz"), str(FIXTURES / "allocated.pb.gz")


def stressor_profile(*words: str) -> Result:
    return CliRunner().invoke(profile, words)


def test_diff_names_the_slower_function_and_how_to_draw_it() -> None:
    done = stressor_profile("diff", BEFORE, AFTER)
    assert done.exit_code == 0
    lines = done.output.splitlines()
    table = lines.index(next(line for line in lines if line.startswith("CHANGE")))
    assert lines[table + 1].endswith("  main.allocated")
    assert "LOOK FIRST at main.allocated" in lines
    assert "--svg diff.svg" in done.output


def test_diff_draws_and_writes_what_speedscope_reads(tmp_path: Path) -> None:
    svg, scope = tmp_path / "diff.svg", tmp_path / "diff.json"
    words = ("diff", BEFORE, AFTER, "--svg", str(svg), "--speedscope", str(scope), "-o", "json")
    said = json.loads(stressor_profile(*words).output)
    assert (said["look_first"], said["next_command"]) == ("main.allocated", None)
    assert ElementTree.parse(svg).getroot().tag.endswith("svg")
    views = json.loads(scope.read_text())["profiles"]
    assert [view["name"] for view in views] == [BEFORE, AFTER]


def test_a_file_is_replaced_only_by_force(tmp_path: Path) -> None:
    svg = tmp_path / "one.svg"
    svg.write_text("mine")
    done = stressor_profile("show", BEFORE, "--svg", str(svg))
    assert isinstance(done.exception, ConfigError)
    assert str(done.exception) == f"{svg} exists: choose another file, or add --force"
    assert svg.read_text() == "mine"
    assert stressor_profile("show", BEFORE, "--svg", str(svg), "--force").exit_code == 0
    assert svg.read_text().startswith("<svg")
    nowhere = stressor_profile("show", BEFORE, "--svg", str(tmp_path / "no" / "a.svg"))
    assert isinstance(nowhere.exception, ConfigError)
    assert "No such file" in str(nowhere.exception)


def test_show_lists_functions_or_folded_stacks() -> None:
    assert "SELF%" in stressor_profile("show", BEFORE).output
    assert json.loads(stressor_profile("show", BEFORE, "-o", "json").output)["verdict"] == "pass"
    folded = stressor_profile("show", BEFORE, "-o", "folded").output.splitlines()
    assert sum(int(line.rpartition(" ")[2]) for line in folded) == 593


@pytest.mark.parametrize("content", [b"403 Forbidden", gzip.compress(b"\x0f", mtime=0)])
def test_a_file_that_is_no_profile_is_named(tmp_path: Path, content: bytes) -> None:
    file = tmp_path / "a.pb.gz"
    file.write_bytes(content)
    done = stressor_profile("diff", BEFORE, str(file))
    assert isinstance(done.exception, ProfileError)
    assert str(done.exception).startswith(f"{file}: ")


def test_the_command_that_draws_counts_the_same_cores() -> None:
    words = ("diff", BEFORE, AFTER, "--cores", "2", "4", "-o", "json")
    following = json.loads(stressor_profile(*words).output)["next_command"]
    assert shlex.split(following) == [
        *("stressor", "profile", "diff", BEFORE, AFTER),
        *("--cores", "2", "4", "--svg", "diff.svg"),
    ]


def test_cores_of_both_machines_make_shares_of_all_of_them() -> None:
    said = json.loads(stressor_profile("diff", BEFORE, AFTER, "--cores", "2", "4", "-o", "json").output)
    assert said["shares"] == "of all cores"
    assert said["after"]["busy"] == pytest.approx(0.576 / 4, abs=0.001)
