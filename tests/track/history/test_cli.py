"""`stressor history` and `stressor compare`."""

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import click
import pytest
from click.testing import CliRunner, Result

from stressor.access.state.lifeline import get_journal_path
from stressor.base.common.ci import BUILD_URL_VARIABLES, REVISION_VARIABLES, CiJob, detect_ci_job
from stressor.base.errors import ConfigError
from stressor.measure.report.cli import report_command
from stressor.track.history.cli import history
from stressor.track.history.model import HistoryMetric
from stressor.track.history.service import find_journals, match_metrics
from stressor.track.regression.compare_cli import compare_command
from tests.support.journals import HEADER, build_aborted_run, build_passed_run, encode_journal

Call = Callable[..., Result]


def _write_journal(state: Path, run: str, text: bytes) -> Path:
    path = get_journal_path(state, run)
    path.parent.mkdir(parents=True)
    path.write_bytes(text.replace(HEADER.run.encode(), run.encode()))
    return path


@pytest.fixture
def state(tmp_path: Path) -> Path:
    """A state directory with one passed and one aborted run."""
    _write_journal(tmp_path, "r1", encode_journal(build_passed_run()))
    _write_journal(tmp_path, "r2", encode_journal(build_aborted_run()).replace(b"1790000000.0", b"1790086400.0"))
    return tmp_path


@pytest.fixture
def call(state: Path) -> Call:
    """Invoke a command, isolated from this machine's CI variables and configuration."""
    test_env = {"STRESSOR_STATE": str(state), "STRESSOR_CONFIG": "/dev/null"}
    test_env["XDG_CONFIG_HOME"] = str(state)
    cleared_env = dict.fromkeys((*REVISION_VARIABLES, *BUILD_URL_VARIABLES, "GITHUB_RUN_ID", "STRESSOR_HISTORY"))

    def invoke(command: click.Command, *args: str, **env: str) -> Result:
        return CliRunner().invoke(command, args, env={**cleared_env, **test_env, **env})

    return invoke


def _parse_output(result: Result) -> dict[str, Any]:
    document = json.loads(result.stdout)
    assert list(document)[:4] == ["schema_version", "verdict", "exit_code", "next_command"]
    assert document["exit_code"] == result.exit_code
    assert isinstance(document, dict)
    return document


def test_runs_are_imported_listed_and_shown(call: Call, state: Path) -> None:
    assert isinstance(call(history, "list").exception, ConfigError), "a read-only command must not create the database"
    assert not (state / "history.db").exists()
    result = call(history, "import")
    assert result.exit_code == 0
    first, second, *_, last = result.stdout.splitlines()
    assert first == "r1  2026-09-21T14:13:20Z pass, 3 of 3 measurements valid"
    assert second == "r2  2026-09-22T14:13:20Z fail, nothing measured"
    assert last == "NEXT      stressor history show"
    assert [item.split()[1:3] for item in call(history, "list").stdout.splitlines()] == [
        ["run", "cluster"],
        ["r1", "lab"],
        ["r2", "lab"],
    ]
    assert "disk/sync_iops (fio on node1)  ?     812.5..812.5  0?" in call(history, "show").stdout
    output = call(history, "show", "disk/sync_iops (fio on node2)").stdout
    assert "load was stopped: slow" in output


def test_unreadable_journal_does_not_block_other_imports(call: Call, state: Path) -> None:
    path = _write_journal(state, "r0", b"{}\nno journal\n")
    result = call(history, "import", "-o", "json")
    document = _parse_output(result)
    assert (result.exit_code, document["verdict"]) == (6, "unknown")
    assert [item["run"] for item in document["runs"]] == [None, "r1", "r2"]
    assert document["runs"][0]["problem"] == f"{path}:1: damaged: the first line is not a journal header"
    assert [item["run"] for item in _parse_output(call(history, "list", "-o", "json"))["runs"]] == ["r1", "r2"]


def test_ci_job_is_recorded_only_for_a_single_run(call: Call) -> None:
    env = {"GIT_COMMIT": "abc", "BUILD_URL": "https://ci/7"}

    def list_jobs() -> list[tuple[str, str]]:
        runs = _parse_output(call(history, "list", "-o", "json"))["runs"]
        return [(item["job"]["revision"], item["job"]["build_url"]) for item in runs]

    call(history, "import", **env)
    assert list_jobs() == [("", ""), ("", "")], "old runs do not belong to the current job"
    call(history, "import", "r2", **env)
    call(history, "import", "r1", "--revision", "def", **env)
    assert list_jobs() == [("def", "https://ci/7"), ("abc", "https://ci/7")]
    assert call(history, "import", "--revision", "x").exit_code == 2


def test_show_prints_series_as_json(call: Call) -> None:
    call(history, "import")
    document = _parse_output(call(history, "show", "sync_iops", "--last", "1", "-o", "json"))
    assert [item["source"] for item in document["series"]] == ["fio on node1", "fio on node2"]
    (point,) = document["series"][0]["points"]
    assert (point["run"], point["value"]) == ("r2", None)
    assert point["doubt"] == "load was stopped: slow fsyncs 7 above 0"
    missing = call(history, "show", "sync_iosp").exception
    assert "did you mean `sync_iops`?" in str(missing)
    assert "no matching run has measurements" in str(call(history, "show", "--suite", "x").exception)


