"""The backstops of a host, each rehearsed on a marked sleep with nothing else to kill it in time.

A sleep that is gone proves a backstop only while it could not have ended by itself, and only when
what else might have killed it was out of the way: the timer is stopped where the guard's deadline
is tried, and the guard is ended where the timer is. What cannot be tried is unknown (I4).
"""

import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial

from stressor.checks.base import parse_facts, script_argv
from stressor.engine import sleeper as sleeping
from stressor.engine.abort import KILL_DEADLINE_S, ColdKiller, judge
from stressor.engine.clock import Clock
from stressor.engine.drill_crew import INTERRUPTED, Crew
from stressor.engine.drill_guard import SEE_WAIT_S, DrillGuard, NotTried, arm
from stressor.engine.drill_trial import Backstop, Evidence, Kill, Rehearsal, flaw
from stressor.engine.sleeper import SLEEP_S, Sleeper
from stressor.engine.tidy import tidy
from stressor.guard.script import STATE_DIR
from stressor.model import PROVEN, Host
from stressor.remote.base import Completed, Remote

LOOK_S = 0.3
END_DEADLINE_S = 10.0
MARGIN_S = 5.0
"""A sleep found gone so shortly before its own end may have ended by itself."""

# Stopped first, so that none of the guard's processes sees another one's end and kills for it: then
# the timer is alone with the sleep. Pid and start time are the guard's own words.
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
    """Seconds. `dead_man_s`: after the channel's end; a run's guard without beats takes 5. The
    guard's deadline and the timer are set `deadline_s` and `timer_s` ahead: long enough to arm and
    to end a guard. `slack_s`: from the timer's moment to the death; it is exact to 0.1 s and a kill
    takes 2 s.
    `proof_s`: a guard reports for the last time 5 s after its kill.
    `late_s`: late-comers are looked for every 5 s, and every 20 s where a scan is slow."""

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
    """A sleep and when it was begun, by our clock, at the earliest."""

    sleeper: Sleeper
    begun_s: float


