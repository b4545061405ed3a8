"""What `stressor recover` does once it knows whom it is about: shows the plan, or goes up the
ladder, journaled, and watches whether the quorum stays. Emergency side (I6)."""

import contextlib
import os
import signal
import sys
import time
from collections.abc import Sequence
from dataclasses import dataclass, replace
from hashlib import sha256
from pathlib import Path
from typing import Protocol

from stressor.cli.recover_ending import (
    as_json,
    as_text,
    ending_of,
    plan_as_json,
    plan_as_text,
    progress,
)
from stressor.cli.wiring_etcd import diagnoser, reach
from stressor.cli.wiring_ssh import whence, who
from stressor.core.diagnosis import diagnose
from stressor.core.given_up import given_up
from stressor.core.ladder import SAFETY_S, Decision, Options, Rung, Stage
from stressor.core.member import MemberFacts
from stressor.core.recovery import outlook
from stressor.core.replacing import shortfalls
from stressor.core.scene import has_quorum
from stressor.core.steps import Hand
from stressor.engine.recover import Climbed, Climber
from stressor.engine.recover_crew import Crew, StepEnded, Workers, script
from stressor.engine.recover_trail import (
    Trail,
    disk_answers,
    hold_alone,
    left_behind,
    open_trail,
)
from stressor.engine.recover_watch import Watched, servers, watch
from stressor.errors import ConfigError, ExitCode, JournalError
from stressor.journal import Header
from stressor.model import Host
from stressor.report.recovery import exit_code

QUICK_S = 10.0
"""For a look that may be acted upon: a login, and two readings of threads and counters that are 5 s
apart. What is silent for longer is asked again before anybody says that nothing can be done."""


class Hands(Protocol):
    """Another way to the hosts than our own SSH (`engine.played`)."""

    def look(self, hosts: Sequence[Host]) -> tuple[MemberFacts, ...]: ...

    def crew(self, cluster: str, here: Crew) -> Workers: ...


@dataclass(frozen=True, slots=True)
class Task:
    """What was asked for. `state` is the folder of the lifeline files and journals; `budget_s` is
    for all but the watch, which lasts `hold_s`. `hands`: playbooks go to the hosts, and not our own
    SSH. `plan_path`: where a plan that is only shown goes, too."""

    hosts: tuple[Host, ...]
    options: Options
    state: Path
    budget_s: float
    hold_s: float
    prove: bool = False
    hands: Hands | None = None
    plan_path: str | None = None

    @property
    def folder(self) -> Path:
        """Where this cluster's recoveries are journaled. Clusters that were typed host by host have
        one name, and nothing else in common."""
        name = self.options.cluster
        if "--host" in self.options.aim:
            hosts = " ".join(sorted(host.name for host in self.hosts))
            name = f"{name}-{sha256(hosts.encode()).hexdigest()[:12]}"
        return self.state / "recover" / name

    def observe(self, thorough: bool) -> tuple[MemberFacts, ...]:
        """All members, asked anew: within QUICK_S, or for as long as a diagnosis may take."""
        if self.hands is not None:
            return self.hands.look(self.hosts)
        whole = diagnoser(self.prove)
        asking = whole if thorough else replace(whole, prove=False, budget_s=QUICK_S)
        return asking.ask(self.hosts)


def print_script() -> None:
    """What the steps run, for somebody who does them by hand."""
    sys.stdout.write(script().decode())


def show(task: Task, json_wanted: bool) -> ExitCode:
    """The plan, and what would follow if it changed nothing. Nothing is done."""
    narrate(f"RECOVER   {task.options.cluster}  {len(task.hosts)} hosts, only looking")
    facts = task.observe(True)
    found = diagnose(facts, now_unix_s=time.time())
    decisions = outlook(facts, found, task.options)
    if task.plan_path is not None:
        _write_plan(Path(task.plan_path), decisions[0])
    if json_wanted:
        sys.stdout.write(plan_as_json(decisions, task.options, found))
    else:
        sys.stdout.write(plan_as_text(decisions, task.options))
    return exit_code(decisions[0])


def _write_plan(path: Path, decision: Decision) -> None:
    """For playbooks/etcd-recover.yml. Nobody else may change what will be run as root. Raises
    ConfigError where it cannot be written."""
    # Here and not above: a recovery over SSH has nothing to do with playbooks.
    from stressor.engine.played import VALID_S, plan_file

    try:
        text = plan_file(decision, time.time())
        with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w") as file:
            file.write(text)
    except ValueError as error:
        narrate(f"no plan file: {error}")
    except OSError as error:
        raise ConfigError((f"{path}: cannot be written: {error.strerror}",)) from error
    else:
        narrate(f"plan file {path}, good for {VALID_S / 60:.0f} min")


