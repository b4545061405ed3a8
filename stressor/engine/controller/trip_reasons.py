"""Explain the reason that a guard gives when it kills the load itself."""

from stressor.base.model.outcomes import RECOVERY_KILL_REASON

_LIMIT_TRIP_TEXT = frozendict(
    {
        "psi_cpu_some": "tasks waited for a CPU for {} % of the time",
        "psi_io_some": "tasks waited for I/O for {} % of the time",
        "psi_io_full": "all tasks waited for I/O for {} % of the time",
        "psi_memory_some": "tasks waited for memory for {} % of the time",
        "psi_memory_full": "all tasks waited for memory for {} % of the time",
        "flush": "mean flush time was {} ms on {}",
        "etcd_fsync": "{} etcd fsyncs took longer than half the election timeout",
    }
)
_TRIP_TEXT = frozendict(
    {
        "beat": "heartbeat timed out",
        "eof": "its SSH channel closed",
        "deadline": "the run's deadline passed",
        "watcher": "a guard process died or hung",
        "etcd_silent": "etcd stopped serving metrics",
        "etcd_reader": "its etcd metrics reader died",
        "guard-exit": "its shell exited",
    }
)
_UNKNOWN_WRITER = "another process, whose tombstone gives no reason"
_AUTOMATIC_WRITERS = frozendict(
    {
        "deadline": "the host timer, because the run's deadline passed",
        "watcher": "the guard's worker, because the guard's main process hung",
        RECOVERY_KILL_REASON: "`stressor recover`, before it acted on etcd",
        # A guard that finds an empty tombstone writes its trip reason into it.
        "tombstone": _UNKNOWN_WRITER,
        "": _UNKNOWN_WRITER,
    }
)
"""The writers other than an operator, by the tombstone's reason. An operator's `abort --reason` can be any word."""


def is_automatic_kill(tombstone_reason: str) -> bool:
    """Return whether a kill is not known to be an operator's. A missing reason must not hide a failure (I11)."""
    return tombstone_reason in _AUTOMATIC_WRITERS


def is_limit_trip(reason: str) -> bool:
    """Return whether the guard measured a value above one of its limits."""
    name, *values = reason.split(":")
    return name in _LIMIT_TRIP_TEXT and values != ["unread"]


def is_contact_trip(reason: str) -> bool:
    """Return whether the guard lost contact with the controller."""
    return reason in ("beat", "eof")


def describe_tombstone_writer(tombstone_reason: str) -> str:
    return _AUTOMATIC_WRITERS.get(tombstone_reason, f"an operator (reason: {tombstone_reason})")


def describe_trip_reason(reason: str) -> str:
    """Append an explanation to a guard's trip reason. Return unknown reasons unchanged."""
    name, *values = reason.split(":")
    if values == ["unread"] and name in _LIMIT_TRIP_TEXT:
        return f"{reason} (the signal became unreadable)"
    meaning = _LIMIT_TRIP_TEXT.get(name) if values else _TRIP_TEXT.get(name)
    if meaning is None or meaning.count("{}") != len(values):
        return reason
    return f"{reason} ({meaning.format(*values)})"


def count_slow_fsyncs(reason: str) -> int | None:
    """Return N of the guard protocol's reason `etcd_fsync:N`, or None for any other reason."""
    name, _, count = reason.partition(":")
    return int(count) if name == "etcd_fsync" and count.isdecimal() else None
