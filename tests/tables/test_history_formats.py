"""Every form of a history gives the same result as the clean file."""

import json

import pytest

from stressor.cli.nights_file import HistoryFile, parse_history
from stressor.core.changepoint import Rules
from stressor.errors import ConfigError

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


def parse(text: str) -> HistoryFile:
    return parse_history(text, "f", Rules())


def build_wide(header: str, row: str) -> str:
    rows = (row.format(day=day, ready=ready, cpu=cpu) for day, ready, cpu in RUNS)
    return "\n".join([header, *rows])


FORMS = {
    "semicolons and decimal commas": CLEAN.replace(",", ";").replace(".", ","),
    "tabs": CLEAN.replace(",", "\t"),
    "title rows": f'Nightly "report,,,\nDate,2026-03-19\n,,,\n{CLEAN}',
    "separator hint": "sep=;\n" + CLEAN.replace(",", ";"),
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
    "Orion CSV": build_wide(
        ",uuid,timestamp,ready,cpu", "{day},r{day},202603{day}02,{ready},{cpu}"
    ),
    "Otava CSV": build_wide(
        "time,run,ready,cpu", "2026.03.{day} 3:00:00 +0100,r{day},{ready},{cpu}"
    ),
    "date and clock": build_wide(
        "Date;Time;Run;ready;cpu", "{day}.3.2026;2:00;r{day};{ready};{cpu}"
    ),
}


@pytest.mark.parametrize("form", FORMS)
def test_form_gives_the_result_of_the_clean_file(form: str) -> None:
    result = parse(FORMS[form])
    assert result == parse(CLEAN)
    assert result.history.metrics["ready"].values == (1201.9, 1584.3, 1590.0)


def test_wide_form_separates_metrics_from_labels() -> None:
    result = parse(
        "time,commit,ocpVersion,Build ID,cluster,etcd_commit,pid,unmeasured\n"
        "2026-03-17,1234567,4.18,77,small,2.5,3,\n"
    )
    assert list(result.history.metrics) == ["etcd_commit", "pid", "unmeasured"]
    assert result.label_columns == ("commit", "ocpVersion", "Build ID", "cluster")


def test_header_may_be_longer_than_the_limit_for_one_cell() -> None:
    names = [f"{index}{'x' * 1000}" for index in range(140)]
    result = parse(f"time,{','.join(names)}\n2026-03-17{',1' * len(names)}")
    assert list(result.history.metrics) == names


def test_too_many_rows_are_refused_before_they_are_parsed() -> None:
    with pytest.raises(ConfigError, match="more rows than the limit of 2,000,000"):
        parse(HEADER + "1,a,1\n" * 2_000_000)


def test_time_beside_date_can_be_a_metric() -> None:
    assert parse("date,time\n2026-03-17,12.5\n").history.metrics["time"].values == (12.5,)


@pytest.mark.parametrize("name", ["", "nightly"])
def test_rows_without_a_unique_run_name_are_grouped_by_time(name: str) -> None:
    rows = ["02:00:00,b,1", "02:15:00,a,2", "02:15:04,b,3", "02:30:00,a,4", "02:30:04,b,5"]
    history = parse(HEADER + "".join(f"2026-03-17 {row},{name}\n" for row in rows)).history
    assert history.metrics["a"].values == (None, 2, 4)
    assert history.metrics["b"].values == (1, 3, 5)


def test_rows_of_a_named_run_may_be_hours_apart() -> None:
    assert parse(CLEAN.replace("02:00:00Z,cpu", "11:00:00Z,cpu")) == parse(CLEAN)
