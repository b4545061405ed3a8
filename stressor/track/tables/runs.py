"""Group records into runs: first the samples of each series, then the parts that measure different series."""

import math
import re
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from itertools import pairwise
from statistics import median

from stressor.track.tables.model import Aggregate, ReadOptions, Record, normalize_name

MAX_GAP_S = 3600.0
"""The largest gap between two parts of a run that has no unique name."""
MAX_GAP_SHARE = 0.25
"""The same, as a share of the usual time between two values of a metric."""
MAX_PAUSE_S = 12 * 3600.0
"""After a longer pause, the same name is another run: `v1.33` may name every night for a month."""
MAX_NAMED_RUN_S = 20 * 3600.0
"""Rows that share a name for longer are frequent runs, unless the name is an ID."""
MAX_SAMPLE_GAP_S = 900.0
"""Between two samples of a run without a name, if such short gaps are common."""
MAX_RARE_SAMPLE_GAP_S = 120.0
"""The same if they are rare. Two runs may start minutes apart by chance."""
MIN_RUN_GAP_RATIO = 20
"""Samples are grouped by time only if the pauses between groups are this many times as long as those within."""

_BUILD_LABEL = re.compile(
    r"(build|job|pipeline|run)(id|number|no)?|pr|rev|author|.*(commit|sha|hash|revision|version|uuid)"
)


@dataclass(slots=True)
class MetricCell:
    """A run's value of one series, with its labels. None: not measured.
    `mixed_samples` has the samples in ascending order if they may be different series."""

    value: float | None
    labels: Mapping[str, str]
    mixed_samples: tuple[float, ...] = ()


@dataclass(slots=True)
class RunRows:
    """The measurements of a run by series. `last_s` is its latest time."""

    at_s: float
    last_s: float
    name: str = ""
    build_url: str = ""
    measurements: dict[str, MetricCell] = field(default_factory=dict)


def group_samples(records: Sequence[Record], keys: Sequence[Hashable], options: ReadOptions) -> Iterator[list[int]]:
    """Yield the positions of the records that are samples of one run. `records` are in time order, and `keys` has
    each one's series."""
    sequences: dict[Hashable, list[int]] = {}
    for position, (record, key) in enumerate(zip(records, keys, strict=True)):
        sequences.setdefault((record.source, key, record.run, record.run_id, record.build_url), []).append(position)
    sample_gap_s = _find_sample_gap(records, keys)
    has_several_names = len({record.run for record in records}) > 1
    for sequence in sequences.values():
        if options.run_gap_s is not None:
            yield from _split_at_gaps(records, sequence, options.run_gap_s)
        elif options.run and records[sequence[0]].run:
            yield sequence
        else:
            for chunk in _split_at_gaps(records, sequence, MAX_PAUSE_S):
                if _is_one_named_run([records[position] for position in chunk], has_several_names):
                    yield chunk
                else:
                    yield from _split_at_gaps(records, chunk, sample_gap_s, is_split_by_build=True)


def aggregate_samples(samples: Sequence[tuple[float | None, int]], aggregate: Aggregate | None) -> float | None:
    """Return one value for samples with their weights; None if none was measured."""
    measured = [(value, weight) for value, weight in samples if value is not None and not math.isnan(value)]
    values = [value for value, _ in measured]
    if len(values) <= 1:
        return values[0] if values else None
    # Whatever the aggregate, an infinite sample must stay visible.
    if any(map(math.isinf, values)):
        return math.inf
    if aggregate is Aggregate.MIN or min(values) == max(values):
        return min(values)
    if aggregate is Aggregate.MAX:
        return max(values)
    total_weight = sum(weight for _, weight in measured)
    return math.fsum(value * (weight / total_weight) for value, weight in measured)


def _is_one_named_run(records: Sequence[Record], has_several_names: bool) -> bool:
    first, last = records[0], records[-1]
    if first.run_id:
        return True
    if not first.run or last.at_s - first.at_s >= MAX_NAMED_RUN_S:
        return False
    # The only name in a file, such as `nightly`, says little about its runs.
    is_dense = all(later.at_s - earlier.at_s <= MAX_RARE_SAMPLE_GAP_S for earlier, later in pairwise(records))
    return has_several_names or is_dense


