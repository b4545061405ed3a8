"""Shared or unknown storage forbids storage load (`storage.isolation`). Host pairs with the same cause are reported
together."""

from collections.abc import Iterator, Sequence

from stressor.common.checks import CheckFinding, CheckLevel
from stressor.model import Inventory
from stressor.storage.isolation import FAILED_QUERY_HINT, Isolation, check_bystanders_declared
from stressor.storage.isolation import IsolationFinding as Pair

ISOLATION_CHECK = "storage"
_UNKNOWN_STORAGE_REMEDY = '`run --accept-unknown-storage "REASON"`, or place the load elsewhere'
_SHARED_STORAGE_REMEDY = "place the load on storage that no etcd uses"
_MAX_LISTED_HOSTS = 3


def check_storage_isolation(
    pairs: Sequence[Pair], inventory: Inventory, *, needed: bool, unknown_reason: str | None
) -> tuple[CheckFinding, ...]:
    """Return one finding per cause: FAIL if the plan has storage load (`needed`), otherwise WARN.

    A risk that the inventory or `unknown_reason` accepts is also WARN.
    """
    level = CheckLevel.FAIL if needed else CheckLevel.WARN
    findings = tuple(
        CheckFinding(
            ISOLATION_CHECK,
            "",
            level,
            problem,
            "add a bystanders group, or set stressor_bystanders_none",
            code="bystanders-not-configured",
        )
        for problem in check_bystanders_declared(inventory)
    )
    findings = (*findings, *_report_by_cause(pairs, inventory, level, unknown_reason))
    return findings or (CheckFinding(ISOLATION_CHECK, "", CheckLevel.SKIP, "no etcd and no load in the inventory"),)


def _report_by_cause(
    pairs: Sequence[Pair], inventory: Inventory, level: CheckLevel, unknown_reason: str | None
) -> Iterator[CheckFinding]:
    for isolation, reason in dict.fromkeys((pair.isolation, pair.reason) for pair in pairs):
        group = [pair for pair in pairs if (pair.isolation, pair.reason) == (isolation, reason)]
        load, etcd = _format_hosts(p.load_host for p in group), _format_hosts(p.etcd_host for p in group)
        text = f"load on {load}, etcd on {etcd}: {isolation} ({reason})"
        if isolation is Isolation.DISJOINT:
            yield CheckFinding(ISOLATION_CHECK, "", CheckLevel.PASS, text)
            continue
        is_unknown = isolation is Isolation.UNKNOWN
        remedy = _UNKNOWN_STORAGE_REMEDY if is_unknown else _SHARED_STORAGE_REMEDY
        code = "storage-isolation-unknown" if is_unknown else "storage-shared-with-etcd"
        if inventory.disposable:
            text = f"{text}; allowed: disposable: true"
            yield CheckFinding(ISOLATION_CHECK, "", CheckLevel.WARN, text, remedy, is_unknown, code)
        elif any(pair.query_failed for pair in group):
            yield CheckFinding(ISOLATION_CHECK, "", level, text, FAILED_QUERY_HINT, is_unknown, "storage-query-failed")
        elif is_unknown and unknown_reason:
            yield CheckFinding(
                ISOLATION_CHECK, "", CheckLevel.WARN, f"{text}; allowed: {unknown_reason}", remedy, True, code
            )
        else:
            yield CheckFinding(ISOLATION_CHECK, "", level, text, remedy, is_unknown, code)


def _format_hosts(hosts: Iterator[str]) -> str:
    names = tuple(dict.fromkeys(hosts))
    more = len(names) - _MAX_LISTED_HOSTS
    return ", ".join(names[:_MAX_LISTED_HOSTS]) + (f" and {more} more" if more > 0 else "")
