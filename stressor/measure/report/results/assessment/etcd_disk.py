"""Judge etcd's disks on their fsyncs without load.

etcd's FAQ asks for a p99 under 10 ms, but the buckets of its histogram end at 8 and 16 ms.
Between those, the mean decides.
"""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass

from stressor.base.common.text import format_name_list
from stressor.base.common.units import format_duration
from stressor.engine.controller.gate_margin import MIN_SLOW_SCRAPES
from stressor.engine.controller.slow_disk import FASTER_DISK_ADVICE
from stressor.engine.signals.etcd import QUANTILE_MIN_COUNT
from stressor.measure.report.model import IdleFsyncFact
from stressor.measure.report.results.assessment.model import Answer, Status
from stressor.measure.report.results.search.bottleneck import find_p99_s
from stressor.measure.workloads.base.spec import ETCD_FSYNC_P99_LIMIT_S

LOWER_EDGE_S, UPPER_EDGE_S = 0.008, 0.016
CLEAR_MEAN_S = 0.005
"""Half of the limit. With a higher mean, a p99 between the two edges is probably over it."""


@dataclass(frozen=True, slots=True)
class MemberDisk:
    """All idle fsyncs of one member. `mean_s` leaves out the slowest scrape, so that one slow fsync decides nothing."""

    member: str
    count: int
    mean_s: float | None
    p99_s: float | None

    @property
    def is_marginal(self) -> bool:
        return self.p99_s is not None and LOWER_EDGE_S < self.p99_s <= UPPER_EDGE_S

    @property
    def status(self) -> Status:
        if self.mean_s is None or self.p99_s is None:
            return Status.NOT_MEASURED
        if self.mean_s > ETCD_FSYNC_P99_LIMIT_S or self.p99_s > UPPER_EDGE_S:
            return Status.NOT_MET
        is_unclear = self.is_marginal and self.mean_s > CLEAR_MEAN_S
        return Status.NOT_MEASURED if is_unclear or self.count < QUANTILE_MIN_COUNT else Status.MET


def pool_fsyncs(fsyncs: Sequence[IdleFsyncFact]) -> list[MemberDisk]:
    by_member = defaultdict[str, list[IdleFsyncFact]](list)
    for fact in fsyncs:
        by_member[fact.member].append(fact)
    disks = []
    for member, facts in by_member.items():
        means = sorted(scrape for fact in facts for scrape in fact.scrape_means)
        p99s = [scrape for fact in facts for scrape in fact.scrape_p99s]
        count, usual = sum(fsyncs for _, fsyncs in means), means[:-1]
        mean_s = None
        if len(means) >= MIN_SLOW_SCRAPES:
            mean_s = sum(mean_s * fsyncs for mean_s, fsyncs in usual) / sum(fsyncs for _, fsyncs in usual)
        disks.append(MemberDisk(member, count, mean_s, find_p99_s(p99s, count)))
    return disks


def find_worst_status(disks: Sequence[MemberDisk]) -> Status:
    return min((disk.status for disk in disks), key=list(Status).index, default=Status.NOT_MEASURED)


def evaluate_disks(disks: Sequence[MemberDisk], run: str) -> Answer:
    status = find_worst_status(disks)
    worst = [disk for disk in disks if disk.status is status]
    known = [(disk.mean_s, disk.p99_s) for disk in worst if disk.mean_s is not None and disk.p99_s is not None]
    is_too_few = status is Status.NOT_MEASURED and any(disk.count < QUANTILE_MIN_COUNT for disk in worst)
    if not known or is_too_few:
        return Answer(status, "too few of etcd's disk writes were seen", run)
    means_s, p99_s = [mean_s for mean_s, _ in known], max(p99_s for _, p99_s in known)
    mean = f"{format_duration(max(means_s))} on average"
    members = format_name_list(disk.member for disk in worst)
    fastest, slowest = format_duration(min(means_s)), format_duration(max(means_s))
    times = slowest if fastest == slowest else f"{fastest} to {slowest}"
    evidence = f"on {members}, idle fsyncs have a mean of {times} and a p99 of up to {format_duration(p99_s)}"
    evidence += f" (limit {format_duration(ETCD_FSYNC_P99_LIMIT_S)})"
    if status is Status.NOT_MET:
        found = f"{mean}, and the slowest 1% over 16 ms" if p99_s > UPPER_EDGE_S else mean
    elif status is Status.NOT_MEASURED:
        found = f"{mean}, and the slowest 1% between 8 and 16 ms, which is too close to the limit"
    else:
        found = f"{mean}, and 99% within {16 if p99_s > LOWER_EDGE_S else 8} ms"
    return Answer(status, found, run, evidence=evidence, remedy=FASTER_DISK_ADVICE)
