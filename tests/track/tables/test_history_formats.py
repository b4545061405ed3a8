"""Every form of a history gives the same result as the clean file."""

import json

import pytest

from stressor.base.errors import ConfigError
from stressor.track.regression.results.model import LoadedHistory
from tests.support.result_files import load_history

RUNS = [(16, 1201.9, 25.63), (17, 1584.3, 25.5), (18, 1590.0, 24.87)]
LONG = [
    {"time": f"2026-03-{day}T02:00:00Z", "metric": metric, "value": value, "run": f"r{day}"}
    for day, ready, cpu in RUNS
    for metric, value in (("ready", ready), ("cpu", cpu))
]
HEADER = "time,metric,value,run\n"
BODY = "".join(",".join(map(str, row.values())) + "\n" for row in LONG)
CLEAN = HEADER + BODY
ORION = [
    {
        "uuid": f"r{day}",
        "timestamp": 1773712800 + (day - 17) * 86400,
        "metrics": {"ready": {"value": ready, "percentage_change": 0}, "cpu": {"value": cpu}},
        "is_changepoint": False,
    }
    for day, ready, cpu in RUNS
]


def parse_text(text: str) -> LoadedHistory:
    return load_history(text)


def build_wide(header: str, row: str) -> str:
    rows = (row.format(day=day, ready=ready, cpu=cpu) for day, ready, cpu in RUNS)
    return "\n".join([header, *rows])


FORMS = {
    "semicolons and decimal commas": CLEAN.replace(",", ";").replace(".", ","),
    "tabs": CLEAN.replace(",", "\t"),
    "title rows": f'Nightly "report,,,\nDate,2026-03-19\n,,,\n{CLEAN}',
    "separator hint": "sep=;\n" + CLEAN.replace(",", ";"),
    "other separator": "sep=|\n" + CLEAN.replace(",", "|"),
    "several summary rows": f"{CLEAN}Summe,,4452.2,\n,Max,1590,\n",
    "row that is commented out": f"{CLEAN}#2026-03-19T02:00:00Z,ready,9,r19\n",
    "zone names": CLEAN.replace("T02:00:00Z,ready", " 03:00 MEZ,ready").replace(
        "T02:00:00Z", " 03:00:00 GMT+0100 (Central European Standard Time)"
    ),
    "pandas index saved twice": build_wide(
        "Unnamed: 0.1,level_0,time,run,ready,cpu", "{day},{day},202603{day}02,r{day},{ready},{cpu}"
    ),
    "empty rows": f"{HEADER}  \n,,,\n{BODY},,,\n",
    "units row": f"{HEADER}(UTC),,[ms],\n{BODY}",
    "totals row": f"{CLEAN}Total,,4452.2,\n",
    "comments": f"# nightly\n{CLEAN}# end\n",
    "concatenated files": f"\ufeff{HEADER}\ufeff{CLEAN}",
    "letter case": HEADER.upper() + BODY,
    "trailing separator": CLEAN.replace("\n", ",\r"),
    "code fence": f"```csv\n{CLEAN}```\n",
    "time per row": CLEAN.replace("00Z,cpu", "07Z,cpu"),
    "JSON lines": "\n".join(map(json.dumps, LONG)),
    "JSON with a comment": "// nightly\n" + json.dumps(LONG),
    "JSON array": json.dumps(LONG, indent=2).replace('"time"', '"Time"', 1),
    "wrapped JSON array": json.dumps({"count": 6, "results": LONG}),
    "Orion JSON": json.dumps(ORION, indent=2),
    "Orion CSV": build_wide(",uuid,timestamp,ready,cpu", "{day},r{day},202603{day}02,{ready},{cpu}"),
    "Otava CSV": build_wide("time,run,ready,cpu", "2026.03.{day} 3:00:00 +0100,r{day},{ready},{cpu}"),
    "date and clock": build_wide("Date;Time;Run;ready;cpu", "{day}.3.2026;2:00;r{day};{ready};{cpu}"),
}


