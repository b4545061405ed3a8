from collections.abc import Sequence
from dataclasses import dataclass

from stressor.common.checks import CheckFinding, CheckLevel, make_unknown_finding

DRILL_CHECK = "drill"
MAX_DRILL_AGE_S = 30 * 24 * 3600.0
"""Keys, sudoers and firewalls change about monthly."""
CLOCK_SLACK_S = 300.0
"""Clock adjustments can date a drill slightly in the future. Beyond this, the date is not trusted."""
ABORT_METHODS = ("cold", "guard", "script")
_DRILL_REMEDY = "stressor drill"


@dataclass(frozen=True, slots=True)
class TestedBackstop:
    """A successfully tested route or fail-safe. `access` is a digest of the SSH settings used."""

    method: str
    at_unix_s: float
    access: str


@dataclass(frozen=True, slots=True)
class LastDrill:
    """A host's last successful drill. `access` is a digest of its SSH settings at that time."""

    host: str
    at_unix_s: float
    methods: tuple[str, ...]
    access: str
    tested_backstops: tuple[TestedBackstop, ...] = ()


@dataclass(frozen=True, slots=True)
class CurrentAccess:
    """A host's current SSH settings digest, and (name, digest) for each of its routes and fail-safes."""

    host: str
    access: str
    backstops: tuple[tuple[str, str], ...] = ()


def check_drills(
    hosts: Sequence[CurrentAccess], drills: Sequence[LastDrill], *, now_unix_s: float
) -> tuple[CheckFinding, ...]:
    """Return one finding per host. FAIL unless its abort was drilled recently with the current settings (I1)."""
    drills_by_host = {drill.host: drill for drill in drills}
    return tuple(_check_host_drill(host, drills_by_host.get(host.host), now_unix_s) for host in hosts)


def _check_host_drill(current: CurrentAccess, drill: LastDrill | None, now_unix_s: float) -> CheckFinding:
    if drill is None:
        return CheckFinding(
            DRILL_CHECK,
            current.host,
            CheckLevel.FAIL,
            "abort has never been drilled on this host",
            _DRILL_REMEDY,
            code="drill-missing",
        )
    age_s = now_unix_s - drill.at_unix_s
    if age_s < -CLOCK_SLACK_S:
        reason = "the last drill is dated in the future"
        return make_unknown_finding(
            DRILL_CHECK, current.host, CheckLevel.FAIL, reason, _DRILL_REMEDY, code="drill-in-future"
        )
    days = max(0.0, age_s) / 86400
    missing = [method for method in ABORT_METHODS if method not in drill.methods]
    if missing:
        text = f"the last drill did not verify: {', '.join(missing)}"
        return CheckFinding(DRILL_CHECK, current.host, CheckLevel.FAIL, text, _DRILL_REMEDY, code="drill-incomplete")
    if age_s > MAX_DRILL_AGE_S:
        text = f"the last drill is {days:.0f} days old (limit {MAX_DRILL_AGE_S / 86400:.0f})"
        return CheckFinding(DRILL_CHECK, current.host, CheckLevel.FAIL, text, _DRILL_REMEDY, code="drill-too-old")
    if drill.access != current.access:
        text = "routes, keys or sudo have changed since the drill"
        return CheckFinding(
            DRILL_CHECK, current.host, CheckLevel.FAIL, text, _DRILL_REMEDY, code="drill-access-changed"
        )
    return CheckFinding(
        DRILL_CHECK, current.host, CheckLevel.PASS, f"{len(ABORT_METHODS)} abort methods verified {days:.1f} days ago"
    )


def check_backstop_drills(
    hosts: Sequence[CurrentAccess], drills: Sequence[LastDrill], *, now_unix_s: float
) -> tuple[CheckFinding, ...]:
    """WARN for each drilled host whose fallback routes or fail-safes were not tested recently."""
    drills_by_host = {drill.host: drill for drill in drills}
    drilled = ((host, drills_by_host[host.host]) for host in hosts if host.host in drills_by_host and host.backstops)
    return tuple(_check_host_backstops(current, drill, now_unix_s) for current, drill in drilled)


def _check_host_backstops(current: CurrentAccess, drill: LastDrill, now_unix_s: float) -> CheckFinding:
    tested = {backstop.method: backstop for backstop in drill.tested_backstops}
    stale = [
        f"{method} {reason}"
        for method, access in current.backstops
        if (reason := _describe_staleness(tested.get(method), access, now_unix_s))
    ]
    if stale:
        text = f"not tested in the last 30 days: {', '.join(stale)}"
        return CheckFinding(
            DRILL_CHECK,
            current.host,
            CheckLevel.WARN,
            text,
            f"{_DRILL_REMEDY} --backstops",
            code="backstops-not-drilled",
        )
    count = len(current.backstops)
    return CheckFinding(DRILL_CHECK, current.host, CheckLevel.PASS, f"{count} routes and backstops tested recently")


def _describe_staleness(backstop: TestedBackstop | None, access: str, now_unix_s: float) -> str:
    """Return why a test no longer counts, or "" if it does."""
    if backstop is None:
        return "(never)"
    age_s = now_unix_s - backstop.at_unix_s
    if age_s < -CLOCK_SLACK_S:
        return "(dated in the future)"
    if age_s > MAX_DRILL_AGE_S:
        return f"({age_s / 86400:.0f} days ago)"
    return "" if backstop.access == access else "(with different SSH settings)"
