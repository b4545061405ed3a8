"""Shared or unknown storage forbids storage load (`storage.isolation`). Host pairs with the same cause are reported
together."""

from collections.abc import Iterator, Sequence

from stressor.checks.base import Finding, Level
from stressor.core.placement import FAILED_QUERY_HINT, Isolation, bystander_flaws
from stressor.core.placement import Finding as Pair
from stressor.model import Inventory

NAME = "storage"
_UNKNOWN = '`run --accept-unknown-storage "REASON"`, or place the load elsewhere'
_SHARED = "place the load on storage that no etcd uses"
_NAMES_SHOWN = 3


def judge(
    pairs: Sequence[Pair], inventory: Inventory, *, needed: bool, unknown_reason: str | None
) -> tuple[Finding, ...]:
    """Return one finding per cause: FAIL if the plan has storage load (`needed`), otherwise WARN.

    A risk that the inventory or `unknown_reason` accepts is also WARN.
    """
    forbids = Level.FAIL if needed else Level.WARN
    found = tuple(
        Finding(
            NAME,
            "",
            forbids,
            flaw,
            "add a bystanders group, or set stressor_bystanders_none",
            code="bystanders-not-configured",
        )
        for flaw in bystander_flaws(inventory)
    )
    found = (*found, *_causes(pairs, inventory, forbids, unknown_reason))
    return found or (Finding(NAME, "", Level.SKIP, "no etcd and no load in the inventory"),)


def _causes(
    pairs: Sequence[Pair], inventory: Inventory, forbids: Level, unknown_reason: str | None
) -> Iterator[Finding]:
    for isolation, why in dict.fromkeys((pair.isolation, pair.why) for pair in pairs):
        own = [pair for pair in pairs if (pair.isolation, pair.why) == (isolation, why)]
        load, etcd = _names(p.load_host for p in own), _names(p.etcd_host for p in own)
        text = f"load on {load}, etcd on {etcd}: {isolation} ({why})"
        if isolation is Isolation.DISJOINT:
            yield Finding(NAME, "", Level.PASS, text)
            continue
        unknown = isolation is Isolation.UNKNOWN
        remedy = _UNKNOWN if unknown else _SHARED
        code = "storage-isolation-unknown" if unknown else "storage-shared-with-etcd"
        if inventory.disposable:
            text = f"{text}; allowed: disposable: true"
            yield Finding(NAME, "", Level.WARN, text, remedy, unknown, code)
        elif any(pair.query_failed for pair in own):
            yield Finding(NAME, "", forbids, text, FAILED_QUERY_HINT, unknown, "storage-query-failed")
        elif unknown and unknown_reason:
            yield Finding(NAME, "", Level.WARN, f"{text}; allowed: {unknown_reason}", remedy, True, code)
        else:
            yield Finding(NAME, "", forbids, text, remedy, unknown, code)


def _names(hosts: Iterator[str]) -> str:
    names = tuple(dict.fromkeys(hosts))
    more = len(names) - _NAMES_SHOWN
    return ", ".join(names[:_NAMES_SHOWN]) + (f" and {more} more" if more > 0 else "")
