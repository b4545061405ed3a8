"""`stressor history` and `stressor compare`."""

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import click
import pytest
from click.testing import CliRunner, Result

from stressor.cli.ci import BUILD_URL, REVISION, job
from stressor.cli.compare import compare
from stressor.cli.history import history, journals_of, matching
from stressor.cli.report import report
from stressor.core.past import Job, Metric
from stressor.errors import ConfigError
from stressor.lifeline import get_journal_path
from tests.report.journals import HEADER, build_aborted_run, build_passed_run, encode_journal

Call = Callable[..., Result]


def _journal(state: Path, run: str, text: bytes) -> Path:
    path = get_journal_path(state, run)
    path.parent.mkdir(parents=True)
    path.write_bytes(text.replace(HEADER.run.encode(), run.encode()))
    return path


@pytest.fixture
def state(tmp_path: Path) -> Path:
    """A state directory with one passed and one aborted run."""
    _journal(tmp_path, "r1", encode_journal(build_passed_run()))
    _journal(tmp_path, "r2", encode_journal(build_aborted_run()).replace(b"1790000000.0", b"1790086400.0"))
    return tmp_path


@pytest.fixture
def call(state: Path) -> Call:
    """Invoke a command, isolated from this machine's CI variables and configuration."""
    mine = {"STRESSOR_STATE": str(state), "STRESSOR_CONFIG": "/dev/null"}
    mine["XDG_CONFIG_HOME"] = str(state)
    theirs = dict.fromkeys((*REVISION, *BUILD_URL, "GITHUB_RUN_ID", "STRESSOR_HISTORY"))

    def invoke(verb: click.Command, *words: str, **env: str) -> Result:
        return CliRunner().invoke(verb, words, env={**theirs, **mine, **env})

    return invoke


def _json(done: Result) -> dict[str, Any]:
    said = json.loads(done.stdout)
    assert list(said)[:4] == ["schema_version", "verdict", "exit_code", "next_command"]
    assert said["exit_code"] == done.exit_code
    assert isinstance(said, dict)
    return said


def test_runs_are_imported_listed_and_shown(call: Call, state: Path) -> None:
    assert isinstance(call(history, "list").exception, ConfigError), "a read-only command must not create the database"
    assert not (state / "history.db").exists()
    done = call(history, "import")
    assert done.exit_code == 0
    first, second, *_, last = done.stdout.splitlines()
    assert first == "r1  2026-09-21T14:13:20Z pass, 2 of 2 measurements valid"
    assert second == "r2  2026-09-22T14:13:20Z fail, nothing measured"
    assert last == "NEXT      stressor history show"
    assert [one.split()[1:3] for one in call(history, "list").stdout.splitlines()] == [
        ["run", "cluster"],
        ["r1", "lab"],
        ["r2", "lab"],
    ]
    assert "disk/sync_iops (fio on node1)  ?     812.5..812.5  0?" in call(history, "show").stdout
    shown = call(history, "show", "disk/sync_iops (fio on node2)").stdout
    assert "load was stopped: slow" in shown


def test_a_journal_that_cannot_be_read_keeps_nobody_else_out(call: Call, state: Path) -> None:
    path = _journal(state, "r0", b"{}\nno journal\n")
    done = call(history, "import", "-o", "json")
    said = _json(done)
    assert (done.exit_code, said["verdict"]) == (6, "unknown")
    assert [one["run"] for one in said["runs"]] == [None, "r1", "r2"]
    assert said["runs"][0]["problem"] == f"{path}:2: damaged: not JSON"
    assert [one["run"] for one in _json(call(history, "list", "-o", "json"))["runs"]] == [
        "r1",
        "r2",
    ]


def test_the_ci_job_is_that_of_a_single_run(call: Call) -> None:
    env = {"GIT_COMMIT": "abc", "BUILD_URL": "https://ci/7"}

    def jobs() -> list[tuple[str, str]]:
        runs = _json(call(history, "list", "-o", "json"))["runs"]
        return [(one["job"]["revision"], one["job"]["build_url"]) for one in runs]

    call(history, "import", **env)
    assert jobs() == [("", ""), ("", "")], "old runs do not belong to the current job"
    call(history, "import", "r2", **env)
    call(history, "import", "r1", "--revision", "def", **env)
    assert jobs() == [("def", "https://ci/7"), ("abc", "https://ci/7")]
    assert call(history, "import", "--revision", "x").exit_code == 2


def test_what_became_of_a_metric_as_json(call: Call) -> None:
    call(history, "import")
    said = _json(call(history, "show", "sync_iops", "--last", "1", "-o", "json"))
    assert [one["source"] for one in said["series"]] == ["fio on node1", "fio on node2"]
    (point,) = said["series"][0]["points"]
    assert (point["run"], point["value"]) == ("r2", None)
    assert point["doubt"] == "load was stopped: slow fsyncs 7 above 0"
    missing = call(history, "show", "sync_iosp").exception
    assert "did you mean `sync_iops`?" in str(missing)
    assert "no matching run has measurements" in str(call(history, "show", "--suite", "x").exception)


