"""The `soak_disk` workload: a soak with paced, synced writes by fio.

stress-ng's writers cannot be paced, and would flood a shared disk for hours. So a shell runs both tools in one
container and waits for both.
"""

import re
from collections.abc import Mapping
from dataclasses import replace

from stressor.access.kube.job import LoadRequirements
from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.measure.soak import spec as soak_spec
from stressor.measure.workloads.base import disk_job, fio
from stressor.measure.workloads.base.spec import ParamError, Params, ParamValidator, find_param_errors

KIND = "soak_disk"
_DISK_PARAMS = ("host_path", "storage_class", "rate_iops", "size")
DEFAULTS: Params = {**soak_spec.DEFAULTS, "rate_iops": 10, "size": "64MiB"}

_CHECKS: Mapping[str, ParamValidator] = {**soak_spec.CHECKS, **{name: disk_job.CHECKS[name] for name in _DISK_PARAMS}}

# $1 is fio's command line, whose arguments have no spaces; the rest is stress-ng's. fio writes to a file, so that
# stress-ng's lines cannot corrupt its JSON. If the pacer is killed, the container must end, or its workers run unpaced.
_SCRIPT = (
    'set -f; $1 --output=/stressor/fio.json & disk=$!; shift; "$@"; steady=$?; '
    '[ "$steady" -le 128 ] || exit "$steady"; wait "$disk"; disk=$?; cat /stressor/fio.json; '
    'echo "ended: stress-ng $steady, fio $disk"; '
    '[ "$steady" -eq 0 ] || exit "$steady"; exit "$disk"'
)
_EXIT_CODES_LINE = re.compile(r"^ended: stress-ng (\d+), fio (\d+)$", re.MULTILINE)


def validate_params(params: Params) -> tuple[ParamError, ...]:
    errors = find_param_errors(params, _CHECKS).values()
    return tuple(dict.fromkeys((*errors, *disk_job.validate_params(_select_disk_params(params)))))


def get_requirements(params: Params) -> LoadRequirements:
    """Combine the requirements of a soak and of disk load."""
    soak_needs = soak_spec.get_requirements(params)
    return replace(
        disk_job.get_requirements(_select_disk_params(params)),
        cpu_limit_cores=soak_needs.cpu_limit_cores,
        memory_limit_bytes=soak_needs.memory_limit_bytes,
        held_bytes=soak_needs.held_bytes,
    )


def build_command(params: Params, hold_s: float) -> tuple[str, ...]:
    """Return a command that runs both tools, each limited to `hold_s` seconds."""
    soak_params = {name: value for name, value in params.items() if name in soak_spec.CHECKS}
    disk_command = " ".join(disk_job.build_command(_select_disk_params(params), hold_s))
    return ("sh", "-c", _SCRIPT, KIND, disk_command, *soak_spec.build_command(soak_params, hold_s))


def parse_result(stdout: str, exit_code: int | None, requested_s: float, node: str) -> LoadResult:
    """Parse both tools' output and the exit codes that the shell prints last. If that line is missing or contradicts
    the container's exit code, the latter applies to both."""
    match = _EXIT_CODES_LINE.search(stdout)
    stress_ng_code, fio_code = (int(match[1]), int(match[2])) if match else (exit_code, exit_code)
    if (stress_ng_code or fio_code) != exit_code:
        stress_ng_code = fio_code = exit_code
    result = soak_spec.merge_load_results(
        fio.parse_result(stdout, fio_code, requested_s, node),
        soak_spec.parse_result(stdout, stress_ng_code, requested_s, node),
    )
    if match is None and result.verdict is Verdict.PASS:
        return replace(result, verdict=Verdict.UNKNOWN, problems=("the output is truncated",))
    return result


def _select_disk_params(params: Params) -> Params:
    merged = {**DEFAULTS, **params}
    return {name: merged[name] for name in _DISK_PARAMS if name in merged}