@dataclass(frozen=True, slots=True)
class Backstops:
    """Rehearses under runs that begin with `name`. `connect` makes a Remote of a host."""

    name: str
    connect: Callable[[Host], Remote]
    killer: ColdKiller
    clock: Clock
    holder: str
    crew: Crew = field(default_factory=Crew)
    bounds: Bounds = Bounds()
    pause: Callable[[float], None] = time.sleep

    def run(self, hosts: Sequence[Host]) -> Iterator[Rehearsal]:
        """Every rehearsal when it is known. On each host those with a guard go one after the other,
        because a host has one guard at a time; beside them those without."""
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
                found = Evidence.UNKNOWN, None, f"not rehearsed: {why}"
            if not self.crew.stopping:
                self._clear(remote, run, killed=found[0] is Evidence.PROVEN)
        return Rehearsal(host.name, what, *found)

    def _dead_man(self, remote: Remote, run: str) -> Found:
        """The channel ends without a word, as when the orchestrator dies."""
        asleep, guard = self._armed(remote, run, 2.0 * SLEEP_S)
        try:
            guard.see(self.bounds.see_s)
            since_s = self.clock.now_s()
            guard.channel.close()
            return self._until_gone(remote, asleep, since_s, self.bounds.dead_man_s)
        finally:
            # A guard without a channel looks for late-comers, and holds the host, until its end.
            guard.channel.close()
            self._end_guard(remote, run)

    def _deadline(self, remote: Remote, run: str) -> Found:
        """The host timer is stopped, the channel stays, no beat is due: the deadline alone."""
        asleep, guard = self._armed(remote, run, self.bounds.deadline_s)
        try:
            remote.run(("systemctl", "stop", f"stressor-{run}.timer"), deadline_s=END_DEADLINE_S)
            proof = guard.proof(guard.ends_s + self.bounds.proof_s)
            took_s = max(0.0, self.clock.now_s() - guard.ends_s)
        finally:
            guard.quit()
        if proof is None:
            return Evidence.FAILED, None, "no proof came at the guard's deadline"
        if guard.tripped not in (None, "deadline"):
            raise NotTried(f"the guard tripped before: {guard.tripped}")
        return _judged(Kill(proof, took_s), self._gone(remote, asleep.sleeper))

    def _timer(self, remote: Remote, run: str) -> Found:
        """Guard and channel are gone: PID 1 alone."""
        asleep, guard = self._armed(remote, run, self.bounds.timer_s)
        if "timer=ok" not in guard.facts:
            guard.quit()
            raise NotTried("this host has no systemd timer")
        ended = self._end_guard(remote, run)
        guard.channel.close()
        if not ended:
            raise NotTried("the guard could not be ended first")
        if self._gone(remote, asleep.sleeper) is not False:
            raise NotTried("the sleep was gone before its timer was due")
        if self.clock.now_s() >= guard.ends_s:
            raise NotTried("too slow here: the timer was due before the guard was gone")
        return self._until_gone(remote, asleep, guard.ends_s, self.bounds.slack_s)

    def _console(self, remote: Remote, run: str) -> Found:
        """What a guard or an abort leaves on the host, run by hand."""
        self._killed_first(remote, run, 0.0)
        asleep, began_s = self._sleep(remote, run, again=True), self.clock.now_s()
        argv = ("sh", f"{STATE_DIR}/{run}/kill.sh")
        proof = judge(remote.host.name, remote.run(argv, deadline_s=KILL_DEADLINE_S))
        took_s = self.clock.now_s() - began_s
        return _judged(Kill(proof, took_s), self._gone(remote, asleep.sleeper))

    def _late(self, remote: Remote, run: str) -> Found:
        """What starts after an abort is killed by what the abort left behind."""
        self._killed_first(remote, run, SLEEP_S / 2)
        asleep = self._sleep(remote, run, again=True)
        return self._until_gone(remote, asleep, self.clock.now_s(), self.bounds.late_s)

    def _killed_first(self, remote: Remote, run: str, left_s: float) -> None:
        """A cold abort with something to kill. Raises NotTried when it does not do that."""
        asleep = self._sleep(remote, run)
        proof = self.killer.kill(remote.host, run, "drill", left_s)
        why = flaw(Kill(proof, None), self._gone(remote, asleep.sleeper))
        if why:
            raise NotTried(f"the abort before it was not proven: {why}")

    def _armed(self, remote: Remote, run: str, left_s: float) -> tuple[Asleep, DrillGuard]:
        """The sleep comes first: a guard's deadline does not wait for it."""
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
        """Look until it is gone, at most `bound_s` after `since_s`."""
        while True:
            gone = self._gone(remote, asleep.sleeper)
            now_s = self.clock.now_s()
            took_s = max(0.0, now_s - since_s)
            if gone and now_s - asleep.begun_s > SLEEP_S - MARGIN_S:
                raise NotTried("too slow here: the sleep may have ended by itself")
            if gone:
                return Evidence.PROVEN, took_s, ""
            if took_s > bound_s:
                break
            self.pause(LOOK_S)
        if gone is None:
            raise NotTried("no answer to whether the sleep is gone")
        return Evidence.FAILED, took_s, f"the sleep lives {took_s:.1f} s later"

    def _end_guard(self, remote: Remote, run: str) -> bool:
        argv = script_argv("drill", _END_GUARD, run)
        outcome = remote.run(argv, deadline_s=END_DEADLINE_S)
        if not isinstance(outcome, Completed):
            return False
        facts = parse_facts("drill", outcome.stdout.decode("utf-8", "replace"))
        return facts is not None and facts.one("guard") in ("ended", "none")

    def _clear(self, remote: Remote, run: str, *, killed: bool) -> None:
        """Leave nothing. What was not proven gone is killed once more, and keeps its tombstone when
        that is not proven either."""
        if killed or self.killer.kill(remote.host, run, "drill", 0.0).state in PROVEN:
            self.crew.ended(remote.host, run)
            tidy(remote, remote.host, run)


def _judged(kill: Kill, gone: bool | None) -> Found:
    why = flaw(kill, gone)
    if gone is None:
        raise NotTried(why)
    return (Evidence.FAILED if why else Evidence.PROVEN), kill.took_s, why
