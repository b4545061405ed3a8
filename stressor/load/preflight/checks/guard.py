"""Check that a guard starts and responds on each host, and that aborts were drilled recently.

The test guard starts as in a run, rejects a heartbeat because it is not armed, reads the signals for its limits, and
exits. It leaves nothing behind. Arming takes the host's lock, so only the drill tests that.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from stressor.base.common.checks import Check, CheckFinding

GUARD_CHECK = "guard"
_GUARD = Check(GUARD_CHECK)
SLOW_START_S = 2.0
"""Startup takes about 0.1 s in the lab, plus a few tenths to query etcd; arming waits 20 s. Whatever makes it slower
than this will also slow down an abort."""
_GUARD_REMEDY = "check that sh is a POSIX shell; for details run `stressor drill --host NAME`"
_LIMIT_PROBLEMS = frozendict(
    {
        "no-psi": ("no PSI", "boot with psi=1 (kernel: CONFIG_PSI=y)"),
        "old-diskstats": ("flushes are not counted", "upgrade to Linux 5.5 or later"),
        "no-diskstats": ("/proc/diskstats has no disk", "run cat /proc/diskstats as root"),
        "no-timeout": ("timeout is not installed", "install coreutils or busybox"),
        "no-tool": ("no bash, busybox, curl or wget", "install curl"),
        "no-tls-tool": ("etcd's metrics need TLS, and curl, GNU wget and openssl are missing", "install curl"),
        "no-answer": ("etcd returned no metrics", "check etcd_metrics_url: curl it on the host"),
        "no-bucket": ("etcd has no matching histogram bucket", "set etcd_fsync: off under guard: limits:"),
    }
)
_NO_FLUSH = "no-flush-yet"
"""Disks without a volatile cache need no flushes, so they count none."""


def check_guard_start(
    host: str, responded: bool, took_s: float, problem: str = "", limits: tuple[str, ...] = ()
) -> tuple[CheckFinding, ...]:
    """Evaluate a guard's test start. If it did not respond correctly, `problem` describes its output.

    `limits` are the guard's facts, each `limit_NAME=ABOVE:WINDOW` or `limit_NAME=refused:REASON`.
    """
    if not responded:
        remedy = _GUARD_REMEDY.replace("NAME", host)
        return (_GUARD.fail_unknown(f"the guard did not start: {problem}", remedy, host, code="guard-start-failed"),)
    text = f"started, responded and exited in {took_s:.2f} s"
    if took_s > SLOW_START_S:
        remedy = "look for a slow disk, a slow shell or high load on the host"
        slow = _GUARD.warn(f"{text} (limit {SLOW_START_S:g} s)", remedy, host, code="guard-start-slow")
        return (slow, *_check_limits(host, limits))
    return (_GUARD.ok(text, host), *_check_limits(host, limits))


def _check_limits(host: str, limits: tuple[str, ...]) -> Iterator[CheckFinding]:
    facts = [fact.removeprefix("limit_").partition("=") for fact in limits]
    enforced = [name for name, _, value in facts if not value.startswith("refused:")]
    if enforced:
        yield _GUARD.ok(f"enforces these limits locally: {', '.join(enforced)}", host)
    for name, _, value in facts:
        if name not in enforced:
            yield _describe_unavailable_limit(host, name, value.removeprefix("refused:"))


def _describe_unavailable_limit(host: str, name: str, reason: str) -> CheckFinding:
    if reason == _NO_FLUSH:
        return _GUARD.skip(f"cannot enforce {name}: no disk has flushed yet", host)
    problem, remedy = _LIMIT_PROBLEMS.get(reason, (reason[:30], f"set {name[:20]}: off under guard: limits:"))
    return _GUARD.warn(f"cannot enforce {name[:20]}: {problem}", remedy, host, code="guard-limit-unavailable")


DRILL_CHECK = "drill"
_DRILL = Check(DRILL_CHECK)
MAX_DRILL_AGE_S = 30 * 24 * 3600.0
"""Keys, sudoers and firewalls change about monthly."""
CLOCK_SLACK_S = 300.0
"""Clock adjustments can date a drill slightly in the future. Beyond this, the date is not trusted."""
ABORT_METHODS = ("cold", "guard", "script")
_DRILL_REMEDY = "stressor drill"


@dataclass(frozen=True, slots=True)
class DrilledBackstop:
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
    tested_backstops: tuple[DrilledBackstop, ...] = ()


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
        return _DRILL.fail(
            "abort has never been drilled on this host", _DRILL_REMEDY, current.host, code="drill-missing"
        )
    age_s = now_unix_s - drill.at_unix_s
    if age_s < -CLOCK_SLACK_S:
        reason = "the last drill is dated in the future"
        return _DRILL.fail_unknown(reason, _DRILL_REMEDY, current.host, code="drill-in-future")
    days = max(0.0, age_s) / 86400
    missing = [method for method in ABORT_METHODS if method not in drill.methods]
    if missing:
        text = f"the last drill did not verify: {', '.join(missing)}"
        return _DRILL.fail(text, _DRILL_REMEDY, current.host, code="drill-incomplete")
    if age_s > MAX_DRILL_AGE_S:
        text = f"the last drill is {days:.0f} days old (limit {MAX_DRILL_AGE_S / 86400:.0f})"
        return _DRILL.fail(text, _DRILL_REMEDY, current.host, code="drill-too-old")
    if drill.access != current.access:
        text = "routes, keys or sudo have changed since the drill"
        return _DRILL.fail(text, _DRILL_REMEDY, current.host, code="drill-access-changed")
    return _DRILL.ok(f"{len(ABORT_METHODS)} abort methods verified {days:.1f} days ago", current.host)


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
        return _DRILL.warn(text, f"{_DRILL_REMEDY} --backstops", current.host, code="backstops-not-drilled")
    count = len(current.backstops)
    return _DRILL.ok(f"{count} routes and backstops tested recently", current.host)


def _describe_staleness(backstop: DrilledBackstop | None, access: str, now_unix_s: float) -> str:
    """Return why a test no longer counts, or "" if it does."""
    if backstop is None:
        return "(never)"
    age_s = now_unix_s - backstop.at_unix_s
    if age_s < -CLOCK_SLACK_S:
        return "(dated in the future)"
    if age_s > MAX_DRILL_AGE_S:
        return f"({age_s / 86400:.0f} days ago)"
    return "" if backstop.access == access else "(with different SSH settings)"
