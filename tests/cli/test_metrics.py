"""`stressor metrics` against a fake Prometheus."""

import json
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from stressor.cli.metrics import metrics, unix_s
from stressor.core.over_time import NO_SERIES
from stressor.errors import ConfigError
from tests.prometheuses import Played, playing, recorded
from tests.report.journals import HEADER, build_passed_run, encode_journal

PROFILE = """\
profile: small
step: 2s
variables: {job: {value: etcd}}
queries:
  - {name: db_bytes, query: "max(db{job=~$job})"}
  - {name: nothing, query: nothing}
"""
ANSWERS = {
    'max(db{job=~"etcd"})': (200, recorded("gap")),
    'max(db{job=~"k3s"})': (200, recorded("gap")),
    "nothing": (200, recorded("empty")),
}


def ask(tmp_path: Path, *words: str) -> tuple[Result, Played]:
    path = tmp_path / "profile.yaml"
    path.write_text(PROFILE)
    with playing(Played(ANSWERS)) as played:
        environment = {"STRESSOR_STATE": str(tmp_path)}
        call = [str(path), "--prometheus", played.url, *words]
        return CliRunner().invoke(metrics, call, env=environment), played


def test_the_phases_of_the_newest_run_are_asked_about(tmp_path: Path) -> None:
    folder = tmp_path / "runs" / "7f3a"
    folder.mkdir(parents=True)
    (folder / "journal.jsonl").write_bytes(encode_journal(build_passed_run()))
    done, played = ask(tmp_path, "-o", "json")
    assert (done.exit_code, done.stderr) == (6, "")
    document = json.loads(done.stdout)
    assert (document["run"], document["spans"][0]["name"]) == ("7f3a", "disk")
    assert [one["problems"] for one in document["queries"]] == [
        ["values for 9 of 30 times"],
        [NO_SERIES],
    ]
    assert float(played.asked[1][1]["start"]) == HEADER.anchor_unix_s + 7.5


def test_a_time_that_is_named(tmp_path: Path) -> None:
    words = ("--start", "2026-09-01T10:00:00Z", "--end", "2026-09-01T10:00:24Z")
    done, played = ask(tmp_path, *words, "--set", "job=k3s")
    assert done.exit_code == 6
    assert "INVALID   nothing: no series" in done.stdout
    assert "UNKNOWN   1 of 2 queries have a valid answer" in done.stdout
    assert "NEXT" not in done.stdout
    asked = played.asked[1][1]
    assert (asked["query"], float(asked["end"]) - float(asked["start"])) == (
        'max(db{job=~"k3s"})',
        24.0,
    )


@pytest.mark.parametrize(
    ("words", "why"),
    [
        (["--end", "5"], "--end needs --start"),
        (["--start", "5", "--run", "x"], "cannot be used together"),
        (["--start", "1.7e9", "--end", "1.7e9"], "must be before"),
        (["--start", "1.7e9", "--end", "9e9"], "must not be in the future"),
        (["--start", "20260901"], "not a time with a time zone"),
        (["--start", "1790000000000"], "not a time with a time zone"),
        (["--start", "2026-09-01T10:00:00"], "not a time with a time zone"),
        (["--start", "nan"], "not a time with a time zone"),
        (["--start", "yesterday"], "not a time with a time zone"),
        (["--set", "job"], "expected NAME=VALUE"),
    ],
)
def test_what_makes_no_sense_is_refused(tmp_path: Path, words: list[str], why: str) -> None:
    done, played = ask(tmp_path, *words)
    assert done.exit_code == 2
    assert why in " ".join(done.stderr.split())
    assert played.asked == []


def test_without_any_run_a_time_is_wanted(tmp_path: Path) -> None:
    done, _ = ask(tmp_path)
    assert isinstance(done.exception, ConfigError)


def test_times_as_people_write_them() -> None:
    assert unix_s("2026-09-01T12:00:00+02:00") == unix_s("2026-09-01T10:00:00Z") == 1788256800.0
    assert unix_s("1788256800.5") == 1788256800.5
