from collections.abc import Sequence
from dataclasses import dataclass

from stressor.checks.base import Finding, Level, unknown

NAME = "drill"
FRESH_S = 30 * 24 * 3600.0
"""Keys, sudoers and firewalls change about monthly."""
CLOCK_SLACK_S = 300.0
"""Clock adjustments can date a drill slightly in the future. Beyond this, the date is not trusted."""
WAYS = ("cold", "guard", "script")
_REMEDY = "stressor drill"


@dataclass(frozen=True, slots=True)
class Rehearsed:
    """A successfully tested route or fail-safe. `access` is a digest of the SSH settings used."""

    way: str
    at_unix_s: float
    access: str


@dataclass(frozen=True, slots=True)
class Drilled:
    """A host's last successful drill. `access` is a digest of its SSH settings at that time."""

    host: str
    at_unix_s: float
    ways: tuple[str, ...]
    access: str
    rehearsed: tuple[Rehearsed, ...] = ()


@dataclass(frozen=True, slots=True)
class Now:
    """A host's current SSH settings digest, and (name, digest) for each of its routes and fail-safes."""

    host: str
    access: str
    backstops: tuple[tuple[str, str], ...] = ()


def judge(hosts: Sequence[Now], drills: Sequence[Drilled], *, now_unix_s: float) -> tuple[Finding, ...]:
    """Return one finding per host. FAIL unless its abort was drilled recently with the current settings (I1)."""
    known = {drill.host: drill for drill in drills}
    return tuple(_host(host, known.get(host.host), now_unix_s) for host in hosts)


def _host(now: Now, drill: Drilled | None, now_unix_s: float) -> Finding:
    if drill is None:
        return Finding(
            NAME, now.host, Level.FAIL, "abort has never been drilled on this host", _REMEDY, code="drill-missing"
        )
    age_s = now_unix_s - drill.at_unix_s
    if age_s < -CLOCK_SLACK_S:
        why = "the last drill is dated in the future"
        return unknown(NAME, now.host, Level.FAIL, why, _REMEDY, code="drill-in-future")
    days = max(0.0, age_s) / 86400
    missing = [way for way in WAYS if way not in drill.ways]
    if missing:
        text = f"the last drill did not verify: {', '.join(missing)}"
        return Finding(NAME, now.host, Level.FAIL, text, _REMEDY, code="drill-incomplete")
    if age_s > FRESH_S:
        text = f"the last drill is {days:.0f} days old (limit {FRESH_S / 86400:.0f})"
        return Finding(NAME, now.host, Level.FAIL, text, _REMEDY, code="drill-too-old")
    if drill.access != now.access:
        text = "routes, keys or sudo have changed since the drill"
        return Finding(NAME, now.host, Level.FAIL, text, _REMEDY, code="drill-access-changed")
    return Finding(NAME, now.host, Level.PASS, f"{len(WAYS)} abort methods verified {days:.1f} days ago")


def judge_backstops(hosts: Sequence[Now], drills: Sequence[Drilled], *, now_unix_s: float) -> tuple[Finding, ...]:
    """WARN for each drilled host whose fallback routes or fail-safes were not tested recently."""
    known = {drill.host: drill for drill in drills}
    drilled = ((host, known[host.host]) for host in hosts if host.host in known and host.backstops)
    return tuple(_backstops(now, drill, now_unix_s) for now, drill in drilled)


def _backstops(now: Now, drill: Drilled, now_unix_s: float) -> Finding:
    known = {one.way: one for one in drill.rehearsed}
    flaws = [f"{way} {why}" for way, access in now.backstops if (why := _stale(known.get(way), access, now_unix_s))]
    if flaws:
        text = f"not tested in the last 30 days: {', '.join(flaws)}"
        return Finding(NAME, now.host, Level.WARN, text, f"{_REMEDY} --backstops", code="backstops-not-drilled")
    count = len(now.backstops)
    return Finding(NAME, now.host, Level.PASS, f"{count} routes and backstops tested recently")


def _stale(one: Rehearsed | None, access: str, now_unix_s: float) -> str:
    """Return why a test no longer counts, or "" if it does."""
    if one is None:
        return "(never)"
    age_s = now_unix_s - one.at_unix_s
    if age_s < -CLOCK_SLACK_S:
        return "(dated in the future)"
    if age_s > FRESH_S:
        return f"({age_s / 86400:.0f} days ago)"
    return "" if one.access == access else "(with different SSH settings)"
