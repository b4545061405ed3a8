"""Parse fio's JSON output and exit code. The exit code alone does not prove that the load ran."""

import re
from collections.abc import Mapping
from dataclasses import dataclass

from stressor.base.model.outcomes import LoadResult, Verdict
from stressor.base.stats.histogram import P99_MIN_COUNT
from stressor.measure.workloads.base.tool_output import (
    describe_early_end,
    describe_exit_code,
    describe_overrun,
    get_json_number,
    iter_json_objects,
)

SYNC_TAIL_METRIC = "fdatasync_tail_s"
"""fio's p99 of the syncs, even if they are too few for `fdatasync_p99_s`. Of fewer than 100, it is the slowest."""
_EXIT_MESSAGES = {1: "fio reported an error", 128: "terminated by a signal", 129: "hung up (SIGHUP)"}
_PERCENTILES = {"p50_s": "50.000000", "p95_s": "95.000000"}
_IO_ERRORS = "the storage returned I/O errors: check the node's kernel log and the volume"
_ERRNO_CAUSES: Mapping[object, str] = {
    5: _IO_ERRORS,
    6: "the device is gone: check that the volume is still attached",
    12: "fio ran out of memory",
    13: "fio may not access its files: check the directory's owner and mode",
    19: "the device is gone: check that the volume is still attached",
    22: "the storage rejected the request: check that it supports direct I/O at this block size",
    27: "the file is larger than the file system or a limit allows: use a smaller file",
    28: "the storage is full: free space, or use a smaller file",
    30: "the file system is read-only: check the node's kernel log for I/O errors",
    61: _IO_ERRORS,
    110: "the storage timed out: check the node's kernel log and the volume",
    116: "a file handle is stale: check the NFS server",
    121: _IO_ERRORS,
    122: "the disk quota is used up: raise it, or use a smaller file",
}
"""By Linux errno, whatever system reads the log."""
_OUT_OF_SPACE_ERRNOS = (27, 28, 122)
_OUT_OF_SPACE_METRIC = "out_of_space_count"
_IO_ERROR_LINE = re.compile(r"^fio: io_u error.*", re.MULTILINE)
_JOB_ERROR_LINE = re.compile(r"^fio: .*\berr(?:or)?=.*", re.MULTILINE)
_MAX_LINE_CHARS = 300

FioJob = Mapping[str, object]


@dataclass(frozen=True, slots=True)
class _JobLayout:
    """Where a job's metrics are. `event` is what is timed: `read`, `write`, or `fdatasync` if each write is synced,
    because the write itself then only reaches memory."""

    direction: str
    event: str
    latency_path: tuple[str, str]


def parse_result(stdout: str, exit_code: int | None, requested_s: float, node: str) -> LoadResult:
    """Parse the container's log and exit code.

    FAIL if fio reports an I/O error, such as 28 for a full disk. Missing, truncated or short output is UNKNOWN, with
    whatever metrics it has.
    """
    jobs, problems = _parse_jobs(stdout), describe_exit_code("fio", exit_code, _EXIT_MESSAGES)
    if not jobs:
        problems += ("the output is missing or truncated: no fio metrics", *_quote_error(stdout))
        return LoadResult(node, Verdict.UNKNOWN, {}, problems)
    # A layout job may come first. The last job is the load.
    layout = _detect_job_layout(jobs[-1])
    metrics = _extract_metrics(jobs[-1], layout)
    errors = [job.get("error") for job in jobs if job.get("error") != 0]
    if errors:
        cause = _ERRNO_CAUSES.get(errors[0]) if isinstance(errors[0], int) else None
        if errors[0] in _OUT_OF_SPACE_ERRNOS:
            metrics[_OUT_OF_SPACE_METRIC] = 1.0
        summary = f"fio reported error {errors[0]}"
        problems += (f"{cause} ({summary})" if cause else summary, *_quote_error(stdout))
        return LoadResult(node, Verdict.FAIL, metrics, problems)
    problems += _check_metrics(metrics, layout.event, requested_s)
    verdict = Verdict.UNKNOWN if problems else Verdict.PASS
    notes = _describe_missing_p99(metrics, layout.event) + describe_overrun(metrics.get("runtime_s"), requested_s)
    return LoadResult(node, verdict, metrics, problems + notes)


