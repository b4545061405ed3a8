"""Decide which unread files of a directory are damaged results, and which of those may belong to the newest run."""

import math
import re
from bisect import bisect_right
from collections.abc import Mapping, Sequence
from enum import Enum
from itertools import pairwise
from pathlib import PurePath
from typing import NamedTuple

from stressor.track.regression.model import RunHistory, list_own_runs
from stressor.track.regression.results.model import RUN_DIRECTORY_FORMATS, FileProblem, ResultFile, ResultFormat
from stressor.track.regression.results.paths import find_path_time, get_name_pattern, remove_archive_suffix
from stressor.track.tables.dates import DateOrder, parse_date
from stressor.track.tables.runs import MAX_PAUSE_S
from stressor.track.tables.times import DAY_S

_TIMESTAMP = re.compile(r'"timestamp":\s*"([^"]{20,40})"')
_UUID = re.compile(r'"uuid":\s*"([^"]+)"')
_NUMBER = re.compile(r"(?<!\d)\d{1,30}(?!\d)")
_MIN_NUMBERED_RUNS = 5
"""Fewer random IDs may be in time order by chance."""

_NumberedRuns = Mapping[str, Sequence[tuple[int, float]]]
"""The number and latest time of each run, in order, by the text around the number."""


class UnreadKind(Enum):
    """EMPTY: valid, but without a measurement. OTHER: in no known format."""

    DAMAGED = "damaged"
    INVALID_TABLE = "invalid_table"
    EMPTY = "empty"
    OTHER = "other"


class UnreadPath(NamedTuple):
    """A path that gave no records. `error` is empty if it was not opened. `at_s` is a time in its content."""

    name: str
    kind: UnreadKind
    error: str = ""
    at_s: float | None = None


def find_document_time(text: str) -> float | None:
    """Return the latest time in what remains of a kube-burner file, if all of it is from one run."""
    if len(set(_UUID.findall(text))) != 1:
        return None
    times = (parse_date(timestamp, DateOrder.YEAR_FIRST) for timestamp in set(_TIMESTAMP.findall(text)))
    return max((at_s for at_s in times if at_s is not None), default=None)


def classify_unread_paths(
    files: Sequence[ResultFile], unread: Sequence[UnreadPath], folders: Sequence[str]
) -> tuple[list[FileProblem], list[str]]:
    """Return the damaged results, and the names of the files that are something else.

    A file or directory that is named like those of other runs is a result, even if nothing in it can be read.
    """
    folder_times = _find_folder_times(files)
    numbered_runs = _find_numbered_runs(files)
    used_folders = {parent for file in files for parent in PurePath(file.name).parents}
    file_patterns = {get_name_pattern(file.name) for file in files}
    folder_patterns = {get_name_pattern(str(folder)) for folder in used_folders if folder.name}
    unpacked = used_folders | {PurePath(file.name) for file in files}
    formats = {file.format for file in files}
    damaged: list[FileProblem] = []
    ignored: list[str] = []
    reported_folders: set[PurePath] = set()
    for path in unread:
        pattern = get_name_pattern(path.name)
        is_named_like_result = pattern in file_patterns or pattern in folder_patterns
        # An archive beside its unpacked content is a copy.
        is_copy = PurePath(remove_archive_suffix(path.name)) in unpacked
        if _is_damaged(path.kind, is_named_like_result and not is_copy, formats):
            message = path.error or f"{path.name}: is named like other runs' results, but is not read. Unpack it"
            at_s = _estimate_time(path.name, path.at_s, folder_times) or _find_next_run_time(path.name, numbered_runs)
            damaged.append(FileProblem(message, at_s))
            reported_folders.update(PurePath(path.name).parents)
        else:
            ignored.append(path.name)
    for folder in folders:
        is_accounted_for = PurePath(folder) in used_folders or PurePath(folder) in reported_folders
        if not is_accounted_for and get_name_pattern(folder) in folder_patterns:
            at_s = _estimate_time(folder, None, {}) or _find_next_run_time(folder, numbered_runs)
            damaged.append(FileProblem(f"{folder}: has no results", at_s))
    return damaged, ignored


