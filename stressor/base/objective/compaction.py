"""Merge the probe's one-second windows into a few long ones that give the same counts, periods and outages."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from operator import attrgetter

from stressor.base.model.plans import Objective
from stressor.base.model.signals import ProbeVerb, ProbeWindow
from stressor.base.objective.misses import JOIN_GAP_S, ROUNDING_S, RequestBatch, group_into_batches
from stressor.base.objective.windows import MAX_PAUSE_S, merge_counts


def compact_windows(windows: Iterable[ProbeWindow], objective: Objective) -> tuple[ProbeWindow, ...]:
    """Merge the windows, which are in time order. The result is valid only for this objective."""
    merged: list[ProbeWindow] = []
    for batches in group_into_batches(windows, objective).values():
        for group in _group_batches(batches):
            merged += _merge_by_verb(group)
    return tuple(sorted(merged, key=attrgetter("from_s", "server", "verb")))


def _group_batches(batches: Sequence[RequestBatch]) -> list[list[RequestBatch]]:
    """Group adjacent batches that are alike, and scattered misses with the good seconds between them."""
    groups: list[list[RequestBatch]] = []
    for batch in batches:
        if groups and _is_adjacent(groups[-1][-1], batch) and _is_alike(groups[-1][-1], batch):
            groups[-1].append(batch)
        elif len(groups) >= 2 and _is_scattered(groups[-2][-1], groups[-1], batch):
            between = groups.pop()
            groups[-1] += [*between, batch]
        else:
            groups.append([batch])
    return groups


def _is_adjacent(earlier: RequestBatch, later: RequestBatch) -> bool:
    """A silence of the probe must stay visible as a gap (I4)."""
    return later.from_s - earlier.to_s <= MAX_PAUSE_S


def _is_alike(first: RequestBatch, second: RequestBatch) -> bool:
    return first.has_success == second.has_success and bool(first.missed) == bool(second.missed)


def _is_scattered(earlier: RequestBatch, between: Sequence[RequestBatch], later: RequestBatch) -> bool:
    """Return whether two partly missed batches belong to one period, with no miss or silence between them."""
    if not (later.missed and later.has_success and _is_alike(earlier, later)) or between[0].missed:
        return False
    is_one_period = later.from_s - earlier.to_s <= JOIN_GAP_S + ROUNDING_S
    return is_one_period and _is_adjacent(earlier, between[0]) and _is_adjacent(between[-1], later)


def _merge_by_verb(batches: Sequence[RequestBatch]) -> Iterator[ProbeWindow]:
    windows_by_verb = defaultdict[ProbeVerb, list[ProbeWindow]](list)
    first_error = ""
    for batch in batches:
        first_error = first_error or batch.first_error
        for window in batch.windows:
            windows_by_verb[window.verb].append(window)
    for verb, windows in windows_by_verb.items():
        yield ProbeWindow(
            server=windows[0].server,
            verb=verb,
            from_s=batches[0].from_s,
            to_s=batches[-1].to_s,
            counts=tuple(sorted(merge_counts(windows).items())),
            timeouts=sum(window.timeouts for window in windows),
            errors=sum(window.errors for window in windows),
            skipped=sum(window.skipped for window in windows),
            first_error=first_error,
        )
