"""`stressor metrics` against a fake Prometheus."""

import json
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from stressor.access.prometheus.query import NO_SERIES
from stressor.base.common.options import parse_timestamp
from stressor.base.errors import ConfigError
from stressor.measure.report.metrics_cli import metrics_command
from tests.support.fake_prometheus import FakePrometheus, load_recorded_response, serve_prometheus
from tests.support.journals import HEADER, build_passed_run, encode_journal

PROFILE = """\
profile: small
step: 2s
variables: {job: {value: etcd}}
queries:
  - {name: db_bytes, query: "max(db{job=~$job})"}
  - {name: nothing, query: nothing}
"""
ANSWERS = {
    'max(db{job=~"etcd"})': (200, load_recorded_response("gap")),
    'max(db{job=~"k3s"})': (200, load_recorded_response("gap")),
    "nothing": (200, load_recorded_response("empty")),
}


def invoke_metrics(tmp_path: Path, *args: str) -> tuple[Result, FakePrometheus]:
    path = tmp_path / "profile.yaml"
    path.write_text(PROFILE)
    with serve_prometheus(FakePrometheus(ANSWERS)) as server:
        environment = {"STRESSOR_STATE": str(tmp_path)}
        call = [str(path), "--prometheus", server.url, *args]
        return CliRunner().invoke(metrics_command, call, env=environment), server


def test_latest_run_phases_are_queried_by_default(tmp_path: Path) -> None:
    folder = tmp_path / "runs" / "7f3a"
    folder.mkdir(parents=True)
    (folder / "journal.jsonl").write_bytes(encode_journal(build_passed_run()))
    result, server = invoke_metrics(tmp_path, "-o", "json")
    assert (result.exit_code, result.stderr) == (6, "")
    document = json.loads(result.stdout)
    assert (document["run"], document["spans"][0]["name"]) == ("7f3a", "disk")
    assert [item["problems"] for item in document["queries"]] == [
        ["values at only 9 of 30 evaluation times"],
        [NO_SERIES],
    ]
    assert float(server.requests[1][1]["start"]) == HEADER.anchor_unix_s + 7.5


def test_explicit_time_range_is_queried(tmp_path: Path) -> None:
    args = ("--start", "2026-09-01T10:00:00Z", "--end", "2026-09-01T10:00:24Z")
    result, server = invoke_metrics(tmp_path, *args, "--set", "job=k3s")
    assert result.exit_code == 6
    assert "INVALID   nothing: no series" in result.stdout
    assert "UNKNOWN   1 of 2 queries have a valid result" in result.stdout
    assert "NEXT" not in result.stdout
    request = server.requests[1][1]
    assert (request["query"], float(request["end"]) - float(request["start"])) == ('max(db{job=~"k3s"})', 24.0)


@pytest.mark.parametrize(
    ("args", "reason"),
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
def test_invalid_options_exit_2_without_querying(tmp_path: Path, args: list[str], reason: str) -> None:
    result, server = invoke_metrics(tmp_path, *args)
    assert result.exit_code == 2
    assert reason in " ".join(result.stderr.split())
    assert server.requests == []


def test_no_run_and_no_time_range_is_an_error(tmp_path: Path) -> None:
    result, _ = invoke_metrics(tmp_path)
    assert isinstance(result.exception, ConfigError)


def test_timestamp_accepts_rfc3339_and_unix_seconds() -> None:
    assert parse_timestamp("2026-09-01T12:00:00+02:00") == parse_timestamp("2026-09-01T10:00:00Z") == 1788256800.0
    assert parse_timestamp("1788256800.5") == 1788256800.5