def list_recent_problems(history: RunHistory, problems: Sequence[FileProblem]) -> list[str]:
    """Return a reason for each problem that may affect the newest run of a series, or a later run."""
    cutoff_s = math.inf
    for metric in history.metrics.values():
        times_s = [history.runs[index].at_s for index in list_own_runs(history, metric)[-2:]]
        # The files of a run have different times, so one from shortly before the newest run may belong to it.
        margin_s = min((times_s[-1] - times_s[0]) / 2, MAX_PAUSE_S)
        cutoff_s = min(cutoff_s, times_s[-1] - margin_s)
    reasons = []
    for problem in problems:
        # Without a time, nothing shows that the run is an old one.
        if problem.at_s is None:
            reasons.append(f"the newest run may be incomplete: {problem.message}")
        elif problem.at_s >= cutoff_s:
            reasons.append(f"the newest run is incomplete: {problem.message}")
    return reasons


def _is_damaged(kind: UnreadKind, is_named_like_result: bool, formats: set[ResultFormat]) -> bool:
    if kind is UnreadKind.DAMAGED:
        return True
    if kind is UnreadKind.INVALID_TABLE and formats.isdisjoint(RUN_DIRECTORY_FORMATS):
        return True
    # kube-burner writes such a file for a query without a result. If that is new, its metric becomes unknown.
    if kind is UnreadKind.EMPTY and ResultFormat.KUBE_BURNER in formats:
        return False
    return is_named_like_result


def _find_folder_times(files: Sequence[ResultFile]) -> dict[PurePath, float]:
    """Return the latest time in each directory whose results are all from one run."""
    runs: dict[PurePath, set[str]] = {}
    times: dict[PurePath, float] = {}
    for file in files:
        folder = PurePath(file.name).parent
        for record in file.records:
            runs.setdefault(folder, set()).add(record.run_id or str(record.at_s))
            times[folder] = max(times.get(folder, 0.0), record.at_s)
    return {folder: at_s for folder, at_s in times.items() if len(runs[folder]) == 1 and folder.name}


def _split_run_number(path: str) -> tuple[str, int] | None:
    """Return `ci/run-#` and 12 for `ci/run-12/cpu.json`; None if the path has no number."""
    parts = PurePath(path).parts
    for depth in range(1, len(parts) + 1):
        start = "/".join(parts[:depth])
        if number := _NUMBER.search(start):
            return f"{start[: number.start()]}#{start[number.end() :]}", int(number[0])
    return None


def _find_numbered_runs(files: Sequence[ResultFile]) -> _NumberedRuns:
    """Return the runs whose paths have a number that rises with time, as a build number does."""
    times: dict[str, dict[int, float]] = {}
    for file in files:
        numbered = _split_run_number(file.name)
        if numbered and file.records:
            pattern, number = numbered
            run_times = times.setdefault(pattern, {})
            run_times[number] = max(run_times.get(number, 0.0), *(record.at_s for record in file.records))
    numbered_runs = {}
    for pattern, run_times in times.items():
        runs = sorted(run_times.items())
        is_in_time_order = all(earlier_s < later_s for (_, earlier_s), (_, later_s) in pairwise(runs))
        if is_in_time_order and len(runs) >= _MIN_NUMBERED_RUNS:
            numbered_runs[pattern] = runs
    return numbered_runs


def _find_next_run_time(path: str, numbered_runs: _NumberedRuns) -> float | None:
    """Return the time of the next run by number, which the path's run cannot be later than; None if there is none."""
    numbered = _split_run_number(path)
    if numbered is None:
        return None
    pattern, number = numbered
    runs = numbered_runs.get(pattern, ())
    position = bisect_right(runs, (number, math.inf))
    # A number below all others may be the first run of a job that has begun to count again.
    return runs[position][1] if 0 < position < len(runs) else None


def _estimate_time(name: str, content_time_s: float | None, folder_times: Mapping[PurePath, float]) -> float | None:
    """Return the latest time that the path's run can have. A file's modification time is not used: copies change it."""
    path_time = find_path_time(name)
    candidates = [content_time_s, folder_times.get(PurePath(name).parent)]
    if path_time and path_time.has_clock:
        candidates.append(path_time.at_s)
    known = [at_s for at_s in candidates if at_s is not None]
    if known:
        return max(known)
    return path_time.at_s + DAY_S if path_time else None
