"""Read the documents of kube-burner's local indexer.

Sources, in kube-burner/kube-burner: the pages Indexing, Metric profile and Measurements, pkg/burner/metadata.go and
pkg/prometheus/prometheus.go. Each file is an array of documents. `uuid` identifies the run, and `metricName` the kind
of document.
"""

from collections.abc import Hashable, Mapping, Sequence
from dataclasses import replace
from pathlib import PurePath
from typing import Any

from stressor.base.stats.changepoint import WorseDirection
from stressor.track.regression.results.fields import require_number, require_object, require_time, select_labels
from stressor.track.regression.results.model import FileProblem, ResultFile, ResultFormat
from stressor.track.tables.json_rows import flatten_object
from stressor.track.tables.model import Cell, ReadOptions, Record, TableError, quote_value
from stressor.track.tables.runs import aggregate_samples

JOB_LABEL = "jobName"

_SUMMARY = "jobSummary"
_SUMMARY_METRICS = {"elapsedTime": WorseDirection.HIGHER, "achievedQps": WorseDirection.LOWER}
_SUMMARY_OWN_FIELDS = frozenset({"uuid", "metricName", "executionErrors", "incrementalLoadUUID", *_SUMMARY_METRICS})
_STATISTICS = ("P99", "P95", "P50", "min", "max", "avg")
_PER_OBJECT_SUFFIX, _QUANTILES_SUFFIX = "Measurement", "QuantilesMeasurement"
_ALERT = "alert"
_HOUR_LENGTH = len("2026-05-01T02")

Document = Mapping[str, Any]


def is_document(item: object) -> bool:
    """Return whether a JSON value was written by kube-burner."""
    if not isinstance(item, dict) or "uuid" not in item or not isinstance(item.get("metricName"), str):
        return False
    if not isinstance(item.get("timestamp"), str):
        return False
    kind = item["metricName"]
    return "query" in item or "quantileName" in item or kind in (_SUMMARY, _ALERT) or kind.endswith(_PER_OBJECT_SUFFIX)


def read_documents(name: str, items: Sequence[Cell], options: ReadOptions) -> ResultFile:
    """Read one file. Raises TableError."""
    samples: dict[Hashable, list[Record]] = {}
    directions: dict[str, WorseDirection] = {}
    declared: set[str] = set()
    problems: list[FileProblem] = []
    ignored: set[str] = set()
    for line, document in items:
        if (
            not isinstance(document, dict)
            or not isinstance(document.get("metricName"), str)
            or not document.get("uuid")
        ):
            raise TableError(line, "the document has no `metricName` or no `uuid`. Restore the file")
        record = _read_document(document, line, directions)
        if not record.values:
            ignored.add(f"{quote_value(document['metricName'])} documents")
            continue
        declared.update(require_object(document.get("labels"), "labels", line))
        if record.subject == _SUMMARY and document.get("passed") is False:
            problems.append(FileProblem(f"{name}: job {quote_value(record.labels[JOB_LABEL])} failed", record.at_s))
        # A run has thousands of samples, so they are aggregated at once. The hour keeps runs with one `uuid` apart.
        hour = str(document["timestamp"])[:_HOUR_LENGTH]
        samples.setdefault((record.run, hour, record.subject, *record.labels.items()), []).append(record)
    records = [_aggregate_records(group, options) for group in samples.values()]
    return ResultFile(
        name,
        ResultFormat.KUBE_BURNER,
        records,
        time_field="timestamp",
        run_field="uuid",
        columns=("labels", "metadata", "query", "uuid", "timestamp"),
        declared_labels=frozenset(declared),
        directions=directions,
        latencies=frozenset(metric for metric, worse in directions.items() if worse is WorseDirection.HIGHER),
        ignored=sorted(ignored),
        problems=problems,
    )


