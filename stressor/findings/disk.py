"""Evaluate a disk phase: whether the disk suits etcd, the I/O that pods get, and whether an etcd slowed down."""

from collections.abc import Iterable, Iterator, Mapping, Sequence

from stressor.core.evidence import PhaseEvidence, StepEvidence
from stressor.core.findings import Figure, Finding, PhaseResult
from stressor.core.validity import flaws
from stressor.core.verdict import merge
from stressor.findings import fsync
from stressor.findings.order import step_reasons, worst_first
from stressor.findings.part import Part, rate
from stressor.findings.slowed import quiet_means_s, slowed
from stressor.model import LoadResult, Verdict

LEAST_REACHED = 0.9
"""Of the requested IOPS. Below this, the disk was the limit."""


def judge(phase: PhaseEvidence) -> PhaseResult:
    """Evaluate each step on each node. FAIL if the fsync probe finds a disk too slow for etcd. UNKNOWN if a step is
    invalid or an etcd slowed down by a multiple."""
    void = {step.index: found for step in phase.steps if (found := flaws(phase, step))}
    own_mean_s = quiet_means_s(phase)
    parts = [
        _part(step, result, own_mean_s) for step in phase.steps for result in step.results if step.index not in void
    ]
    felt = tuple(slowed(phase))
    findings = dict.fromkeys([*(one for part in parts for one in part.findings), *felt])
    verdict = merge(
        [
            *(part.verdict for part in parts),
            *(Verdict.UNKNOWN for _ in void),
            *(one.severity for one in felt),
        ]
    )
    return PhaseResult(
        phase=phase.phase,
        kind=phase.kind,
        verdict=verdict,
        measured="; ".join(_measured(tuple(_slowest(parts)))) or _describe_no_measurement(phase),
        limit=fsync.LIMIT if any(part.what == "fsync" for part in parts) else "",
        binds="the disk" if verdict is Verdict.FAIL else "",
        confidence=_confidence(parts),
        figures=tuple(figure for part in parts for figure in part.figures),
        reasons=(
            *step_reasons(void),
            *(part.why for part in parts if part.why),
        ),
        findings=worst_first(findings),
    )


def _describe_no_measurement(phase: PhaseEvidence) -> str:
    stopped = any(step.stopped for step in phase.steps)
    return "aborted before a valid measurement" if stopped else "no valid measurement"


def _part(step: StepEvidence, result: LoadResult, own_mean_s: Mapping[str, float]) -> Part:
    if step.params.get("profile") == "fsync":
        return fsync.probed(step, result, own_mean_s)
    return _profiled(str(step.params.get("profile", "sync")), step, result)


def _profiled(profile: str, step: StepEvidence, result: LoadResult) -> Part:
    """These profiles have no limit, so any measurement passes."""
    found = result.metrics
    side = "read" if "read_iops" in found else "write"
    per_s, asked = found.get(f"{side}_iops"), _asked_per_s(step)
    if per_s is None:
        why = f"{result.node}: fio reported no metrics for {profile}"
        return Part(profile, Verdict.UNKNOWN, 0.0, "", (), (), why)
    short = asked is None or per_s < LEAST_REACHED * asked
    return Part(
        what=profile,
        verdict=Verdict.PASS,
        per_s=per_s,
        measured=f"{profile} {rate(per_s)}",
        figures=tuple(_figures(profile, side, step, result)),
        findings=tuple(_short(profile, per_s, asked, result.node)),
        pace_per_s=None if short else asked,
    )


def _figures(profile: str, side: str, step: StepEvidence, result: LoadResult) -> Iterator[Figure]:
    found, source = result.metrics, f"fio on {result.node}"
    event = "fdatasync" if "fdatasync_count" in found else side
    asked, runtime_s = _asked_per_s(step), found.get("runtime_s")
    expected = None if asked is None or runtime_s is None else round(asked * runtime_s)
    count = found.get(f"{event}_count")
    n = None if count is None else round(count)
    speeds = {name: f"{side}_{name}" for name in ("iops", "bytes_per_s")}
    latencies = {name: f"{event}_{name}" for name in ("p50_s", "p95_s", "p99_s", "max_s")}
    for name, metric in (speeds | latencies).items():
        if metric in found:
            yield Figure(f"{profile}_{name}", found[metric], source, n, expected)


def _asked_per_s(step: StepEvidence) -> int | None:
    """Return the rate limit of all fio jobs in a pod together, or None if there is none."""
    pace, jobs = step.params.get("rate_iops"), step.params.get("jobs", 1)
    return pace * jobs if isinstance(pace, int) and isinstance(jobs, int) else None


def _short(profile: str, per_s: float, asked: int | None, node: str) -> Iterator[Finding]:
    if asked is not None and per_s < LEAST_REACHED * asked:
        text = f"{node} reached {rate(per_s)} of the requested {asked} {profile} IOPS"
        yield Finding(Verdict.PASS, f"{text}: the disk is the limit", code="disk-iops-below-target")


def _measured(parts: Sequence[Part]) -> Iterator[str]:
    """Summarize the probe, then disk-limited profiles, then rate-limited ones."""
    yield from (part.measured for part in parts if part.what == "fsync")
    own = [one for one in parts if one.what != "fsync" and one.pace_per_s is None]
    if own:
        yield f"{', '.join(one.measured for one in own)} IOPS"
    held = [one for one in parts if one.pace_per_s is not None]
    if held:
        who = held[0].what if len(held) == 1 else f"{len(held)} profiles"
        paces = {one.pace_per_s for one in held}
        pace = f"{held[0].pace_per_s} IOPS" if len(paces) == 1 else "rates"
        yield f"{who} reached the requested {pace}"


def _slowest(parts: Iterable[Part]) -> Iterable[Part]:
    """Return the slowest result of each profile, in order of appearance."""
    found: dict[str, Part] = {}
    for part in parts:
        if part.measured and (part.what not in found or part.per_s < found[part.what].per_s):
            found[part.what] = part
    return found.values()


def _confidence(parts: Iterable[Part]) -> str:
    """Format the number of fsyncs behind the probe's verdict."""
    counts = [part.figures[0].n for part in parts if part.what == "fsync" and part.figures]
    return f"{min(n or 0 for n in counts)} fsyncs" if counts else ""
