"""Find the time of a run in the name of its file or directory."""

import re
from datetime import UTC, datetime, timedelta
from pathlib import PurePath
from typing import NamedTuple

_TIME = re.compile(
    r"(?<![0-9a-fA-F])(?P<year>20\d\d)-?(?P<month>[01]\d)-?(?P<day>[0-3]\d)"
    # Windows and artifact stores do not allow colons, so they are often replaced or dropped.
    r"(?:[T _-]?(?P<hour>[0-2]\d)(?P<mark>[:_ .-]?)(?P<minute>[0-5]\d)(?:(?P=mark)(?P<second>[0-5]\d))?"
    r"(?:Z|(?P<sign>[+-])(?P<zone_hours>[01]\d)[:_-]?(?P<zone_minutes>00|30|45))?)?(?![0-9a-fA-F])"
)
_VARYING = re.compile(r"[0-9a-f-]*\d[0-9a-f-]*")
_ARCHIVE_SUFFIX = re.compile(r"(\.(tar|tgz|gz|zip|xz|zst|bz2|part|tmp))+$")


class PathTime(NamedTuple):
    """A Unix time. Without a clock, it is the start of the day in UTC."""

    at_s: float
    has_clock: bool


def find_path_time(path: str) -> PathTime | None:
    """Return the last time in a path, or None."""
    for match in reversed(list(_TIME.finditer(path))):
        year, month, day, hour, minute, second, zone_hours, zone_minutes = (
            int(match[name] or 0)
            for name in ("year", "month", "day", "hour", "minute", "second", "zone_hours", "zone_minutes")
        )
        try:
            time = datetime(year, month, day, hour, minute, second, tzinfo=UTC)
        except ValueError:
            continue
        offset = timedelta(hours=zone_hours, minutes=zone_minutes)
        time = time + offset if match["sign"] == "-" else time - offset
        return PathTime(time.timestamp(), match["hour"] is not None)
    return None


def get_undated_stem(path: str) -> str:
    """Return a file's name without its time and extension: `cpu` for `runs/cpu_2026-05-01.json`."""
    return _TIME.sub("", PurePath(path).stem).strip(" _-")


def get_name_pattern(path: str) -> str:
    """Return what the files or directories of successive runs have in common: the name without numbers and IDs."""
    return _VARYING.sub("#", remove_archive_suffix(PurePath(path).name))


def remove_archive_suffix(path: str) -> str:
    """Return the path that a compressed or partly written file stands for."""
    return _ARCHIVE_SUFFIX.sub("", path)
