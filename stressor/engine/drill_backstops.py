"""Test each backstop of a host on a canary that nothing else can kill in time.

A dead canary proves a backstop only if it cannot have expired and the other mechanisms were disabled: the timer is
stopped to test the guard's deadline, and the guard is killed to test the timer. A backstop that cannot be tested is
unknown (I4).
"""

import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial

from stressor.checks.base import parse_facts, script_argv
from stressor.engine import sleeper as sleeping
from stressor.engine.abort import KILL_DEADLINE_S, SshKiller, evaluate_kill_outcome
from stressor.engine.clock import Clock
from stressor.engine.drill_crew import INTERRUPTED, Crew
from stressor.engine.drill_guard import SEE_WAIT_S, DrillGuard, NotTried, arm
from stressor.engine.drill_trial import Backstop, Evidence, Kill, Rehearsal, flaw
from stressor.engine.sleeper import SLEEP_S, Sleeper
from stressor.engine.tidy import clean_up_host
from stressor.guard.script import STATE_DIR
from stressor.model import PROVEN, Host
from stressor.remote.base import Completed, Remote

LOOK_S = 0.3
END_DEADLINE_S = 10.0
MARGIN_S = 5.0
"""A canary found dead this close to its timeout may simply have expired."""

# Stop all of the guard's processes before killing them, so that none notices another's exit and kills the canary. The
# pid and start time come from the guard's pid file.
_END_GUARD = """\
run=$1 pid='' start=''
{ read -r pid start <"/run/stressor/$run/guard.pid"; } 2>/dev/null
now=$(cut -d' ' -f22 "/proc/${pid:-none}/stat" 2>/dev/null)
if [ -z "$pid" ] || [ "$now" != "$start" ]; then
    echo guard=none
else
    all=$pid
    kill -STOP "$pid"
    for stat in /proc/[0-9]*/stat; do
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
class Bounds:
    """Timeouts in seconds.

    `dead_man_s`: from channel close to kill. A run's guard takes 5 s without heartbeats.
    `deadline_s`, `timer_s`: lead times, long enough to arm a guard and to kill it.
    `slack_s`: from timer expiry to death. The timer is accurate to 0.1 s and a kill takes 2 s.
    `proof_s`: a guard's last report comes 5 s after its kill.
    `late_s`: late load is scanned for every 5 s, or every 20 s if scans are slow.
    """

    arm_s: float = 25.0
    see_s: float = SEE_WAIT_S
    dead_man_s: float = 5.0
    deadline_s: float = 4.0
    timer_s: float = 6.0
    slack_s: float = 5.0
    proof_s: float = 10.0
    late_s: float = 21.0


Found = tuple[Evidence, float | None, str]


@dataclass(frozen=True, slots=True)
class Asleep:
    """A canary and its earliest possible start time on the local clock."""

    sleeper: Sleeper
    begun_s: float


@dataclass(frozen=True, slots=True)
class Backstops:
    """Tests backstops under run IDs that begin with `name`."""

    name: str
    connect: Callable[[Host], Remote]
    killer: SshKiller
    clock: Clock
    holder: str
    crew: Crew = field(default_factory=Crew)
    bounds: Bounds = Bounds()
    pause: Callable[[float], None] = time.sleep

    def run(self, hosts: Sequence[Host]) -> Iterator[Rehearsal]:
        """Yield results as they arrive. A host has one guard at a time, so tests that need it run in sequence, in
        parallel with the others."""
        lanes = (self._with_guard, self._without)
        work = [partial(lane, host) for host in hosts for lane in lanes]
        yield from self.crew.stream(lambda one: one(), work)

    def _with_guard(self, host: Host) -> Iterable[Rehearsal]:
        yield self._one(host, Backstop.DEAD_MAN, "m", self._dead_man)
        yield self._one(host, Backstop.DEADLINE, "l", self._deadline)
        yield self._one(host, Backstop.TIMER, "t", self._timer)

    def _without(self, host: Host) -> Iterable[Rehearsal]:
        yield self._one(host, Backstop.CONSOLE, "k", self._console)
        yield self._one(host, Backstop.LATE, "a", self._late)

    def _one(self, host: Host, what: Backstop, letter: str, work: Callable[[Remote, str], Found]) -> Rehearsal:
        run = f"{self.name}{letter}"
        with self.crew.visit(self.connect(host)) as remote:
            try:
                found = work(remote, run)
            except NotTried as why:
                found = Evidence.UNKNOWN, None, f"not tested: {why}"
            if not self.crew.stopping:
                self._clear(remote, run, killed=found[0] is Evidence.PROVEN)
        return Rehearsal(host.name, what, *found)

    def _dead_man(self, remote: Remote, run: str) -> Found:
        """Close the channel without notice, as when the stressor process dies."""
        asleep, guard = self._armed(remote, run, 2.0 * SLEEP_S)
        try:
            guard.see(self.bounds.see_s)
            since_s = self.clock.now_s()
            guard.channel.close()
            return self._until_gone(remote, asleep, since_s, self.bounds.dead_man_s)
        finally:
            # Without a channel, a guard holds the host lock and scans for late load until its deadline.
            guard.channel.close()
            self._end_guard(remote, run)

    def _deadline(self, remote: Remote, run: str) -> Found:
        """Test the guard's deadline alone: timer stopped, channel open, no heartbeat due."""
        asleep, guard = self._armed(remote, run, self.bounds.deadline_s)
        try:
            remote.run(("systemctl", "stop", f"stressor-{run}.timer"), deadline_s=END_DEADLINE_S)
            proof = guard.proof(guard.ends_s + self.bounds.proof_s)
            took_s = max(0.0, self.clock.now_s() - guard.ends_s)
        finally:
            guard.quit()
        if proof is None:
            return Evidence.FAILED, None, "no proof arrived at the guard's deadline"
        if guard.tripped not in (None, "deadline"):
            raise NotTried(f"the guard tripped early: {guard.tripped}")
        return _judged(Kill(proof, took_s), self._gone(remote, asleep.sleeper))

    def _timer(self, remote: Remote, run: str) -> Found:
        """Test the systemd timer alone, with guard and channel gone."""
        asleep, guard = self._armed(remote, run, self.bounds.timer_s)
        if "timer=ok" not in guard.facts:
            guard.quit()
            raise NotTried("this host has no systemd timer")
        ended = self._end_guard(remote, run)
        guard.channel.close()
        if not ended:
            raise NotTried("the guard could not be stopped before the test")
        if self._gone(remote, asleep.sleeper) is not False:
            raise NotTried("the canary was gone before its timer was due")
        if self.clock.now_s() >= guard.ends_s:
            raise NotTried("host too slow: the timer was due before the guard was gone")
        return self._until_gone(remote, asleep, guard.ends_s, self.bounds.slack_s)

    def _console(self, remote: Remote, run: str) -> Found:
        """Run the kill script that a guard or an abort leaves on the host."""
        self._killed_first(remote, run, 0.0)
        asleep, began_s = self._sleep(remote, run, again=True), self.clock.now_s()
        argv = ("sh", f"{STATE_DIR}/{run}/kill.sh")
        proof = evaluate_kill_outcome(remote.host.name, remote.run(argv, deadline_s=KILL_DEADLINE_S))
        took_s = self.clock.now_s() - began_s
        return _judged(Kill(proof, took_s), self._gone(remote, asleep.sleeper))

    def _late(self, remote: Remote, run: str) -> Found:
        """Check that load that starts after an abort is killed too."""
        self._killed_first(remote, run, SLEEP_S / 2)
        asleep = self._sleep(remote, run, again=True)
        return self._until_gone(remote, asleep, self.clock.now_s(), self.bounds.late_s)

    def _killed_first(self, remote: Remote, run: str, left_s: float) -> None:
        """Start a canary and abort it over a new SSH connection. Raises NotTestedError if that fails."""
        asleep = self._sleep(remote, run)
        proof = self.killer.kill(remote.host, run, "drill", left_s)
        why = flaw(Kill(proof, None), self._gone(remote, asleep.sleeper))
        if why:
            raise NotTried(f"the preceding abort was not proven: {why}")

    def _armed(self, remote: Remote, run: str, left_s: float) -> tuple[Asleep, DrillGuard]:
        """Start the canary first, because the guard's deadline runs from arming."""
        asleep = self._sleep(remote, run)
        return asleep, arm(remote, run, left_s, self.holder, self.clock, self.bounds.arm_s)

    def _sleep(self, remote: Remote, run: str, *, again: bool = False) -> Asleep:
        if not self.crew.begin(remote.host, run):
            raise NotTried(INTERRUPTED)
        begun_s = self.clock.now_s()
        sleeper = sleeping.begin(remote, run, again=again)
        if isinstance(sleeper, str):
            raise NotTried(sleeper)
        self.crew.asleep(sleeper)
        return Asleep(sleeper, begun_s)

    def _gone(self, remote: Remote, sleeper: Sleeper) -> bool | None:
        return sleeping.gone(remote, sleeper)

    def _until_gone(self, remote: Remote, asleep: Asleep, since_s: float, bound_s: float) -> Found:
        """Poll until the canary is gone, for at most `timeout_s` after `since_s`."""
        while True:
            gone = self._gone(remote, asleep.sleeper)
            now_s = self.clock.now_s()
            took_s = max(0.0, now_s - since_s)
            if gone and now_s - asleep.begun_s > SLEEP_S - MARGIN_S:
                raise NotTried("host too slow: the canary may have expired")
            if gone:
                return Evidence.PROVEN, took_s, ""
            if took_s > bound_s:
                break
            self.pause(LOOK_S)
        if gone is None:
            raise NotTried("could not confirm that the canary is gone")
        return Evidence.FAILED, took_s, f"the canary is still running after {took_s:.1f} s (limit {bound_s:g} s)"

    def _end_guard(self, remote: Remote, run: str) -> bool:
        argv = script_argv("drill", _END_GUARD, run)
        outcome = remote.run(argv, deadline_s=END_DEADLINE_S)
        if not isinstance(outcome, Completed):
            return False
        facts = parse_facts("drill", outcome.stdout.decode("utf-8", "replace"))
        return facts is not None and facts.one("guard") in ("ended", "none")

    def _clear(self, remote: Remote, run: str, *, killed: bool) -> None:
        """Remove the test's files. Kill again unless the canary is proven dead, and keep the tombstone if that
        fails."""
        if killed or self.killer.kill(remote.host, run, "drill", 0.0).state in PROVEN:
            self.crew.ended(remote.host, run)
            clean_up_host(remote, remote.host, run)


def _judged(kill: Kill, gone: bool | None) -> Found:
    why = flaw(kill, gone)
    if gone is None:
        raise NotTried(why)
    return (Evidence.FAILED if why else Evidence.PROVEN), kill.took_s, why