def test_a_name_out_of_a_journal_moves_no_cursor_in_an_error() -> None:
    hostile = Metric("lab", "demo", "disk", "sync_\x1b[2Jiops", "fio on *")
    with pytest.raises(ConfigError, match=r"did you mean `sync_\\x1b\[2Jiops`"):
        matching([hostile], "sync_iops")


def test_i4_json_has_a_value_that_does_not_count_and_says_so(call: Call, state: Path) -> None:
    _journal(state, "r3", encode_journal(build_passed_run()[:-4]))
    call(history, "import", "r3")
    (one, _) = _json(call(history, "show", "sync_iops", "-o", "json"))["series"]
    (point,) = one["points"]
    assert (point["value"], point["counted"]) == (812.5, None)
    call(history, "import", "r1")
    (one, _) = _json(call(history, "show", "sync_iops", "-o", "json"))["series"]
    assert [point["counted"] for point in one["points"]] == [812.5, None]


def test_two_runs_are_compared_without_a_store_too(call: Call, state: Path) -> None:
    assert call(compare, "r1", "r2").exit_code == 6, "the second run has no valid measurement"
    _journal(state, "r3", encode_journal(build_passed_run()).replace(b"812.5", b"900.5"))
    said = _json(call(compare, "r1", "r3", "-o", "json"))
    assert [one["change"] for one in said["figures"]] == ["unproven", "none"]
    assert [one["ratio"] for one in said["figures"]] == [pytest.approx(88 / 812.5), 0.0]
    assert not (state / "history.db").exists()
    call(history, "import", "r1")
    get_journal_path(state, "r1").unlink()
    assert call(compare, "r1", "r3").exit_code == 0, "one from the store, one from its journal"
    assert "run `r9` not found" in str(call(compare, "r1", "r9").exception)


def test_a_run_that_was_imported_before_its_end_is_compared_as_it_ended(call: Call, state: Path) -> None:
    path = _journal(state, "r3", encode_journal(build_passed_run()[:-4]))
    call(history, "import")
    assert call(compare, "r1", "r3").exit_code == 6
    path.write_bytes(encode_journal(build_passed_run()).replace(HEADER.run.encode(), b"r3"))
    assert call(compare, "r1", "r3").exit_code == 0


def test_a_store_that_cannot_be_looked_at_is_not_taken_for_none(call: Call, state: Path) -> None:
    too_long = str(state / ("x" * 300))
    for verb, *words in ((history, "list"), (compare, "r1", "r2")):
        found = call(verb, *words, "--store", too_long).exception
        assert f"{too_long}: cannot be read: File name too long" in str(found)


def test_journals_are_found_by_name_by_folder_and_by_file(state: Path, tmp_path: Path) -> None:
    first, second = get_journal_path(state, "r1"), get_journal_path(state, "r2")
    assert journals_of((), state) == (first, second)
    assert journals_of(("r2", str(state), str(first)), state) == (second, first)
    for word in ("r9", ""):
        with pytest.raises(ConfigError, match=f"`{word}` is neither a run in"):
            journals_of((word,), state)
    with pytest.raises(ConfigError, match="no journal"):
        journals_of((), tmp_path / "r9")


@pytest.mark.parametrize(
    ("env", "found"),
    [
        ({}, Job()),
        ({"CI_COMMIT_SHA": "a", "CI_JOB_URL": "https://gitlab/1"}, Job("a", "https://gitlab/1")),
        ({"BUILDKITE_COMMIT": "a", "BUILDKITE_BUILD_URL": "u"}, Job("a", "u")),
        ({"GIT_COMMIT": "a", "BUILD_URL": "u", "STRESSOR_BUILD_URL": "own"}, Job("a", "own")),
        (
            {
                "GITHUB_SHA": "a",
                "GITHUB_SERVER_URL": "https://github.com",
                "GITHUB_REPOSITORY": "o/r",
                "GITHUB_RUN_ID": "7",
            },
            Job("a", "https://github.com/o/r/actions/runs/7"),
        ),
        ({"GITHUB_SHA": "a", "GITHUB_RUN_ID": "7"}, Job("a")),
    ],
)
def test_a_ci_job_is_known_by_its_variables(env: dict[str, str], found: Job) -> None:
    assert job(env) == found


def test_wide_puts_each_row_on_one_line(call: Call, state: Path) -> None:
    _journal(state, "r3", encode_journal(build_passed_run()).replace(b'"lab"', b'"%s"' % (b"long" * 20)))
    call(history, "import")
    assert len(call(history, "list", "-o", "wide").output.splitlines()) == 4
    assert len(call(history, "list").output.splitlines()) > 4
    for verb, words in ((report, ["r1"]), (compare, ["r1", "r2"]), (history, ["show"])):
        wide, text = (call(verb, *words, "-o", form).output for form in ("wide", "text"))
        assert sorted(wide.split()) == sorted(text.split()) != []
