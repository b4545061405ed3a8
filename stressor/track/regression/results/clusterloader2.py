"""Read ClusterLoader2's summaries in its `dataItems` format.

Sources, in clusterloader2/pkg of kubernetes/perf-tests: measurement/util/perftype.go for the content, and
test/simple_test_executor.go for the name, SUMMARY_TEST_TIME.json. Only that name has the time.
"""

from collections.abc import Mapping, Sequence

from stressor.base.common.text import format_timestamp
from stressor.base.stats.changepoint import WorseDirection
from stressor.track.regression.results.fields import require_array, require_number, require_object, select_labels
from stressor.track.regression.results.model import ResultFile, ResultFormat
from stressor.track.regression.results.paths import find_path_time, get_undated_stem
from stressor.track.tables.model import Cell, Record, TableError
from stressor.track.tables.units import SECONDS, list_scales

_COUNT_LABELS = ("Count", "SlowCount")
"""APIResponsiveness writes its numbers of requests as labels. They differ in each run, and identify nothing."""
_UNIT_LABEL = "unit"
_RATE_NAMES = ("throughput", "packet_per_second")


def is_summary(item: object) -> bool:
    """Return whether a JSON value is a summary with `dataItems`."""
    return isinstance(item, dict) and "dataItems" in item


def read_summary(name: str, items: Sequence[Cell]) -> ResultFile:
    """Read one file. Raises TableError."""
    time = find_path_time(name)
    if time is None:
        example = "PodStartupLatency_load_2026-03-17T02:00:00Z.json"
        raise TableError(0, f"the name of a ClusterLoader2 summary must have its time. Name it like {example}")
    if len(items) > 1:
        raise TableError(items[1].line, "a second summary has no time of its own. Keep one file per summary")
    line, summary = items[0].line, require_object(items[0].value, "summary", 1)
    source = get_undated_stem(name)
    summary_labels = select_labels(require_object(summary.get("labels"), "labels", line))
    records: list[Record] = []
    directions: dict[str, WorseDirection] = {}
    latencies: set[str] = set()
    ignored: set[str] = set()
    for entry in require_array(summary["dataItems"], "dataItems", line):
        item = require_object(entry, "dataItems", line)
        item_labels = select_labels(require_object(item.get("labels"), "labels", line))
        ignored.update(f"the label `{label}`" for label in _COUNT_LABELS if label in item_labels)
        subject, unit = _name_item(source, item_labels), str(item.get("unit") or "")
        values = {}
        for bucket, value in require_object(item.get("data"), "data", line).items():
            metric = f"{subject}/{bucket}"
            values[metric] = require_number(value, bucket, line)
            if direction := _find_direction(metric, unit):
                directions[metric] = direction
        if SECONDS in list_scales(unit):
            latencies.update(values)
        labels = {**summary_labels, _UNIT_LABEL: unit}
        # Each summary is a whole run, however soon the next one follows.
        run_id = format_timestamp(time.at_s)
        if values:
            records.append(Record(time.at_s, values, labels, subject, source, run_id=run_id))
    return ResultFile(
        name,
        ResultFormat.CLUSTERLOADER2,
        records,
        time_field="the file's name",
        unit_labels={metric: _UNIT_LABEL for record in records for metric in record.values},
        directions=directions,
        latencies=frozenset(latencies),
        ignored=sorted(ignored),
    )


def _name_item(source: str, labels: Mapping[str, str]) -> str:
    """An item's labels are its identity. Most summaries have only the label `Metric`."""
    parts = [source, labels.get("Metric", "")]
    for label, text in sorted(labels.items()):
        if text and label != "Metric" and label not in _COUNT_LABELS:
            parts.append(f"{label}={text}")
    return "/".join(part for part in parts if part)


def _find_direction(metric: str, unit: str) -> WorseDirection | None:
    if SECONDS in list_scales(unit) or "Lost_Packets" in metric:
        return WorseDirection.HIGHER
    # Only the summary's kind and the item count: a test's name may have any word.
    kind, item = metric.partition("_")[0], metric.partition("/")[2]
    if any(rate in f"{kind} {item}".lower() for rate in _RATE_NAMES):
        return WorseDirection.LOWER
    return None
