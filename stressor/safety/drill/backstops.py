"""Test each backstop of a host on a canary that nothing else can kill in time.

A dead canary proves a backstop only if it cannot have expired and the other mechanisms were disabled: the timer is
stopped to test the guard's deadline, and the guard is killed to test the timer. A backstop that cannot be tested is
unknown (I4).
"""

import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial

from stressor.access.ssh.base import Remote
from stressor.access.ssh.query import run_query
from stressor.base.common.clock import Clock
from stressor.base.common.framing import build_script_query
from stressor.base.common.polling import poll_until
from stressor.base.model.hosts import Host
from stressor.base.model.outcomes import PROVEN
from stressor.safety.abort.fencing import check_fence_command
from stressor.safety.abort.kill import SshKiller, evaluate_kill_outcome
from stressor.safety.drill.canary import is_canary_gone, start_canary
from stressor.safety.drill.guard import DETECT_TIMEOUT_S, SCAN_WAIT_S, DrillGuard, NotTestedError, arm_drill_guard
from stressor.safety.drill.model import (
    CANARY_LIFETIME_S,
    Backstop,
    BackstopResult,
    Canary,
    DrillVerdict,
    KillReport,
    find_kill_problem,
)
from stressor.safety.drill.workers import INTERRUPTED_DETAIL, DrillWorkers
from stressor.safety.guard.cleanup import clean_up_host
from stressor.safety.guard.script import KILL_LIMIT_S, STATE_DIR

POLL_INTERVAL_S = 0.3
END_DEADLINE_S = 10.0
EXPIRY_MARGIN_S = 5.0
"""A canary found dead this close to its timeout may simply have expired."""
FENCE_CHECK_TIMEOUT_S = 30.0
"""ipmitool makes 4 attempts of a few seconds each; a cloud client fetches a token first."""

# Stop all of the guard's processes before killing them, so that none notices another's exit and kills the canary. The
# pid and start time come from the guard's pid file. grep narrows the search for children, which would take a shell
# seconds on a full node.
_KILL_GUARD_SCRIPT = """\
run=$1 pid='' start=''
{ read -r pid start <"/run/stressor/$run/guard.pid"; } 2>/dev/null
now=$(cut -d' ' -f22 "/proc/${pid:-none}/stat" 2>/dev/null)
if [ -z "$pid" ] || [ "$now" != "$start" ]; then
    echo guard=none
else
    all=$pid
    kill -STOP "$pid"
    candidates=$(grep -ls ") . $pid " /proc/[0-9]*/stat 2>/dev/null </dev/null)
    for stat in ${candidates:-/proc/[0-9]*/stat}; do
        read -r line <"$stat" || continue
        set -- ${line##*) }
        [ "${2:-}" = "$pid" ] && all="$all ${line%% *}"
    done 2>/dev/null
    kill -STOP $all 2>/dev/null
    kill -KILL $all 2>/dev/null
    tries=0
    while [ "$tries" -lt 20 ]; do
        now=$(cut -d' ' -f22 "/proc/$pid/stat" 2>/dev/null)
        state=$(cut -d' ' -f3 "/proc/$pid/stat" 2>/dev/null)
        { [ "$now" != "$start" ] || [ "$state" = Z ]; } && break
        tries=$((tries + 1))
        sleep 0.1
    done
    [ "$tries" -lt 20 ] && echo guard=ended || echo guard=alive
fi
"""


@dataclass(frozen=True, slots=True)
class BackstopTimeouts:
    """Timeouts in seconds. Each wait for a kill includes the scan that finds the canary.

    `dead_man_s`: from channel close to kill. A run's guard takes 5 s without heartbeats.
    `deadline_s`, `timer_s`: lead times, long enough to arm a guard and to kill it.
    `slack_s`: from timer expiry to death. The timer is accurate to 0.1 s and a kill takes 2 s.
    `proof_s`: from a guard's kill to its last report.
    `late_s`: late load is scanned for every 5 s, or every 20 s if scans are slow.
    """

    arm_s: float = 25.0
    see_s: float = DETECT_TIMEOUT_S
    dead_man_s: float = 5.0 + SCAN_WAIT_S
    deadline_s: float = 4.0
    timer_s: float = 6.0
    slack_s: float = 5.0 + SCAN_WAIT_S
    proof_s: float = KILL_LIMIT_S
    late_s: float = 21.0 + SCAN_WAIT_S


_TestOutcome = tuple[DrillVerdict, float | None, str]


@dataclass(frozen=True, slots=True)
class StartedCanary:
    """A canary and its earliest possible start time on the local clock."""

    canary: Canary
    started_s: float


