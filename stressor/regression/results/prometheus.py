"""Read saved responses of Prometheus's query API.

Source: https://prometheus.io/docs/prometheus/latest/querying/api/. A range query gives a matrix with `values`, and an
instant query a vector with one `value` per series. A file may also have several responses, or only their `data` or
`result`.
"""

import math
from collections import Counter
from collections.abc import Hashable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import pairwise

from stressor.prometheus.query import INFO_PREFIX
from stressor.regression.results.fields import (
    require_array,
    require_number,
    require_object,
    require_time,
    select_labels,
)
from stressor.regression.results.model import FileProblem, ResultFile, ResultFormat
from stressor.regression.results.paths import remove_path_times
from stressor.tables.model import Cell, ReadOptions, Record, TableError, check_row_count, quote_value

_UNNAMED_METRIC = "value"
"""Functions and aggregations drop a series' name."""
_COUNTER_SUFFIXES = ("_total", "_count", "_sum", "_bucket")
_RATE_UNIT = "increase per second"
MIN_COUNTER_RISES, MIN_RISES_PER_RESET = 10, 3
"""Some gauges are named like counters, so a counter must also rise this often."""

_Samples = dict[float, float]
"""The values of one series by Unix time."""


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


def convert_counters(files: Sequence[ResultFile], options: ReadOptions) -> list[ResultFile]:
    """Replace each counter with its rate, unless --value names it. A counter's own value mostly shows the uptime."""
    series: dict[tuple[str, Hashable], _Samples] = {}
    for file in files:
        for record in file.records if file.format is ResultFormat.PROMETHEUS else ():
            if record.subject.endswith(_COUNTER_SUFFIXES) and record.subject not in options.values:
                samples = series.setdefault(_identify_series(file, record), {})
                value = record.values[record.subject]
                if value is not None and math.isfinite(value):
                    samples[record.at_s] = value
    counters = _find_counters(series)
    rates = {key: _compute_rates(samples) for key, samples in series.items() if key[0] in counters}
    converted = []
    for file in files:
        if not counters or file.format is not ResultFormat.PROMETHEUS:
            converted.append(file)
            continue
        records = []
        for record in file.records:
            if record.subject in counters:
                rate = rates[_identify_series(file, record)].get(record.at_s)
                records.append(replace(record, values={record.subject: rate}))
            else:
                records.append(record)
        converted.append(replace(file, records=records, units=dict.fromkeys(counters, _RATE_UNIT)))
    return converted


def _identify_series(file: ResultFile, record: Record) -> tuple[str, Hashable]:
    """Return the metric, and what tells the series from its others. A series continues in the next day's file."""
    return record.subject, (remove_path_times(file.name), frozenset(record.labels.items()))


def _find_counters(series: Mapping[tuple[str, Hashable], _Samples]) -> list[str]:
    rises: Counter[str] = Counter()
    resets: Counter[str] = Counter()
    for (metric, _), samples in series.items():
        for (_, earlier), (_, later) in pairwise(sorted(samples.items())):
            rises[metric] += later > earlier
            resets[metric] += later < earlier
    return [metric for metric in rises if rises[metric] >= max(MIN_COUNTER_RISES, MIN_RISES_PER_RESET * resets[metric])]


def _compute_rates(samples: _Samples) -> _Samples:
    """The first sample has no rate. Nor has one after a reset, because the increase before the reset is lost."""
    rates = {}
    for (earlier_s, earlier), (later_s, later) in pairwise(sorted(samples.items())):
        if later >= earlier:
            rates[later_s] = (later - earlier) / (later_s - earlier_s)
    return rates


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
