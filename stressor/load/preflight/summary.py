"""Summarize preflight findings: count them by area, group them by root cause, and separate general advice."""

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum

from stressor.base.common.checks import CheckFinding, CheckLevel


class Area(StrEnum):
    """A group of checks. The order is that of their dependencies, so failures in earlier areas are listed first."""

    SSH = "SSH and sudo"
    CLUSTER = "cluster"
    HOSTS = "hosts"
    ETCD = "etcd"
    API = "API servers"
    WORKLOAD = "scheduling"
    STORAGE = "storage"
    IMAGE = "image"
    DRILL = "abort drill"


_CHECKS_BY_AREA = {
    Area.SSH: "login privileges sshd routes lifeline",
    Area.CLUSTER: "pin nodes boot-id rbac bystanders failure-domain leftover-runs orchestrator journal-room"
    " certificates system-pods webhooks",
    Area.ETCD: "probe-pace",
    Area.API: "access-path",
    Area.WORKLOAD: "placement quotas admission pod-priority memory-room",
    Area.STORAGE: "snapshot selinux",
}
_AREA_BY_CHECK = {check: area for area, checks in _CHECKS_BY_AREA.items() for check in checks.split()}
_AREA_BY_KEYWORD = {
    "etcd": Area.ETCD,
    "image": Area.IMAGE,
    "storage": Area.STORAGE,
    "drill": Area.DRILL,
    "ssh": Area.SSH,
    "abort": Area.SSH,
    "api": Area.API,
    "pull": Area.IMAGE,
}


def get_area(finding: CheckFinding) -> Area:
    """Return the area of a finding's check: by its name, else by a keyword in it, else by whether it has a host."""
    if finding.check in _AREA_BY_CHECK:
        return _AREA_BY_CHECK[finding.check]
    words = finding.check.split("-")
    matches = (area for word in words for keyword, area in _AREA_BY_KEYWORD.items() if word.startswith(keyword))
    return next(matches, Area.HOSTS if finding.host else Area.CLUSTER)


class Topic(StrEnum):
    """A kind of load that makes some warnings relevant."""

    STORAGE = "storage"
    MEMORY = "memory"


_TOPIC_BY_CHECK = {
    "storage": Topic.STORAGE,
    "storage-class": Topic.STORAGE,
    "bystanders": Topic.STORAGE,
    "snapshot": Topic.STORAGE,
    "flush-count": Topic.STORAGE,
    "node-config": Topic.MEMORY,
}
_GENERAL_ADVICE_CODES = frozenset(
    {
        "api-behind-management-proxy",
        "api-behind-proxy",
        "api-needs-dns",
        "backstops-not-drilled",
        "cgroup-kill-unavailable",
        "control-plane-schedulable",
        "etcd-db-fragmented",
        "hostname-needs-dns",
        "hypervisor-unknown",
        "image-not-imported",
        "jump-host-config-unknown",
        "optional-tool-missing",
        "shared-route-dependency",
        "sshd-gssapi",
        "sshd-per-source-penalties",
    }
)


def is_advice(finding: CheckFinding, topics: frozenset[Topic]) -> bool:
    """Return whether a finding is a warning that does not concern load of `topics`. Unlisted warnings always do."""
    if finding.level is not CheckLevel.WARN:
        return False
    topic = _TOPIC_BY_CHECK.get(finding.check)
    return finding.code in _GENERAL_ADVICE_CODES or (topic is not None and topic not in topics)


COLD_ABORT_CHECK = "cold-abort"


def is_always_shown(finding: CheckFinding) -> bool:
    """Return whether a finding is printed even if it passes: what an abort over new connections depends on, and
    how API servers are probed if not directly."""
    is_api_route = finding.check == "api" and not finding.host
    return (finding.check == COLD_ABORT_CHECK or is_api_route) and finding.level is CheckLevel.PASS


@dataclass(frozen=True, slots=True)
class AreaSummary:
    """The result of an area. It counts hosts if any finding has one, and checks otherwise."""

    area: Area
    unit: str
    total: int
    failed: int
    unchecked: int
    """Hosts that could not be reached."""
    has_failure: bool
    has_warning: bool
    is_skipped: bool

    @property
    def passed(self) -> int:
        return self.total - self.failed - self.unchecked


_UNREACHABLE_HOST_CHECK = "host"
"""The check name of the SKIP that stands for all checks of an unreachable host."""


def summarize_areas(findings: Sequence[CheckFinding]) -> tuple[AreaSummary, ...]:
    """Return a summary of each area that has findings."""
    by_area = {area: [finding for finding in findings if get_area(finding) is area] for area in Area}
    return tuple(_summarize_area(area, members) for area, members in by_area.items() if members)