def run(task: Task, json_wanted: bool) -> ExitCode:
    """Recover, say how it went, and the exit code. Raises LockHeld before anything is done. This
    machine's own disk stops nothing."""
    # The terminal may go with the network that is being repaired.
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    narrate(f"RECOVER   {task.options.cluster}  {len(task.hosts)} hosts over SSH, API not used")
    disk = disk_answers(task.folder)
    alone = _alone(task.folder) if disk else None
    try:
        climbed, watched = _recovered(task, disk)
    except KeyboardInterrupt:
        narrate(f"stopped. Hosts start their units by themselves within {SAFETY_S:.0f} s;")
        narrate("the same command looks at the members anew")
        return ExitCode.INTERRUPTED
    finally:
        if alone is not None:
            os.close(alone)
    say = as_json if json_wanted else as_text
    sys.stdout.write(say(climbed, watched, task.options))
    return ending_of(climbed, watched).code


def _alone(folder: Path) -> int | None:
    """What keeps other recoveries on this machine away. None where its disk is full: those on the
    hosts still take turns. Raises LockHeld."""
    try:
        return hold_alone(folder)
    except JournalError:
        return None


def _recovered(task: Task, disk: bool) -> tuple[Climbed, Watched | None]:
    left = left_behind(task.folder, time.time()) if disk else None
    if left is not None:
        how = "goes on with" if left.plan is not None else "takes over from"
        narrate(f"{how} recovery {left.recovery}, which was cut off")
        task = replace(task, options=replace(task.options, recovery=left.recovery))
    trail = _trail(task, disk)
    crew = _crew(task)
    climber = Climber(crew, trail, task.options, task.observe, task.budget_s, tell)
    try:
        climbed = climber.climb(left)
        watched = _watched(task, climbed, crew)
        trail.watched(watched)
        trail.close(ending_of(climbed, watched).verdict)
        return climbed, watched
    except KeyboardInterrupt:
        trail.interrupted()
        raise
    finally:
        crew.close()


def _trail(task: Task, disk: bool) -> Trail:
    """The journal; where this machine's disk is full, or hangs, none: an etcd without a quorum does
    not wait for that."""
    trouble = "its disk gives no answer"
    if disk:
        try:
            return begin_trail(task.folder, task.options, "recover")
        except JournalError as error:
            trouble = str(error)
    _unjournaled(trouble)
    return Trail(None, time.monotonic)


def _unjournaled(trouble: str) -> None:
    narrate(f"WARNING   nothing is journaled on this machine: {trouble}")
    narrate("          It goes on, and CANNOT BE RESUMED. If it is killed, hosts start their units")
    narrate(f"          by themselves within {SAFETY_S:.0f} s; then type the same command again")


def _crew(task: Task) -> Workers:
    own = Crew(task.hosts, reach, task.options.script)
    return own if task.hands is None else task.hands.crew(task.options.cluster, own)


def begin_trail(folder: Path, options: Options, verb: str) -> Trail:
    """A journal in `folder` of what is about to be done. Raises JournalError."""
    began_s = time.monotonic()
    header = Header(
        run=options.recovery,
        cluster=options.cluster,
        suite=verb,
        anchor_unix_s=time.time(),
        anchor_boot_s=time.clock_gettime(time.CLOCK_BOOTTIME),
        who=who(os.environ),
        host=os.uname().nodename,
        argv=tuple(sys.argv),
        reason=verb,
        pid=os.getpid(),
        whence=whence(os.environ),
    )
    trail, path = open_trail(folder, header, lambda: time.monotonic() - began_s, _unjournaled, aside=True)
    narrate(f"journal   {path}")
    return trail


def _watched(task: Task, climbed: Climbed, crew: Workers) -> Watched | None:
    """Whether the quorum stays, and then whether the API servers of its hosts are ready."""
    if not climbed.performed or not has_quorum(climbed.facts):
        return None
    before = climbed.before
    replaced = [one for one in climbed.performed if one.plan.rung is Rung.REPLACE]
    if replaced:
        # From now on the member list has to stay as it is now.
        told = shortfalls(before, climbed.facts) if replaced[-1].whole else ()
        before = climbed.facts
        if told:
            return Watched(0.0, told)
    narrate(f"the quorum is back; it is watched for {task.hold_s:.0f} s")
    history = [*climbed.before, *climbed.facts]

    def observe() -> tuple[MemberFacts, ...]:
        facts = task.observe(True)
        history.extend(facts)
        return facts

    found = watch(before, observe, task.hold_s)
    if found.complaints:
        return found
    gone = given_up(climbed.facts, task.options.without).hosts
    asked = [own for own in history if own.host not in gone]
    ready = Hand(task.options, Rung.RESTART_ALL).ready
    said = servers(asked, lambda: task.observe(False), ready, lambda steps: crew.work(steps, 10.0))
    return replace(found, servers=said)


def tell(stage: Stage, ended: Sequence[StepEnded]) -> None:
    """Narrate what came of a stage."""
    for line in progress(stage, ended):
        narrate(line)


def narrate(line: str) -> None:
    """Narration; stdout is for the answer. A terminal that is gone stops nothing."""
    with contextlib.suppress(OSError):
        print(line, file=sys.stderr, flush=True)
