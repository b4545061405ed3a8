"""Check that a guard starts and responds on each host, and that aborts were drilled recently.

The test guard starts as in a run, rejects a heartbeat because it is not armed, reads the signals for its limits, and
exits. It leaves nothing behind. Arming takes the host's lock, so only the drill tests that.
"""

from collections.abc import Iterator
from types import MappingProxyType

from stressor.checks.base import Finding, Level, unknown

NAME = "guard"
SLOW_S = 2.0
"""Startup takes about 0.1 s in the lab, plus a few tenths to query etcd; arming waits 20 s. Whatever makes it slower
than this will also slow down an abort."""
_REMEDY = "check that sh is a POSIX shell; for details run stressor drill --host NAME"
_REFUSED = MappingProxyType(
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


def judge(
    host: str, answered: bool, took_s: float, problem: str = "", limits: tuple[str, ...] = ()
) -> tuple[Finding, ...]:
    """Evaluate a guard's test start. If it did not respond correctly, `problem` describes its output.

    `limits` are the guard's facts, each `limit_NAME=ABOVE:WINDOW` or `limit_NAME=refused:REASON`.
    """
    if not answered:
        remedy = _REMEDY.replace("NAME", host)
        return (
            unknown(NAME, host, Level.FAIL, f"the guard did not start: {problem}", remedy, code="guard-start-failed"),
        )
    text = f"started, responded and exited in {took_s:.2f} s"
    if took_s > SLOW_S:
        remedy = "look for a slow disk, a slow shell or high load on the host"
        slow = Finding(NAME, host, Level.WARN, f"{text} (limit {SLOW_S:g} s)", remedy, code="guard-start-slow")
        return (slow, *_limits(host, limits))
    return (Finding(NAME, host, Level.PASS, text), *_limits(host, limits))


def _limits(host: str, limits: tuple[str, ...]) -> Iterator[Finding]:
    facts = [fact.removeprefix("limit_").partition("=") for fact in limits]
    held = [name for name, _, value in facts if not value.startswith("refused:")]
    if held:
        yield Finding(NAME, host, Level.PASS, f"enforces these limits locally: {', '.join(held)}")
    for name, _, value in facts:
        if name not in held:
            yield _refused(host, name, value.removeprefix("refused:"))


def _refused(host: str, name: str, why: str) -> Finding:
    if why == _NO_FLUSH:
        return Finding(NAME, host, Level.SKIP, f"cannot enforce {name}: no disk has flushed yet")
    words, remedy = _REFUSED.get(why, (why[:30], f"set {name[:20]}: off under guard: limits:"))
    return Finding(
        NAME, host, Level.WARN, f"cannot enforce {name[:20]}: {words}", remedy, code="guard-limit-unavailable"
    )