@pytest.mark.parametrize("form", FORMS)
def test_form_gives_the_result_of_the_clean_file(form: str) -> None:
    result = parse_text(FORMS[form])
    assert result.history == parse_text(CLEAN).history
    assert result.history.metrics["ready"].values == (1201.9, 1584.3, 1590.0)


def test_wide_form_separates_metrics_from_labels() -> None:
    result = parse_text(
        "time,commit,ocpVersion,Build ID,cluster,etcd_commit,pid,unmeasured\n2026-03-17,1234567,4.18,77,small,2.5,3,\n"
    )
    assert list(result.history.metrics) == ["etcd_commit", "pid", "unmeasured"]
    assert result.summary.labels == ("commit", "ocpVersion", "Build ID", "cluster")


def test_header_may_be_longer_than_the_limit_for_one_cell() -> None:
    names = [f"{index}{'x' * 1000}" for index in range(140)]
    result = parse_text(f"time,{','.join(names)}\n2026-03-17{',1' * len(names)}")
    assert list(result.history.metrics) == names


def test_too_many_rows_are_refused_before_they_are_parsed() -> None:
    with pytest.raises(ConfigError, match="more rows than the limit of 2,000,000"):
        parse_text(HEADER + "1,a,1\n" * 2_000_000)


def test_time_beside_date_can_be_a_metric() -> None:
    assert parse_text("date,time\n2026-03-17,12.5\n").history.metrics["time"].values == (12.5,)


@pytest.mark.parametrize("name", ["", "nightly"])
def test_rows_without_a_unique_run_name_are_grouped_by_time(name: str) -> None:
    rows = ["02:00:00,b,1", "02:15:00,a,2", "02:15:04,b,3", "02:30:00,a,4", "02:30:04,b,5"]
    history = parse_text(HEADER + "".join(f"2026-03-17 {row},{name}\n" for row in rows)).history
    assert history.metrics["a"].values == (None, 2, 4)
    assert history.metrics["b"].values == (1, 3, 5)


def test_rows_of_a_named_run_may_be_hours_apart() -> None:
    assert parse_text(CLEAN.replace("02:00:00Z,cpu", "11:00:00Z,cpu")).history == parse_text(CLEAN).history


@pytest.mark.parametrize("name", ["No.", "Nr", "Build No.", "Iteration"])
def test_counter_is_not_a_metric(name: str) -> None:
    assert parse_text(f"{name},time,cpu\n7,2026-03-17,2\n").summary.labels == (name,)


@pytest.mark.parametrize("run", ["#12", "total", "max"])
def test_run_name_is_not_taken_for_a_comment_or_a_summary(run: str) -> None:
    history = parse_text(f"run,time,cpu\nfirst,1773712800,1\n{run},1773799200,2\n").history
    assert history.metrics["cpu"].values == (1, 2)


def test_unquoted_comma_is_refused_below_a_header_with_a_trailing_comma() -> None:
    with pytest.raises(ConfigError, match="f:3: the row has a value after column 2"):
        parse_text("time,ready,\n2026-03-17,900,\n2026-03-18,1,600\n")


def test_possible_thousands_separator_causes_a_warning() -> None:
    (warning,) = parse_text("time,ready\n2026-03-17,900\n2026-03-18,1.600\n").files[0].warnings
    assert warning.startswith("value `1.600` on line 3 is read as 1.6.")


@pytest.mark.parametrize(("cell", "first"), [("{day} MiB", 16 * 2**20), ("0:20:{day}", 1216), ("1m{day}s", 76)])
def test_column_with_units_is_a_metric_and_a_constant_size_is_a_label(cell: str, first: int) -> None:
    result = parse_text(build_wide("time,cpu,used,size,commit", f"2026-03-{{day}},1,{cell},8Gi,{{day}}abc"))
    assert result.history.metrics["used"].values[0] == first
    assert result.summary.labels == ("size", "commit")


def test_skipped_lines_are_reported() -> None:
    (ignored,) = parse_text(f"Nightly report\n{CLEAN}Total,,4452.2,\n").summary.ignored
    assert ignored.endswith("on line 1, 9")