def _summarize_area(area: Area, findings: Sequence[CheckFinding]) -> AreaSummary:
    unchecked = {finding.host for finding in findings if finding.check == _UNREACHABLE_HOST_CHECK}
    evaluated = [finding for finding in findings if finding.level is not CheckLevel.SKIP]
    failures = [finding for finding in evaluated if finding.level is CheckLevel.FAIL]
    hosts = {finding.host for finding in evaluated if finding.host} | unchecked
    failed_hosts = {f.host for f in evaluated if f.host and _is_failure_on_its_host(f)} - unchecked
    # A host count would hide a failure of the whole cluster.
    counts_hosts = bool(hosts) and area not in (Area.CLUSTER, Area.WORKLOAD, Area.STORAGE)
    counts_hosts = counts_hosts and (bool(failed_hosts or unchecked) or not failures)
    return AreaSummary(
        area,
        unit="hosts" if counts_hosts else "checks",
        total=len(hosts if counts_hosts else {finding.check for finding in evaluated}),
        failed=len(failed_hosts if counts_hosts else {finding.check for finding in failures}),
        unchecked=len(unchecked),
        has_failure=bool(failures),
        has_warning=any(finding.level is CheckLevel.WARN for finding in evaluated),
        is_skipped=not evaluated and not unchecked,
    )


@dataclass(frozen=True, slots=True)
class Problem:
    """The same warning or failure on one or more hosts, and the findings that follow from it."""

    findings: tuple[CheckFinding, ...]
    consequences: tuple[CheckFinding, ...] = ()

    @property
    def first(self) -> CheckFinding:
        return self.findings[0]

    @property
    def hosts(self) -> tuple[str, ...]:
        return tuple(dict.fromkeys(finding.host for finding in self.findings if finding.host))


def group_problems(findings: Iterable[CheckFinding], jump_hosts: Mapping[str, Sequence[str]]) -> tuple[Problem, ...]:
    """Group warnings and failures by root cause: failures first, and each level in the order of the areas.

    `jump_hosts` names the jump hosts in front of each host.
    """
    problems = sorted((f for f in findings if f.level in (CheckLevel.FAIL, CheckLevel.WARN)), key=_get_sort_key)
    causes = [f for f in problems if _is_failure_on_its_host(f) and _is_possible_cause(f)]
    causes += [f for f in problems if f.code in REJECTION_CODES]
    groups: dict[tuple[str, ...], tuple[list[CheckFinding], list[CheckFinding]]] = {}
    for finding in problems:
        root = finding
        while cause := next((c for c in causes if _is_consequence(root, c, jump_hosts)), None):
            root = cause
        members, consequences = groups.setdefault(_get_group_key(root), ([], []))
        (members if root is finding else consequences).append(finding)
    grouped = (Problem(tuple(members), tuple(consequences)) for members, consequences in groups.values())
    return tuple(sorted(grouped, key=lambda problem: _get_sort_key(problem.first)))


_LOGIN_CHECK, _PIN_CHECK = "login", "pin"
PREPARATION_FAILURE_CODES = frozenset({"drill-failed", "image-preparation-failed"})
REJECTION_CODES = ("admission-rejected", "dry-run-rejected-in-substitute", "object-rejected-in-substitute")
"""One policy, such as a required label, rejects the namespace, the Jobs and the pods. The earliest code is shown."""
_NEEDS_LOGIN = frozenset({"drill", "lifeline"})


def _get_sort_key(finding: CheckFinding) -> tuple[bool, int, bool, bool]:
    is_warning = finding.level is not CheckLevel.FAIL
    return is_warning, list(Area).index(get_area(finding)), not _is_possible_cause(finding), finding.unknown


def _is_failure_on_its_host(finding: CheckFinding) -> bool:
    return finding.level is CheckLevel.FAIL or finding.is_on_unused_worker


def _is_possible_cause(finding: CheckFinding) -> bool:
    return finding.check in (_LOGIN_CHECK, _PIN_CHECK) or finding.code in PREPARATION_FAILURE_CODES


def _is_consequence(finding: CheckFinding, cause: CheckFinding, jump_hosts: Mapping[str, Sequence[str]]) -> bool:
    """Return whether `cause` explains `finding`. A measured failure is never the consequence of another."""
    if cause.level is CheckLevel.WARN and finding.level is CheckLevel.FAIL:
        # A failure must not disappear under a warning.
        return False
    if cause.code in REJECTION_CODES:
        later_codes = REJECTION_CODES[REJECTION_CODES.index(cause.code) + 1 :]
        return finding.code in later_codes
    if cause.code in PREPARATION_FAILURE_CODES:
        is_same_subject = finding.check == cause.check and cause.host in ("", finding.host)
        return is_same_subject and finding.code not in PREPARATION_FAILURE_CODES
    if cause.check == _PIN_CHECK:
        return cause.unknown and finding.unknown and get_area(finding) is Area.API
    if cause.code == "login-too-slow":
        return False
    if finding.check == _LOGIN_CHECK:
        return finding.level is CheckLevel.FAIL and cause.host in jump_hosts.get(finding.host, ())
    if finding.host == cause.host:
        return finding.unknown or finding.check in _NEEDS_LOGIN or finding.code == "key-unusable"
    return not finding.host and finding.unknown and finding.check == "storage"


def _get_group_key(finding: CheckFinding) -> tuple[str, ...]:
    """Findings of hosts are the same if they differ only in the host's name, its address and measured values."""

    def normalize(text: str) -> str:
        if not finding.host:
            return text
        without_host = re.sub(rf"(?<![\w-]){re.escape(finding.host)}(?![\w-])", "", text)
        return re.sub(r"@\S+|\d+", "", without_host)

    return finding.level, finding.check, finding.code, normalize(finding.text), normalize(finding.remedy)
