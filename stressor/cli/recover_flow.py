"""Run `stressor recover`: show or apply the plan, monitor the quorum, and report the result (I6).

Text, JSON and the exit code all come from one verdict.
"""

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
from stressor.cli.wiring_ssh import describe_origin, get_user_name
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
"""Time limit for a quick diagnosis: a login, and two samples 5 s apart. A thorough one follows before any refusal."""


class Hands(Protocol):
    """An alternative to stressor's SSH for reaching the hosts, such as Ansible."""

    def look(self, hosts: Sequence[Host]) -> tuple[MemberFacts, ...]: ...

    def crew(self, cluster: str, here: Crew) -> Workers: ...


@dataclass(frozen=True, slots=True)
class Task:
    """The inputs of one `stressor recover` invocation.

    `state` is the state directory. `budget_s` excludes the monitoring, which lasts `hold_s`. `transport` replaces SSH.
    `plan_path` is the file for `--write-plan`.
    """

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
        """The cluster's journal directory. `--host` clusters share one name, so a hash of the hosts is appended."""
        name = self.options.cluster
        if "--host" in self.options.aim:
            hosts = " ".join(sorted(host.name for host in self.hosts))
            name = f"{name}-{sha256(hosts.encode()).hexdigest()[:12]}"
        return self.state / "recover" / name

    def observe(self, thorough: bool) -> tuple[MemberFacts, ...]:
        """Collect facts from all members, within QUICK_DIAGNOSIS_S unless `thorough`."""
        if self.hands is not None:
            return self.hands.look(self.hosts)
        whole = diagnoser(self.prove)
        asking = whole if thorough else replace(whole, prove=False, budget_s=QUICK_S)
        return asking.ask(self.hosts)


def print_script() -> None:
    """Print the recovery script, for running the steps manually."""
    sys.stdout.write(script().decode())


def show(task: Task, json_wanted: bool) -> ExitCode:
    """Print the plan and its fallbacks without applying them."""
    narrate(f"RECOVER   {task.options.cluster}  {len(task.hosts)} hosts, read-only")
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
    """Write the plan for playbooks/etcd-recover.yml, with mode 0600 because it runs as root. Raises ConfigError."""
    # Imported late: a recovery over SSH does not need it.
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
        narrate(f"plan file {path}, valid for {VALID_S / 60:.0f} min")


def run(task: Task, json_wanted: bool) -> ExitCode:
    """Run the recovery and print the result. Raises LockHeld before any change. A failing local disk does not
    stop it."""
    # The terminal may be lost with the network that is being repaired.
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    narrate(f"RECOVER   {task.options.cluster}  {len(task.hosts)} hosts over SSH, API not used")
    disk = disk_answers(task.folder)
    alone = _alone(task.folder) if disk else None
    try:
        climbed, watched = _recovered(task, disk)
    except KeyboardInterrupt:
        narrate(f"interrupted. Fail-safe timers restart any stopped units within {SAFETY_S:.0f} s.")
        narrate("Run the same command to diagnose again and continue.")
        return ExitCode.INTERRUPTED
    finally:
        if alone is not None:
            os.close(alone)
    say = as_json if json_wanted else as_text
    sys.stdout.write(say(climbed, watched, task.options))
    return ending_of(climbed, watched).code


def _alone(folder: Path) -> int | None:
    """Take the local recovery lock. Raises LockHeld. None if the disk is full; the hosts' leases still apply."""
    try:
        return hold_alone(folder)
    except JournalError:
        return None


def _recovered(task: Task, disk: bool) -> tuple[Climbed, Watched | None]:
    left = left_behind(task.folder, time.time()) if disk else None
    if left is not None:
        how = "resuming" if left.plan is not None else "taking over from"
        narrate(f"{how} interrupted recovery {left.recovery}")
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
    """Open the journal. If the local disk is full or hung, continue without one: etcd cannot wait for it."""
    trouble = "the disk does not respond"
    if disk:
        try:
            return begin_trail(task.folder, task.options, "recover")
        except JournalError as error:
            trouble = str(error)
    _unjournaled(trouble)
    return Trail(None, time.monotonic)


def _unjournaled(trouble: str) -> None:
    narrate(f"WARNING   cannot write the journal on this machine: {trouble}")
    narrate("          The recovery continues but CANNOT BE RESUMED. If it is killed, hosts")
    narrate(f"          restart their units within {SAFETY_S:.0f} s. Then run the same command again.")


def _crew(task: Task) -> Workers:
    own = Crew(task.hosts, reach, task.options.script)
    return own if task.hands is None else task.hands.crew(task.options.cluster, own)


def begin_trail(folder: Path, options: Options, verb: str) -> Trail:
    """Create a journal in `folder` and print its path. Raises JournalError."""
    began_s = time.monotonic()
    header = Header(
        run=options.recovery,
        cluster=options.cluster,
        suite=verb,
        anchor_unix_s=time.time(),
        anchor_boot_s=time.clock_gettime(time.CLOCK_BOOTTIME),
        who=get_user_name(os.environ),
        host=os.uname().nodename,
        argv=tuple(sys.argv),
        reason=verb,
        pid=os.getpid(),
        whence=describe_origin(os.environ),
    )
    trail, path = open_trail(folder, header, lambda: time.monotonic() - began_s, _unjournaled, aside=True)
    narrate(f"journal   {path}")
    return trail


def _watched(task: Task, climbed: Climbed, crew: Workers) -> Watched | None:
    """Monitor the quorum, then check that the hosts' API servers are ready."""
    if not climbed.performed or not has_quorum(climbed.facts):
        return None
    before = climbed.before
    replaced = [one for one in climbed.performed if one.plan.rung is Rung.REPLACE]
    if replaced:
        # After a replacement, the new member list is the baseline.
        told = shortfalls(before, climbed.facts) if replaced[-1].whole else ()
        before = climbed.facts
        if told:
            return Watched(0.0, told)
    narrate(f"the quorum is back; monitoring it for {task.hold_s:.0f} s")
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
    for line in progress(stage, ended):
        narrate(line)


def narrate(line: str) -> None:
    """Print a progress line to stderr; stdout carries the result. A closed terminal is ignored."""
    with contextlib.suppress(OSError):
        print(line, file=sys.stderr, flush=True)
