"""The `soak_disk` workload: a soak with paced, synced writes by fio.

stress-ng's writers cannot be paced, and would flood a shared disk for hours. So a shell runs both tools in one
container and waits for both.
"""

import re
from collections.abc import Mapping
from dataclasses import replace

from stressor.model import Gate, LoadResult, ParamValue, Verdict
from stressor.workloads import disk, soak
from stressor.workloads.needs import LoadRequirements
from stressor.workloads.params import Check, complaints

KIND = "soak_disk"
_DISK = ("host_path", "storage_class", "rate_iops", "size")
DEFAULTS: Mapping[str, ParamValue] = {**soak.DEFAULTS, "rate_iops": 10, "size": "64MiB"}
touches_storage = True

_CHECKS: Mapping[str, Check] = {**soak.CHECKS, **{name: disk.CHECKS[name] for name in _DISK}}

# $1 is stress-ng's command line, whose arguments have no spaces; the rest is fio's. fio writes to a file, so that
# stress-ng's lines cannot corrupt its JSON.
_SCRIPT = (
    'set -f; steady=$1; shift; "$@" --output=/stressor/fio.json & disk=$!; '
    '$steady; steady=$?; wait "$disk"; disk=$?; cat /stressor/fio.json; '
    'echo "ended: stress-ng $steady, fio $disk"; '
    '[ "$steady" -eq 0 ] || exit "$steady"; exit "$disk"'
)
_ENDED = re.compile(r"^ended: stress-ng (\d+), fio (\d+)$", re.MULTILINE)


def validate_params(params: Mapping[str, ParamValue]) -> tuple[str, ...]:
    """Return the errors in a step's merged parameters."""
    found = (text for _, text in complaints(params, _CHECKS))
    return tuple(dict.fromkeys((*found, *disk.validate_params(_of_disk(params)))))


def default_gates() -> tuple[Gate, ...]:
    """Return the gates of disk load."""
    return disk.default_gates()


def needs(params: Mapping[str, ParamValue]) -> LoadRequirements:
    """Combine the requirements of a soak and of disk load."""
    steady = soak.needs(params)
    return replace(
        disk.needs(_of_disk(params)),
        cpu_limit_cores=steady.cpu_limit_cores,
        memory_limit_bytes=steady.memory_limit_bytes,
        held_bytes=steady.held_bytes,
    )


def argv(params: Mapping[str, ParamValue], hold_s: float) -> tuple[str, ...]:
    """Return a command that runs both tools, each limited to `hold_s` seconds."""
    steady = {name: value for name, value in params.items() if name in soak.CHECKS}
    words = " ".join(soak.argv(steady, hold_s))
    return ("sh", "-c", _SCRIPT, KIND, words, *disk.argv(_of_disk(params), hold_s))


def parse(stdout: str, exit_code: int | None, requested_s: float, node: str) -> LoadResult:
    """Parse both tools' output and the exit codes that the shell prints last. If that line is missing or contradicts
    the container's exit code, the latter applies to both."""
    ended = _ENDED.search(stdout)
    steady, written = (int(ended[1]), int(ended[2])) if ended else (exit_code, exit_code)
    if (steady or written) != exit_code:
        steady = written = exit_code
    found = soak.together(
        disk.parse(stdout, written, requested_s, node),
        soak.parse(stdout, steady, requested_s, node),
    )
    if ended is None and found.verdict is Verdict.PASS:
        return replace(found, verdict=Verdict.UNKNOWN, problems=("the output is truncated",))
    return found


def _of_disk(params: Mapping[str, ParamValue]) -> Mapping[str, ParamValue]:
    merged = {**DEFAULTS, **params}
    return {name: merged[name] for name in _DISK if name in merged}