def join_files(files: Sequence[ResultFile]) -> list[ResultFile]:
    """Give each record the metadata of its job's summary, and drop the latencies of single objects where quantiles
    summarize them."""
    metadata: dict[Hashable, Mapping[str, str]] = {}
    summarized: set[str] = set()
    for file in files:
        for record in file.records if file.format is ResultFormat.KUBE_BURNER else ():
            if record.subject == _SUMMARY:
                metadata[PurePath(file.name).parent, record.run, record.labels[JOB_LABEL]] = record.labels
            elif "/" in record.subject:
                summarized.add(record.subject.partition("/")[0] + _PER_OBJECT_SUFFIX)
    joined = []
    for file in files:
        if file.format is not ResultFormat.KUBE_BURNER:
            joined.append(file)
            continue
        folder = PurePath(file.name).parent
        records, ignored = [], set(file.ignored)
        for record in file.records:
            if record.subject in summarized:
                ignored.add(f"{quote_value(record.subject)} documents, because their quantiles are read")
            else:
                job_labels = metadata.get((folder, record.run, record.labels[JOB_LABEL]), {})
                records.append(replace(record, labels={**job_labels, **record.labels}))
        joined.append(replace(file, records=records, ignored=sorted(ignored)))
    return joined


def _read_document(document: Document, line: int, directions: dict[str, WorseDirection]) -> Record:
    """Return a record, which has no values if the document is not a measurement. Add its metrics to `directions`."""
    kind, run = document["metricName"], str(document["uuid"])
    subject, fields = _find_measured_fields(document)
    values: dict[str, float | None] = {}
    for metric, field in fields.items():
        values[metric] = require_number(document.get(field), field, line)
        # Nothing says which way is worse for the value of a query. All other fields but one are latencies.
        if field != "value":
            directions[metric] = _SUMMARY_METRICS.get(field, WorseDirection.HIGHER)
    job_config = require_object(document.get("jobConfig"), "jobConfig", line)
    labels = select_labels(flatten_object(require_object(document.get("metadata"), "metadata", line)))
    labels.pop("incrementalLoadUUID", None)
    if kind == _SUMMARY:
        for name, text in select_labels(flatten_object(document)).items():
            is_repeated = name == "jobConfig.name" or name.startswith("metadata.")
            if name not in _SUMMARY_OWN_FIELDS and not name.lower().endswith("timestamp") and not is_repeated:
                labels[name] = text
    labels.update(select_labels(require_object(document.get("labels"), "labels", line)))
    labels[JOB_LABEL] = str(document.get(JOB_LABEL) or job_config.get("name") or "")
    at_s = require_time(document.get("timestamp"), "timestamp", line)
    return Record(at_s, values, labels, subject, source=ResultFormat.KUBE_BURNER, run=run, run_id=run)


def _find_measured_fields(document: Document) -> tuple[str, dict[str, str]]:
    """Return the document's subject, and its fields with measurements by metric."""
    kind = document["metricName"]
    if kind == _SUMMARY:
        subject, prefix = kind, kind
        fields = [field for field in _SUMMARY_METRICS if field in document or field == "elapsedTime"]
    elif "quantileName" in document:
        subject = prefix = f"{kind.removesuffix(_QUANTILES_SUFFIX)}/{document['quantileName']}"
        fields = [field for field in _STATISTICS if field in document or field == "P99"]
    elif "value" in document or "query" in document:
        return kind, {kind: "value"}
    else:
        subject, prefix = kind, kind.removesuffix(_PER_OBJECT_SUFFIX)
        fields = [field for field in document if field.endswith("Latency") or field == "ready"]
    return subject, {f"{prefix}/{field}": field for field in fields}


def _aggregate_records(records: Sequence[Record], options: ReadOptions) -> Record:
    if len(records) == 1:
        return records[0]
    values = {}
    for metric in dict.fromkeys(metric for record in records for metric in record.values):
        values[metric] = aggregate_samples([(record.values.get(metric), 1) for record in records], options.aggregate)
    return replace(records[0], at_s=min(record.at_s for record in records), values=values, samples=len(records))