def test_control_characters_are_escaped_in_suggestions() -> None:
    hostile = HistoryMetric("lab", "demo", "disk", "sync_\x1b[2Jiops", "fio on *")
    with pytest.raises(ConfigError, match=r"did you mean `sync_\\x1b\[2Jiops`"):
        match_metrics([hostile], "sync_iops")


def test_i4_invalid_value_has_null_counted_in_json(call: Call, state: Path) -> None:
    _write_journal(state, "r3", encode_journal(build_passed_run()[:-4]))
    call(history, "import", "r3")
    (series, _) = _parse_output(call(history, "show", "sync_iops", "-o", "json"))["series"]
    (point,) = series["points"]
    assert (point["value"], point["counted"]) == (812.5, None)
    call(history, "import", "r1")
    (series, _) = _parse_output(call(history, "show", "sync_iops", "-o", "json"))["series"]
    assert [point["counted"] for point in series["points"]] == [812.5, None]


def test_compare_works_without_a_store(call: Call, state: Path) -> None:
    assert call(compare_command, "r1", "r2").exit_code == 6, "the second run has no valid measurement"
    _write_journal(state, "r3", encode_journal(build_passed_run()).replace(b"812.5", b"900.5"))
    document = _parse_output(call(compare_command, "r1", "r3", "-o", "json"))
    assert [item["change"] for item in document["figures"]] == ["none"] * 3
    assert [item["ratio"] for item in document["figures"]] == [pytest.approx(88 / 812.5), 0.0, 0.0]
    assert not (state / "history.db").exists()
    call(history, "import", "r1")
    get_journal_path(state, "r1").unlink()
    assert call(compare_command, "r1", "r3").exit_code == 0, "one from the store, one from its journal"
    assert "run `r9` not found" in str(call(compare_command, "r1", "r9").exception)


def test_compare_prefers_journal_over_unfinished_import(call: Call, state: Path) -> None:
    path = _write_journal(state, "r3", encode_journal(build_passed_run()[:-4]))
    call(history, "import")
    assert call(compare_command, "r1", "r3").exit_code == 6
    path.write_bytes(encode_journal(build_passed_run()).replace(HEADER.run.encode(), b"r3"))
    assert call(compare_command, "r1", "r3").exit_code == 0


def test_unreadable_store_is_an_error_not_a_missing_store(call: Call, state: Path) -> None:
    too_long = str(state / ("x" * 300))
    for command, *args in ((history, "list"), (compare_command, "r1", "r2")):
        error = call(command, *args, "--store", too_long).exception
        assert f"{too_long}: cannot be read: File name too long" in str(error)


def test_journals_are_found_by_name_by_folder_and_by_file(state: Path, tmp_path: Path) -> None:
    first, second = get_journal_path(state, "r1"), get_journal_path(state, "r2")
    assert find_journals((), state) == (first, second)
    assert find_journals(("r2", str(state), str(first)), state) == (second, first)
    for argument in ("r9", ""):
        with pytest.raises(ConfigError, match=f"`{argument}` is neither a run in"):
            find_journals((argument,), state)
    with pytest.raises(ConfigError, match="no journal"):
        find_journals((), tmp_path / "r9")


@pytest.mark.parametrize(
    ("env", "expected"),
    [
        ({}, CiJob()),
        ({"CI_COMMIT_SHA": "a", "CI_JOB_URL": "https://gitlab/1"}, CiJob("a", "https://gitlab/1")),
        ({"BUILDKITE_COMMIT": "a", "BUILDKITE_BUILD_URL": "u"}, CiJob("a", "u")),
        ({"GIT_COMMIT": "a", "BUILD_URL": "u", "STRESSOR_BUILD_URL": "own"}, CiJob("a", "own")),
        (
            {
                "GITHUB_SHA": "a",
                "GITHUB_SERVER_URL": "https://github.com",
                "GITHUB_REPOSITORY": "o/r",
                "GITHUB_RUN_ID": "7",
            },
            CiJob("a", "https://github.com/o/r/actions/runs/7"),
        ),
        ({"GITHUB_SHA": "a", "GITHUB_RUN_ID": "7"}, CiJob("a")),
    ],
)
def test_ci_job_is_detected_from_environment(env: dict[str, str], expected: CiJob) -> None:
    assert detect_ci_job(env) == expected


def test_wide_puts_each_row_on_one_line(call: Call, state: Path) -> None:
    _write_journal(state, "r3", encode_journal(build_passed_run()).replace(b'"lab"', b'"%s"' % (b"long" * 20)))
    call(history, "import")
    assert len(call(history, "list", "-o", "wide").output.splitlines()) == 4
    assert len(call(history, "list").output.splitlines()) > 4
    for command, args in ((report_command, ["r1", "--verbose"]), (compare_command, ["r1", "r2"]), (history, ["show"])):
        wide, text = (call(command, *args, "-o", form).output for form in ("wide", "text"))
        assert sorted(wide.split()) == sorted(text.split()) != []
