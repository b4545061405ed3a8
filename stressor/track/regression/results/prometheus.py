"""Read saved responses of Prometheus's query API.

Source: https://prometheus.io/docs/prometheus/latest/querying/api/. A range query gives a matrix with `values`, and an
instant query a vector with one `value` per series. A file may also have several responses, or only their `data` or
`result`.
"""

from collections.abc import Iterator, Sequence

from stressor.access.prometheus.query import INFO_PREFIX
from stressor.track.regression.results.fields import (
    require_array,
    require_number,
    require_object,
    require_time,
    select_labels,
)
from stressor.track.regression.results.model import FileProblem, ResultFile, ResultFormat
from stressor.track.tables.model import Cell, Record, TableError, check_row_count, quote_value

_UNNAMED_METRIC = "value"
"""Functions and aggregations drop a series' name."""


def is_response(item: object) -> bool:
    """Return whether a JSON value is a response, its `data`, or one series of its `result`."""
    if not isinstance(item, dict):
        return False
    data = item.get("data", item)
    is_error = item.get("status") == "error" and "errorType" in item
    is_series = isinstance(item.get("metric"), dict) and not item.keys().isdisjoint(("values", "value", "histograms"))
    return is_error or is_series or (isinstance(data, dict) and "resultType" in data)


def read_responses(name: str, items: Sequence[Cell]) -> ResultFile:
    """Read one file. Raises TableError."""
    records: list[Record] = []
    problems: list[FileProblem] = []
    for line, item in items:
        response = require_object(item, "response", line)
        if response.get("status") == "error":
            raise TableError(line, f"Prometheus refused the query: {quote_value(response.get('error'))}. Query again")
        messages = []
        first = len(records)
        for entry in _list_series(response, line):
            series = require_object(entry, "result", line)
            if "histograms" in series or "histogram" in series:
                messages.append("native histograms are not read. Query histogram_quantile() of them")
            records += _read_samples(series, line)
            check_row_count(len(records))
        for warning in require_array(response.get("warnings"), "warnings", line):
            if not str(warning).startswith(INFO_PREFIX):
                messages.append(f"Prometheus warns that data may be missing: {quote_value(warning)}. Query again")
        if len(records) == first and not messages:
            messages.append("the query returned no series. Check the query and its time range")
        newest_s = max((record.at_s for record in records[first:]), default=None)
        problems += (FileProblem(f"{name}: {message}", newest_s) for message in dict.fromkeys(messages))
    labels = frozenset(label for record in records for label in record.labels)
    return ResultFile(
        name,
        ResultFormat.PROMETHEUS,
        records,
        time_field="the samples",
        columns=tuple(dict.fromkeys(record.subject for record in records)),
        declared_labels=labels,
        problems=problems,
    )


def _list_series(response: dict[str, object], line: int) -> list[object]:
    if "metric" in response:
        return [response]
    data = require_object(response.get("data", response), "data", line)
    if data.get("resultType") == "scalar":
        return [{"value": data.get("result")}]
    if data.get("resultType") not in ("matrix", "vector"):
        raise TableError(line, f"`resultType` is {quote_value(data.get('resultType'))}, not `matrix`. Query a range")
    return require_array(data.get("result"), "result", line)


def _read_samples(series: dict[str, object], line: int) -> Iterator[Record]:
    labels = select_labels(require_object(series.get("metric"), "metric", line))
    metric = labels.pop("__name__", "") or _UNNAMED_METRIC
    for pair in [series["value"]] if "value" in series else require_array(series.get("values"), "values", line):
        if not isinstance(pair, list) or len(pair) != 2:
            raise TableError(line, "a sample is not a pair of time and value. Restore the file")
        at_s = require_time(pair[0], "time", line)
        yield Record(at_s, {metric: require_number(pair[1], "value", line)}, labels, subject=metric, source=metric)