@dataclass(frozen=True, slots=True)
class BackstopDrill:
    """Tests backstops under run IDs that begin with `name`."""

    name: str
    connect: Callable[[Host], Remote]
    killer: SshKiller
    clock: Clock
    holder: str
    workers: DrillWorkers = field(default_factory=DrillWorkers)
    timeouts: BackstopTimeouts = BackstopTimeouts()
    pause: Callable[[float], None] = time.sleep

    def run(self, hosts: Sequence[Host]) -> Iterator[BackstopResult]:
        """Yield results as they arrive. A host has one guard at a time, so tests that need it run in sequence, in
        parallel with the others."""
        lanes = (self._test_with_guard, self._test_without_guard)
        tasks = [partial(lane, host) for host in hosts for lane in lanes]
        yield from self.workers.stream_results(lambda task: task(), tasks)

    def _test_with_guard(self, host: Host) -> Iterable[BackstopResult]:
        yield self._run_test(host, Backstop.DEAD_MAN, "m", self._test_dead_man)
        yield self._run_test(host, Backstop.DEADLINE, "l", self._test_deadline)
        yield self._run_test(host, Backstop.TIMER, "t", self._test_timer)

    def _test_without_guard(self, host: Host) -> Iterable[BackstopResult]:
        yield self._run_test(host, Backstop.CONSOLE, "k", self._test_console_script)
        yield self._run_test(host, Backstop.LATE, "a", self._test_late_load)

    def _run_test(
        self, host: Host, backstop: Backstop, suffix: str, test: Callable[[Remote, str], _TestOutcome]
    ) -> BackstopResult:
        run = f"{self.name}{suffix}"
        with self.workers.track_remote(self.connect(host)) as remote:
            try:
                outcome = test(remote, run)
            except NotTestedError as reason:
                outcome = DrillVerdict.UNKNOWN, None, f"not tested: {reason}"
            if not self.workers.is_stopping:
                self._clean_up_host(remote, run, killed=outcome[0] is DrillVerdict.PROVEN)
        return BackstopResult(host.name, backstop, *outcome)

    def _test_dead_man(self, remote: Remote, run: str) -> _TestOutcome:
        """Close the channel without notice, as when the stressor process dies."""
        started, guard = self._start_canary_and_guard(remote, run, 2.0 * CANARY_LIFETIME_S)
        try:
            guard.wait_for_canary(self.timeouts.see_s)
            since_s = self.clock.now_s()
            guard.channel.close()
            return self._wait_until_gone(remote, started, since_s, self.timeouts.dead_man_s)
        finally:
            # Without a channel, a guard holds the host lock and scans for late load until its deadline.
            guard.channel.close()
            self._kill_guard(remote, run)

    def _test_deadline(self, remote: Remote, run: str) -> _TestOutcome:
        """Test the guard's deadline alone: timer stopped, channel open, no heartbeat due."""
        started, guard = self._start_canary_and_guard(remote, run, self.timeouts.deadline_s)
        try:
            remote.run(("systemctl", "stop", f"stressor-{run}.timer"), deadline_s=END_DEADLINE_S)
            proof = guard.wait_for_proof(guard.deadline_s + self.timeouts.proof_s)
            took_s = max(0.0, self.clock.now_s() - guard.deadline_s)
        finally:
            guard.quit()
        if proof is None:
            return DrillVerdict.FAILED, None, "no proof arrived at the guard's deadline"
        if guard.tripped not in (None, "deadline"):
            raise NotTestedError(f"the guard tripped early: {guard.tripped}")
        return _evaluate_backstop_kill(KillReport(proof, took_s), is_canary_gone(remote, started.canary))

    def _test_timer(self, remote: Remote, run: str) -> _TestOutcome:
        """Test the systemd timer alone, with guard and channel gone."""
        started, guard = self._start_canary_and_guard(remote, run, self.timeouts.timer_s)
        if "timer=ok" not in guard.facts:
            guard.quit()
            raise NotTestedError("this host has no systemd timer")
        ended = self._kill_guard(remote, run)
        guard.channel.close()
        if not ended:
            raise NotTestedError("the guard could not be stopped before the test")
        if is_canary_gone(remote, started.canary) is not False:
            raise NotTestedError("the canary was gone before its timer was due")
        if self.clock.now_s() >= guard.deadline_s:
            raise NotTestedError("host too slow: the timer was due before the guard was gone")
        return self._wait_until_gone(remote, started, guard.deadline_s, self.timeouts.slack_s)

    def _test_console_script(self, remote: Remote, run: str) -> _TestOutcome:
        """Run the kill script that a guard or an abort leaves on the host."""
        self._run_initial_abort(remote, run, 0.0)
        started, began_s = self._start_canary(remote, run, is_second=True), self.clock.now_s()
        argv = ("sh", f"{STATE_DIR}/{run}/kill.sh")
        proof = evaluate_kill_outcome(remote.host.name, remote.run(argv, deadline_s=KILL_LIMIT_S))
        took_s = self.clock.now_s() - began_s
        return _evaluate_backstop_kill(KillReport(proof, took_s), is_canary_gone(remote, started.canary))

    def _test_late_load(self, remote: Remote, run: str) -> _TestOutcome:
        """Check that load that starts after an abort is killed too."""
        self._run_initial_abort(remote, run, CANARY_LIFETIME_S / 2)
        started = self._start_canary(remote, run, is_second=True)
        return self._wait_until_gone(remote, started, self.clock.now_s(), self.timeouts.late_s)

    def _run_initial_abort(self, remote: Remote, run: str, lifetime_s: float) -> None:
        """Start a canary and abort it over a new SSH connection. Raises NotTestedError if that fails."""
        started = self._start_canary(remote, run)
        proof = self.killer.kill(remote.host, run, "drill", lifetime_s)
        reason = find_kill_problem(KillReport(proof, None), is_canary_gone(remote, started.canary))
        if reason:
            raise NotTestedError(f"the preceding abort was not proven: {reason}")

    def _start_canary_and_guard(self, remote: Remote, run: str, lifetime_s: float) -> tuple[StartedCanary, DrillGuard]:
        """Start the canary first, because the guard's deadline runs from arming."""
        started = self._start_canary(remote, run)
        return started, arm_drill_guard(remote, run, lifetime_s, self.holder, self.clock, self.timeouts.arm_s)

    def _start_canary(self, remote: Remote, run: str, *, is_second: bool = False) -> StartedCanary:
        if not self.workers.register_run(remote.host, run):
            raise NotTestedError(INTERRUPTED_DETAIL)
        started_s = self.clock.now_s()
        canary = start_canary(remote, run, is_second=is_second)
        if isinstance(canary, str):
            raise NotTestedError(canary)
        self.workers.register_canary(canary)
        return StartedCanary(canary, started_s)

    def _wait_until_gone(
        self, remote: Remote, started: StartedCanary, since_s: float, timeout_s: float
    ) -> _TestOutcome:
        """Poll until the canary is gone, for at most `timeout_s` after `since_s`."""
        gone = poll_until(
            partial(is_canary_gone, remote, started.canary),
            bool,
            is_expired=lambda: self.clock.now_s() - since_s > timeout_s,
            interval_s=POLL_INTERVAL_S,
            sleep=self.pause,
        )
        now_s = self.clock.now_s()
        took_s = max(0.0, now_s - since_s)
        if gone and now_s - started.started_s > CANARY_LIFETIME_S - EXPIRY_MARGIN_S:
            raise NotTestedError("host too slow: the canary may have expired")
        if gone:
            return DrillVerdict.PROVEN, took_s, ""
        if gone is None:
            raise NotTestedError("could not confirm that the canary is gone")
        return DrillVerdict.FAILED, took_s, f"the canary is still running after {took_s:.1f} s (limit {timeout_s:g} s)"

    def _kill_guard(self, remote: Remote, run: str) -> bool:
        query = build_script_query("drill", _KILL_GUARD_SCRIPT, run, parse=lambda facts: facts.get_last("guard"))
        return run_query(remote, query, END_DEADLINE_S) in ("ended", "none")

    def _clean_up_host(self, remote: Remote, run: str, *, killed: bool) -> None:
        """Remove the test's files. Kill again unless the canary is proven dead, and keep the tombstone if that
        fails."""
        if killed or self.killer.kill(remote.host, run, "drill", 0.0).state in PROVEN:
            self.workers.unregister_run(remote.host, run)
            clean_up_host(remote, remote.host, run)


def _evaluate_backstop_kill(kill: KillReport, gone: bool | None) -> _TestOutcome:
    reason = find_kill_problem(kill, gone)
    if gone is None:
        raise NotTestedError(reason)
    return (DrillVerdict.FAILED if reason else DrillVerdict.PROVEN), kill.took_s, reason


def run_fence_drill(hosts: Sequence[Host], workers: DrillWorkers) -> Iterator[BackstopResult]:
    """Run the harmless form of each host's fence command. Hosts without one get no result."""

    def check_host(host: Host) -> Iterable[BackstopResult]:
        outcome = check_fence_command(host, FENCE_CHECK_TIMEOUT_S)
        verdict = {True: DrillVerdict.PROVEN, False: DrillVerdict.FAILED, None: DrillVerdict.UNKNOWN}[outcome.works]
        yield BackstopResult(
            host.name, Backstop.FENCE, verdict, outcome.took_s, "" if outcome.works else outcome.detail
        )

    return workers.stream_results(check_host, [host for host in hosts if host.fence])