def is_out_of_space(metrics: Mapping[str, float]) -> bool:
    """Return whether the result with these metrics failed because fio's files did not fit."""
    return bool(metrics.get(_OUT_OF_SPACE_METRIC))


def _quote_error(text: str) -> tuple[str, ...]:
    """Return fio's first error line, preferably one that names the file and the offset."""
    match = _IO_ERROR_LINE.search(text) or _JOB_ERROR_LINE.search(text)
    return (match[0].strip()[:_MAX_LINE_CHARS],) if match else ()


def _parse_jobs(text: str) -> tuple[FioJob, ...]:
    """Return the jobs of the last complete JSON document. fio prints an extra one on SIGUSR1."""
    last: tuple[FioJob, ...] = ()
    for document in iter_json_objects(text):
        jobs = document.get("jobs")
        if isinstance(jobs, list) and jobs and all(isinstance(job, dict) for job in jobs):
            last = tuple(jobs)
    return last


def _detect_job_layout(job: FioJob) -> _JobLayout:
    """A job without options is assumed to sync."""
    options = job.get("job options")
    job_options = options if isinstance(options, dict) else {}
    if str(job_options.get("rw")).endswith("read"):
        return _JobLayout("read", "read", ("read", "clat_ns"))
    if job_options and "fdatasync" not in job_options:
        return _JobLayout("write", "write", ("write", "clat_ns"))
    return _JobLayout("write", "fdatasync", ("sync", "lat_ns"))


def _extract_metrics(job: FioJob, layout: _JobLayout) -> dict[str, float]:
    """Syncs are counted by `lat_ns.N`, because their `total_ios` is 0 in fio 3.33."""
    direction, event = layout.direction, layout.event
    count = get_json_number(job, *layout.latency_path, "N")
    scaled = {
        "runtime_s": get_json_number(job, direction, "runtime", scale=1e-3),
        f"{direction}_iops": get_json_number(job, direction, "iops"),
        f"{direction}_bytes": get_json_number(job, direction, "io_bytes"),
        f"{direction}_bytes_per_s": get_json_number(job, direction, "bw_bytes"),
        f"{event}_count": count,
    }
    if count:
        for name, path in _list_latency_paths(count).items():
            scaled[f"{event}_{name}"] = get_json_number(job, *layout.latency_path, *path, scale=1e-9)
    if count and event == "fdatasync":
        scaled[SYNC_TAIL_METRIC] = get_json_number(job, *layout.latency_path, "percentile", "99.000000", scale=1e-9)
    return {name: value for name, value in scaled.items() if value is not None}


def _list_latency_paths(count: float) -> Mapping[str, tuple[str, ...]]:
    """Return the JSON path of each latency statistic that `count` observations support."""
    wanted = _PERCENTILES | ({"p99_s": "99.000000"} if count >= P99_MIN_COUNT else {})
    paths = {name: ("percentile", percentile) for name, percentile in wanted.items()}
    return {"mean_s": ("mean",), **paths, "max_s": ("max",)}


def _check_metrics(metrics: Mapping[str, float], event: str, requested_s: float) -> tuple[str, ...]:
    unknown = (f"ended early: ran an unknown time of {requested_s:.1f} s",)
    problems = describe_early_end(metrics["runtime_s"], requested_s) if "runtime_s" in metrics else unknown
    return problems if metrics.get(f"{event}_count") else (*problems, f"no {event} finished")


def _describe_missing_p99(metrics: Mapping[str, float], event: str) -> tuple[str, ...]:
    count = metrics.get(f"{event}_count", 0.0)
    if 0 < count < P99_MIN_COUNT:
        return (f"no p99: only {count:.0f} {event}s (minimum {P99_MIN_COUNT})",)
    return ()