def _split_at_gaps(
    records: Sequence[Record], positions: Sequence[int], max_gap_s: float, is_split_by_build: bool = False
) -> Iterator[list[int]]:
    chunk = [positions[0]]
    for position in positions[1:]:
        previous, record = records[chunk[-1]], records[position]
        gap_s = record.at_s - previous.at_s
        if gap_s > max_gap_s or (is_split_by_build and gap_s > 0 and _is_another_build(previous, record)):
            yield chunk
            chunk = []
        chunk.append(position)
    yield chunk


def _is_another_build(previous: Record, record: Record) -> bool:
    return any(is_build_label(name) and previous.labels.get(name) != text for name, text in record.labels.items())


@lru_cache(maxsize=1024)
def is_build_label(name: str) -> bool:
    """Return whether a label names what was built or tested, such as `commit`."""
    return bool(_BUILD_LABEL.fullmatch(normalize_name(name)))


def _find_sample_gap(records: Sequence[Record], keys: Sequence[Hashable]) -> float:
    """Return the longest gap within a run if the records come in bursts, and otherwise 0."""
    latest: dict[Hashable, float] = {}
    gaps: list[float] = []
    for record, key in zip(records, keys, strict=True):
        series = (record.source, record.subject, key)
        if record.at_s > latest.get(series, math.inf):
            gaps.append(record.at_s - latest[series])
        latest[series] = record.at_s
    are_short_gaps_common = 3 * sum(gap <= MAX_SAMPLE_GAP_S for gap in gaps) >= len(gaps)
    limit_s = MAX_SAMPLE_GAP_S if are_short_gaps_common else MAX_RARE_SAMPLE_GAP_S
    short_gaps = [gap for gap in gaps if gap <= limit_s]
    long_gaps = [gap for gap in gaps if gap > limit_s]
    # A single long gap in each series is an outage of continuous monitoring.
    if not short_gaps or len(long_gaps) <= len(latest):
        return 0.0
    has_bursts = median(long_gaps) >= max(2 * MAX_SAMPLE_GAP_S, MIN_RUN_GAP_RATIO * median(short_gaps))
    return limit_s if has_bursts else 0.0


def merge_runs(parts: Iterable[RunRows]) -> list[RunRows]:
    """Join the parts that belong to one run; return the runs in order.

    Parts of a run never measure the same metric. They have the same name, and are close in time
    unless that name is unique to one run.
    """
    ordered = sorted(parts, key=lambda part: part.at_s)
    max_gap_s = _compute_max_gap(ordered)
    reused = _find_reused_names(ordered)
    latest: dict[str, RunRows] = {}
    runs: list[RunRows] = []
    for part in ordered:
        run = latest.get(part.name)
        is_unique = bool(part.name) and part.name not in reused
        if run and (is_unique or _is_continuation(run, part, max_gap_s)):
            run.measurements.update(part.measurements)
            run.last_s, run.build_url = max(run.last_s, part.last_s), run.build_url or part.build_url
        else:
            latest[part.name] = part
            runs.append(part)
    return runs


def _is_continuation(run: RunRows, part: RunRows, max_gap_s: float) -> bool:
    return (
        part.at_s - run.last_s <= max_gap_s
        and run.build_url == part.build_url
        and run.measurements.keys().isdisjoint(part.measurements)
    )


def _find_reused_names(parts: Sequence[RunRows]) -> set[str]:
    measured: dict[str, set[str]] = {}
    reused: set[str] = set()
    for part in parts:
        metrics = measured.setdefault(part.name, set())
        if not metrics.isdisjoint(part.measurements):
            reused.add(part.name)
        metrics.update(part.measurements)
    return reused


def _compute_max_gap(parts: Sequence[RunRows]) -> float:
    times: dict[str, list[float]] = {}
    for part in parts:
        for metric in part.measurements:
            times.setdefault(metric, []).append(part.at_s)
    intervals = [later - earlier for series in times.values() for earlier, later in pairwise(series)]
    return min(MAX_GAP_S, MAX_GAP_SHARE * median(intervals)) if intervals else 0.0
