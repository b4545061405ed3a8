"""The steps after a run: check etcd quorum, reclaim etcd space, evaluate the results and record the verdict.

If a breach may have cost etcd its quorum, `stressor recover` diagnoses it, and recovers it if the phase file allows
that. This never changes the exit code. Each step runs the operator's own subcommand as a child process, so the run
imports none of its code and survives its failures.
"""

import json
import sys
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from stressor.cli.errand import Said, follow
from stressor.core import effects as fx
from stressor.core import events as ev
from stressor.core.effects import Finish
from stressor.core.quorum import Quorum, Sight, etcd_hosts, may_recover, sight
from stressor.core.state import RunState
from stressor.errors import ExitCode
from stressor.model import Inventory, Plan, Sample, StopReason
from stressor.report import read
from stressor.report.facts import RecoveryFact

LOOK_S = 60.0
"""A 20 s diagnosis, plus process startup and exit on a busy machine."""
HOLD_S = 300.0
"""The longest time that a recovery watches the quorum, as in a manual one."""
OVERRUN_S = 180.0
"""A recovery starts no step after its budget. Its longest step takes 125 s, and stopped units are then restarted."""
_BY_HAND = frozenset({StopReason.OPERATOR, StopReason.TERMINATED, StopReason.ABORTED_ELSEWHERE})

Watch = Callable[[RunState, ev.Event, tuple[fx.Effect, ...]], None]
Follow = Callable[[tuple[str, ...], float, Callable[[str], None]], Said]


@dataclass(slots=True)
class Witness:
    """Records each signal's latest value and the reasons for which the load was stopped."""

    newest: dict[tuple[str, str], Sample] = field(default_factory=dict)
    stopped: bool = False
    reasons: set[StopReason] = field(default_factory=set)

    def watched(self, watch: Watch) -> Watch:
        """Wrap `observer` to record each event after it."""

        def both(state: RunState, event: ev.Event, effects: tuple[fx.Effect, ...]) -> None:
            watch(state, event, effects)
            self.see(event, effects)

        return both

    def see(self, event: ev.Event, effects: tuple[fx.Effect, ...]) -> None:
        if isinstance(event, ev.SampleTaken) and event.sample.value is not None:
            self.newest[event.sample.signal, event.sample.source] = event.sample
        if isinstance(event, ev.StopRequested):
            self.reasons.add(event.reason)
        for effect in effects:
            if isinstance(effect, fx.StopLoad):
                self.stopped = True
                self.reasons.add(effect.reason)


@dataclass(frozen=True, slots=True)
class Aftercare:
    """Diagnoses or recovers etcd after a stopped run. `disk_hangs`: the local disk accepted no write at the
    run's end."""

    plan: Plan
    inventory: Inventory
    now_s: Callable[[], float]
    note: Callable[[str, Mapping[str, object]], None]
    say: Callable[[str], None]
    show: Callable[[str], object]
    disk_hangs: bool = False
    follow: Follow = follow

    def attend(self, finish: Finish, witness: Witness) -> RecoveryFact | None:
        """Run `stressor recover` if a stopped run could not confirm quorum. Return None if that is not needed."""
        members = [host.name for host in etcd_hosts(self.inventory.hosts)]
        seen = sight(members, witness.newest, self.plan.periods_s, self.now_s())
        if not witness.stopped or seen.quorum is Quorum.HOLDS:
            return None
        left = self._left_to_people(finish, witness)
        fact = self._begin(seen, left)
        if left:
            return self._end(fact, {"verdict": f"not checked: {left}"})
        try:
            return self._end(fact, self._recover(fact))
        except Exception as error:  # noqa: BLE001  the abort's exit code must survive any failure
            told = f"not checked: {type(error).__name__} {error}".rstrip()
            return self._end(fact, {"verdict": told})

    def _left_to_people(self, finish: Finish, witness: Witness) -> str:
        """Return why nothing is done automatically, or ""."""
        if finish.exit_code == ExitCode.NOT_PROVEN_DEAD:
            # This exit code pages an operator and must not be delayed.
            return "load may still be running, abort first"
        if witness.reasons & _BY_HAND:
            return "an operator stopped the run"
        if self.disk_hangs or StopReason.LATE_JOURNAL in witness.reasons:
            return "the local disk is not responding"
        return ""

    def _begin(self, seen: Sight, left: str) -> RecoveryFact:
        """Journal the decision before acting on it."""
        allowed = not left and may_recover(self.inventory)
        verb = "diagnose" if left else "recover"
        data: dict[str, object] = {
            "quorum": seen.quorum.value,
            "why": seen.why,
            "budget_s": self.plan.recover_s if allowed else None,
            "next_command": f"stressor {verb} --cluster {self.plan.cluster}",
        }
        self.note("note.RecoveryBegun", data)
        return read.recovery(data)

    def _end(self, fact: RecoveryFact, data: Mapping[str, object]) -> RecoveryFact:
        self.note("note.RecoveryEnded", data)
        return read.recovered(fact, data)

    def _recover(self, fact: RecoveryFact) -> Mapping[str, object]:
        budget_s = fact.budget_s
        what = "diagnosing etcd" if budget_s is None else f"recovering etcd (limit {budget_s:.0f} s)"
        self.say(f"quorum {fact.quorum}: {fact.why}")
        self.say(f"{what}; the load has stopped, Ctrl-C cancels this step")
        limit_s = LOOK_S if budget_s is None else budget_s + OVERRUN_S
        said = self.follow(argv_of(self.plan.cluster, budget_s), limit_s, self._hear)
        answer = _answer(said.stdout)
        self.show(f"\n{read.text(answer, 'text')}\n" if "text" in answer else "")
        return outcome(said, answer)

    def _hear(self, line: str) -> None:
        self.note("note.RecoveryTold", {"text": line})
        self.say(line)


def argv_of(cluster: str, budget_s: float | None) -> tuple[str, ...]:
    """Never passes --yes or --majority-gone, so recovery stops at level R4. A third of the budget watches the
    quorum."""
    argv = (sys.executable, "-m", "stressor", "recover", "--cluster", cluster, "--output", "json")
    if budget_s is None:
        return argv
    hold_s = min(HOLD_S, budget_s / 3)
    spans = ("--budget", f"{budget_s - hold_s:.0f}", "--hold", f"{hold_s:.0f}")
    return (*argv, "--confirm", cluster, *spans)


def outcome(said: Said, answer: Mapping[str, object]) -> dict[str, object]:
    """Return the journal record. Without JSON output, the child's last line serves as the verdict."""
    members = read.part(answer, "members")
    silence = "interrupted" if said.interrupted else said.last or "no output"
    data: dict[str, object] = {
        "exit_code": said.exit_code,
        "verdict": read.text(answer, "verdict") or silence,
        "members": [f"{host}: {state}" for host, state in members.items()],
        "rungs": [_rung(one) for one in read.parts(answer, "performed")],
    }
    # If the recovery did not finish, the command suggested at its start still applies.
    return {**data, "next_command": answer["next_command"]} if "next_command" in answer else data


def _rung(performed: Mapping[str, object]) -> str:
    plan = read.part(performed, "plan")
    hosts = ", ".join(read.texts(plan, "hosts"))
    ended = "done" if performed.get("whole") is True else "incomplete"
    return f"{read.text(plan, 'rung')} {hosts}: {ended}"


def _answer(stdout: bytes) -> Mapping[str, object]:
    try:
        found = json.loads(stdout)
    except ValueError:
        return {}
    return found if isinstance(found, dict) else {}
