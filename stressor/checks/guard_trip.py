"""Check that a guard starts and responds on each host, and that aborts were drilled recently.

The test guard starts as in a run, rejects a heartbeat because it is not armed, reads the signals for its limits, and
exits. It leaves nothing behind. Arming takes the host's lock, so only the drill tests that.
"""

from collections.abc import Iterator
from types import MappingProxyType

from stressor.common.checks import CheckFinding, CheckLevel, make_unknown_finding

GUARD_CHECK = "guard"
SLOW_START_S = 2.0
"""Startup takes about 0.1 s in the lab, plus a few tenths to query etcd; arming waits 20 s. Whatever makes it slower
than this will also slow down an abort."""
_GUARD_REMEDY = "check that sh is a POSIX shell; for details run stressor drill --host NAME"
_LIMIT_PROBLEMS = MappingProxyType(
    {
        "no-psi": ("no PSI", "boot with psi=1 (kernel: CONFIG_PSI=y)"),
        "old-diskstats": ("flushes are not counted", "upgrade to Linux 5.5 or later"),
        "no-diskstats": ("/proc/diskstats has no disk", "run cat /proc/diskstats as root"),
        "no-timeout": ("timeout is not installed", "install coreutils or busybox"),
        "no-tool": ("no bash, busybox, curl or wget", "install curl"),
        "no-answer": ("etcd returned no metrics", "set etcd_metrics_url in the inventory"),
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
        return (
            make_unknown_finding(
                GUARD_CHECK,
                host,
                CheckLevel.FAIL,
                f"the guard did not start: {problem}",
                remedy,
                code="guard-start-failed",
            ),
        )
    text = f"started, responded and exited in {took_s:.2f} s"
    if took_s > SLOW_START_S:
        remedy = "look for a slow disk, a slow shell or high load on the host"
        slow = CheckFinding(
            GUARD_CHECK, host, CheckLevel.WARN, f"{text} (limit {SLOW_START_S:g} s)", remedy, code="guard-start-slow"
        )
        return (slow, *_check_limits(host, limits))
    return (CheckFinding(GUARD_CHECK, host, CheckLevel.PASS, text), *_check_limits(host, limits))


def _check_limits(host: str, limits: tuple[str, ...]) -> Iterator[CheckFinding]:
    facts = [fact.removeprefix("limit_").partition("=") for fact in limits]
    enforced = [name for name, _, value in facts if not value.startswith("refused:")]
    if enforced:
        yield CheckFinding(GUARD_CHECK, host, CheckLevel.PASS, f"enforces these limits locally: {', '.join(enforced)}")
    for name, _, value in facts:
        if name not in enforced:
            yield _describe_unavailable_limit(host, name, value.removeprefix("refused:"))


def _describe_unavailable_limit(host: str, name: str, reason: str) -> CheckFinding:
    if reason == _NO_FLUSH:
        return CheckFinding(GUARD_CHECK, host, CheckLevel.SKIP, f"cannot enforce {name}: no disk has flushed yet")
    problem, remedy = _LIMIT_PROBLEMS.get(reason, (reason[:30], f"set {name[:20]}: off under guard: limits:"))
    return CheckFinding(
        GUARD_CHECK,
        host,
        CheckLevel.WARN,
        f"cannot enforce {name[:20]}: {problem}",
        remedy,
        code="guard-limit-unavailable",
    )
