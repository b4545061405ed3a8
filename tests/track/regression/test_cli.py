"""`stressor changepoints` with a table file."""

import json
from collections.abc import Iterable
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from stressor.base.common import userfile
from stressor.base.errors import ConfigError
from stressor.track.regression.cli import changepoints_command

CPU = (25.1, 24.6, 25.4, 24.9, 25.3, 24.7, 25.0, 25.2, 24.8, 25.1, 32.3, 31.9, 32.4)


@pytest.fixture
def file(tmp_path: Path) -> Path:
    """`cpu` rises on day 11. `room` falls then, and its `worse` column says that lower is worse."""
    rows = [
        f"2025-06-{day:02},{row}" for day, cpu in enumerate(CPU, 1) for row in (f"cpu,{cpu},", f"room,{60 - cpu},lower")
    ]
    path = tmp_path / "nights.csv"
    path.write_text("\ufefftime,metric,value,worse\n" + "\n".join(rows), encoding="utf-8")
    return path


def invoke_changepoints(*args: object, stdin: str | None = None) -> Result:
    return CliRunner().invoke(changepoints_command, [str(arg) for arg in args], input=stdin)


def list_failed_metrics(result: Result) -> list[str]:
    document = json.loads(result.stdout)
    return [metric["metric"] for metric in document["metrics"] if metric["verdict"] == "fail"]


def test_confirmed_regression_exits_8(file: Path) -> None:
    result = invoke_changepoints(file)
    assert result.exit_code == 8, result.output
    assert "cpu +28.9% since 2025-06-11T00:00:00Z" in result.stdout
    assert "VERDICT   FAIL  exit code 8" in result.stdout


def test_stdin_gives_same_output_as_file(file: Path) -> None:
    result = invoke_changepoints("-", stdin=file.read_text(encoding="utf-8"))
    assert result.stdout == invoke_changepoints(file).stdout


@pytest.mark.parametrize(
    ("args", "failed"),
    [
        ((), ["cpu", "room"]),
        (("--worse", "lower"), ["room"]),
        (("--worse", "cpu=lower", "--worse", "room=higher"), []),
        (("--precision", "8"), []),
        (("--precision", "cpu=8", "--precision", "room=7"), ["room"]),
        (("--max-p", "1e-13"), []),
        (("--metric", "cpu"), ["cpu"]),
        (("--since", "2025-06-11"), ["cpu", "room"]),
        (("--since", "2025-06-12"), []),
        (("--since", "2d"), ["cpu", "room"]),
        (("--since", "1d"), []),
    ],
)
def test_options_select_which_metrics_fail(file: Path, args: tuple[str, ...], failed: list[str]) -> None:
    result = invoke_changepoints(file, "-o", "json", *args)
    assert list_failed_metrics(result) == failed
    assert result.exit_code == (8 if failed else 0)


def test_short_history_is_inconclusive(file: Path) -> None:
    few = "".join(file.read_text(encoding="utf-8-sig").splitlines(keepends=True)[:13])
    assert invoke_changepoints("-", stdin=few).exit_code == 6


@pytest.mark.parametrize(
    ("args", "message"),
    [
        (("--worse", "cpu=up"), "--worse cpu=up: worse `up` is not valid"),
        (("--precision", "cpu="), "--precision cpu=: precision `` is not valid"),
        (("--precision", "cpi=3"), "no run has measured 'cpi'\navailable metrics: 'cpu', 'room'"),
        (("--metric", "cpi"), "no run has measured 'cpi'\navailable metrics: 'cpu', 'room'"),
        (("--since", "monday"), "--since monday: time `monday` is not a date"),
        (("--since", "2025-06-14"), "--since 2025-06-14: no run matches; the latest started at 2025-06-13T00:00:00Z"),
    ],
)
def test_invalid_option_raises_config_error(file: Path, args: tuple[str, ...], message: str) -> None:
    error = invoke_changepoints(file, *args).exception
    assert isinstance(error, ConfigError)
    assert str(error).startswith(message)


def test_unreadable_file_raises_config_error(tmp_path: Path) -> None:
    binary = tmp_path / "binary"
    binary.write_bytes("time,cpu\n2026-03-01,1.5\n".encode("utf-16")[:-1])
    workbook = tmp_path / "nights.xlsx"
    workbook.write_bytes(b"PK\x03\x04\x14\x00")
    for path, message in (
        (tmp_path, "has no readable results"),
        (tmp_path / "missing", "cannot be read"),
        (binary, "is not UTF-8, UTF-16 or Windows-1252 text"),
        (workbook, "Save the sheet as CSV"),
    ):
        error = invoke_changepoints(path).exception
        assert isinstance(error, ConfigError)
        assert str(error).startswith(f"{path}:")
        assert message in str(error)


def build_table(header: str, rows: Iterable[object]) -> str:
    """One row per day from 1 March 2026."""
    return "\n".join([header, *(f"2026-03-{day:02},{row}" for day, row in enumerate(rows, 1))])


