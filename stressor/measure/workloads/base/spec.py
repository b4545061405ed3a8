"""Parameter validation for all workload kinds, and the safety gates of every step."""

import difflib
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass

from stressor.base.common import units
from stressor.base.model.plans import ParamValue
from stressor.base.model.signals import Comparison, Gate, GateAction
from stressor.engine.controller.election_timeout import ELECTION_MARGIN_S

# Parameters arrive as written (`40%`, `64MiB`).

Params = Mapping[str, ParamValue]
ParamValidator = Callable[[ParamValue], str | None]
"""Returns an error message that follows the parameter's name, or None if the value is valid."""


@dataclass(frozen=True, slots=True)
class ParamError:
    """A validation error. `names` are the parameters that it is about, so that the loader can point at their line."""

    message: str
    names: tuple[str, ...]


class IndivisibleLoad(ValueError):
    """The parameter `name` cannot be divided among the nodes."""

    def __init__(self, message: str, name: str) -> None:
        super().__init__(message)
        self.name = name


def parse_size_param(value: ParamValue) -> int:
    """Parse a size such as `64MiB`. Raise ValueError if it is invalid."""
    size = units.try_parse_size(value)
    if size is None:
        raise ValueError(f"is not a size: {value!r}; write it like 4KiB, 64MiB or 2GiB")
    return size


def parse_ratio_param(value: ParamValue) -> float:
    """Parse a percentage: `40%` gives 0.4. Raise ValueError if it is invalid."""
    share = units.try_parse_percent(value)
    if share is None:
        raise ValueError(f"is not a percentage: {value!r}; write it like 40%")
    return share


def parse_int_param(value: ParamValue) -> int:
    """Return an integer. Raise ValueError for anything else, including a boolean."""
    if isinstance(value, bool) or not isinstance(value, int):
        raise ValueError(f"is not a whole number: {value!r}")
    return value


def require_range(parse: Callable[[ParamValue], float], low: str, high: str) -> ParamValidator:
    """Return a validator for values from `low` to `high` inclusive, which are literals too."""
    lowest, highest = parse(_parse_literal(low)), parse(_parse_literal(high))

    def check(value: ParamValue) -> str | None:
        try:
            number = parse(value)
        except ValueError as error:
            return str(error)
        return None if lowest <= number <= highest else f"must be {low} to {high}: {value!r}"

    return check


def require_choice(*choices: str) -> ParamValidator:
    """Return a validator that accepts only `choices`."""

    def check(value: ParamValue) -> str | None:
        return None if value in choices else f"must be one of {', '.join(choices)}: {value!r}"

    return check


def validate_bool(value: ParamValue) -> str | None:
    return None if isinstance(value, bool) else f"must be true or false: {value!r}"


def find_param_errors(params: Params, validators: Mapping[str, ParamValidator]) -> dict[str, ParamError]:
    """Return an error for each unknown or invalid parameter, by name."""
    errors = {}
    for name, value in params.items():
        if name not in validators:
            errors[name] = ParamError(f"unknown parameter `{name}`{_suggest_param(name, validators)}", (name,))
        elif (problem := validators[name](value)) is not None:
            errors[name] = ParamError(f"`{name}` {problem}", (name,))
    return errors


def _parse_literal(text: str) -> ParamValue:
    return int(text) if text.isdecimal() else text


def _suggest_param(name: str, names: Iterable[str]) -> str:
    close = difflib.get_close_matches(name, list(names), n=1)
    if close:
        return f" (did you mean `{close[0]}`?)"
    return f" (known: {', '.join(f'`{candidate}`' for candidate in names)})"


# Gate limits come from the etcd FAQ, the etcd mixin and measurements; the signal reference names each source.

FSYNC_P99_LIMIT_S = 0.128
"""About 100 ms, rounded up to a bucket bound of etcd's histogram. With few fsyncs the p99 is a bucket's upper bound,
and 0.1 lies inside the 64 to 128 ms bucket, where slow but healthy disks fall."""
ETCD_FSYNC_P99_LIMIT_S = 0.010
"""The etcd FAQ's limit for the p99 of WAL fsyncs."""
STORAGE_GATES = (Gate("etcd_wal_fsync_p99_s", Comparison.ABOVE, 0.016, hold_s=10.0, action=GateAction.WARN),)
"""Load that touches storage warns above 16 ms, the bucket bound above the 10 ms that the etcd FAQ requires."""


def build_safety_gates(election_timeout_s: float) -> tuple[Gate, ...]:
    """Return the gates that stop a run before etcd loses quorum, and two that only warn.

    etcd's election timeout is 1 s by default, and 5 s on k3s and RKE2.
    """
    above, below = Comparison.ABOVE, Comparison.BELOW
    return (
        # The leader gates alone would miss a slow disk: a leader with very slow fsyncs can keep its leadership.
        Gate("etcd_wal_fsync_slow_count", above, 0.0),
        Gate("etcd_wal_fsync_p99_s", above, FSYNC_P99_LIMIT_S, hold_s=10.0),
        Gate("etcd_has_leader", below, 1.0, hold_s=election_timeout_s + ELECTION_MARGIN_S),
        Gate("etcd_leader_changes_count", above, 1.0, window_s=300.0),
        Gate("apiserver_ready", below, 1.0, hold_s=3.0),
        Gate("psi_io_full_ratio", above, 0.4, hold_s=20.0, action=GateAction.WARN),
        Gate("psi_memory_full_ratio", above, 0.2, hold_s=20.0, action=GateAction.WARN),
    )