def normalize_output(result: Result) -> str:
    return " ".join(result.output.split())


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "cp1252"])
def test_encoding_does_not_change_the_result(tmp_path: Path, encoding: str) -> None:
    text = build_table("time,Größe", CPU)
    path = tmp_path / "nights.csv"
    path.write_bytes(text.encode(encoding))
    result = invoke_changepoints(path, "-o", "json")
    assert list_failed_metrics(result) == ["Größe"]
    assert ("Windows-1252" in result.stderr) == (encoding == "cp1252")


def test_table_above_the_size_limit_is_refused(tmp_path: Path) -> None:
    path = tmp_path / "nights.csv"
    with path.open("wb") as sparse:
        sparse.truncate(userfile.MAX_DATA_BYTES + 1)
    assert "is larger than 256 MiB" in str(invoke_changepoints(path).exception)


def test_changed_label_is_shown_with_the_change() -> None:
    rows = (f"{cpu},{'large' if cpu > 30 else 'small'},eu,{3 + (cpu > 30)}" for cpu in CPU)
    text = build_table("time,cpu,cluster,region,nodes", rows)
    output = normalize_output(invoke_changepoints("-", "--label", "nodes", stdin=text))
    assert "changed: cluster small -> large changed: nodes 3 -> 4 UNCHANGED" in output
    assert "not read as metrics: cluster, region, nodes" in output
    document = json.loads(invoke_changepoints("-", "--metric", "cpu", "-o", "json", stdin=text).stdout)
    assert document["ignored_columns"] == ["cluster", "region"]
    (change,) = document["metrics"][0]["changes"]
    assert change["changed_labels"] == {"cluster": {"before": "small", "after": "large"}}


def test_label_with_directions_gets_a_warning() -> None:
    text = build_table("time,metric,value,direction", (f"cpu,{cpu},higher" for cpu in CPU))
    assert "name it `worse`" in invoke_changepoints("-", stdin=text).stderr


@pytest.mark.parametrize(("newest", "code"), [(["+Inf"] * 7 + [25.0], 6), ([25.0, "inf"], 6), (["inf", 25.0], 0)])
def test_i11_infinite_values_are_reported(newest: list[object], code: int) -> None:
    result = invoke_changepoints("-", stdin=build_table("time,p99", [*CPU[:10], *newest]))
    assert result.exit_code == code
    assert "on: the value is infinite" in normalize_output(result)
    assert ("UNKNOWN p99: infinite in" in normalize_output(result)) == (code == 6)


def test_short_baseline_is_reported() -> None:
    result = invoke_changepoints("-", stdin=build_table("time,cpu", [7.9, 9.1, *CPU[:10]]))
    assert result.exit_code == 0
    assert "SKIPPED cpu: 2 runs from 2026-03-01T00:00:00Z on: a baseline" in normalize_output(result)


@pytest.mark.parametrize(
    ("metric", "run", "code", "missing", "message"),
    [
        ("cpus", "r10", 8, ["metric"], "matches no metric. Did you mean cpu?"),
        ("cpu", "r61", 8, ["run"], "in run r61 matches no run"),
        ("cpu", "r1", 8, ["regression"], "matches no open regression"),
        ("cpu", "r10", 0, [], "ACKED cpu"),
        ("excluded", "r10", 8, [], "VERDICT FAIL"),
    ],
)
def test_unmatched_ack_is_reported(
    tmp_path: Path, metric: str, run: str, code: int, missing: list[str], message: str
) -> None:
    text = build_table("time,cpu,excluded,run", (f"{v},1,r{n}" for n, v in enumerate(CPU)))
    acks = tmp_path / "acks.yaml"
    acks.write_text(f"- {{metric: {metric}, run: {run}, reason: known, expires: 2027-01-31}}")
    args = ("-", "--metric", "cpu", "--ack", acks)
    result = invoke_changepoints(*args, stdin=text)
    assert result.exit_code == code
    assert message in normalize_output(result)
    document = json.loads(invoke_changepoints(*args, "-o", "json", stdin=text).stdout)
    assert [entry["no_such"] for entry in document["unmatched_acks"]] == missing


def test_counter_orders_runs_but_cannot_count_days() -> None:
    text = "time,cpu\n" + "".join(f"{build},{cpu}\n" for build, cpu in enumerate(CPU, 700))
    result = invoke_changepoints("-", stdin=text)
    assert result.exit_code == 8
    assert "time 700 is not a date" in result.stderr
    assert "--since cannot count days" in str(invoke_changepoints("-", "--since", "1d", stdin=text).exception)
    assert invoke_changepoints("-", "--since", "1d", "--time-format", "unix", stdin=text).exit_code == 8


def test_options_resolve_an_ambiguous_file() -> None:
    rows = (f"{day:02}/03/2026;{cpu:.3f}".replace(".", ",") for day, cpu in enumerate(CPU[1:], 1))
    text = "\n".join(["time;cpu", *rows])
    assert "--time-format day-first" in str(invoke_changepoints("-", stdin=text).exception)
    args = ("-", "--time-format", "day-first")
    assert "--decimal comma" in str(invoke_changepoints(*args, stdin=text).exception)
    output = normalize_output(invoke_changepoints(*args, "--decimal", "comma", stdin=text))
    assert "25 -> 32.3 between 2026-03-09T00:00:00Z and 2026-03-10T00:00:00Z" in output
