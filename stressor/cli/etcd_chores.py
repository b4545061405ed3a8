import json
import os
import sys
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path

from stressor import wire
from stressor.cli.recover import ABORT, Site, new_name
from stressor.cli.recover_flow import Task, begin_trail, narrate, tell
from stressor.cli.wiring_etcd import diagnoser, reach
from stressor.core.ladder import Decision, NotNeeded, Options, Plan, Refusal
from stressor.core.member import MemberFacts
from stressor.core.upkeep import Chore, outlook
from stressor.engine.lock import refuse_held_hosts
from stressor.engine.recover import Climber
from stressor.engine.recover_crew import Crew, StepState
from stressor.engine.recover_trail import hold_alone
from stressor.engine.upkeep import Kept, keep
from stressor.errors import ExitCode, LockHeld
from stressor.journal import encode
from stressor.lifeline import get_state_dir
from stressor.model import Host
from stressor.remote.connect import connect_with_fallback
from stressor.report.etcd import confirming, head, plans_text, rooms, shown, wrapped
from stressor.report.recovery import exit_code, next_command

BUDGET_S = 3600.0
"""Time limit for all members. One defragmentation may take 120 s."""


def show(site: Site, chore: Chore, as_json: bool) -> ExitCode:
    """Print the plans without applying them."""
    narrate(f"ETCD      {site.cluster}  {len(site.hosts)} hosts over SSH, read-only")
    options = _options(site)
    found, facts = diagnoser(False).diagnose(site.hosts)
    decisions = outlook(chore, facts, found, options)
    first, code = decisions[0], exit_code(decisions[0])
    following = _following(first, options, chore)
    if as_json:
        told = {"decisions": [{wire.get_tag(one): encode(one)} for one in decisions]}
        _say_json({**head(shown(first), int(code), following, site.cluster), **told})
    else:
        _say(plans_text(decisions), shown(first), following)
    return code


def run(site: Site, chore: Chore, as_json: bool) -> ExitCode:
    """Apply the operation and print the result.

    Raises LockHeld if a run or other work on this etcd is active, and JournalError, before anything is changed.
    """
    narrate(f"ETCD      {site.cluster}  {len(site.hosts)} hosts over SSH, API not used")
    options, state = _options(site), get_state_dir(os.environ)
    folder = Task(site.hosts, options, state, BUDGET_S, 0.0).folder
    alone = hold_alone(folder)
    try:
        refuse_held_hosts(site.hosts, connect_with_fallback)
        # Use a separate directory: a recovery would resume a journal that it finds in its own.
        kept = _kept(site, chore, options, state / "etcd" / folder.name)
    except KeyboardInterrupt:
        narrate("interrupted. An operation that has started on a member will finish. Check with:")
        narrate("stressor etcd status")
        return ExitCode.INTERRUPTED
    finally:
        os.close(alone)
    code, verdict = ending_of(kept, site.hosts, chore)
    following = "" if code is ExitCode.PASS else _following(kept.decision, options, chore)
    if as_json:
        told = {
            "performed": encode(kept.performed),
            "decision": {wire.get_tag(kept.decision): encode(kept.decision)},
        }
        _say_json({**head(verdict, int(code), following, site.cluster), **told})
    else:
        _say(_text(kept), verdict, following)
    return code


def _following(decision: Decision, options: Options, chore: Chore) -> str:
    if isinstance(decision, Plan):
        return confirming(chore, options)
    return next_command(decision, options)


def _say(lines: Iterable[str], verdict: str, following: str) -> None:
    ending = [*wrapped("VERDICT ", verdict), *(wrapped("next    ", following) if following else [])]
    sys.stdout.write("\n".join((*lines, *ending)) + "\n")


def _say_json(document: Mapping[str, object]) -> None:
    sys.stdout.write(json.dumps(document, indent=2) + "\n")


def ending_of(kept: Kept, hosts: Sequence[Host], chore: Chore) -> tuple[ExitCode, str]:
    """Return the exit code and the verdict, based only on steps that the hosts confirmed."""
    done = [one.plan.hosts[0] for one in kept.performed if one.whole]
    if isinstance(kept.decision, NotNeeded):
        return ExitCode.PASS, f"{kept.decision.why}: {', '.join(done)}"
    if not kept.performed:
        return ExitCode.REFUSED, "refused, nothing was done"
    left = [host.name for host in hosts if host.name not in done and chore is Chore.DEFRAG]
    told = f"stopped before completion; done: {', '.join(done) or 'none'}"
    return ExitCode.UNVERIFIED_HOSTS, told + (f"; not done: {', '.join(left)}" if left else "")


def _text(kept: Kept) -> Iterator[str]:
    """Yield each member's size change, then the reasons for stopping."""
    sizes = zip(kept.facts, rooms(kept.before), rooms(kept.facts), strict=True)
    for own, before, after in sizes:
        if kept.performed and before.size is not None and after.size is not None:
            told = f"{before.size / 2**20:.1f} MiB before, {after.size / 2**20:.1f} MiB now"
            yield from wrapped("    ", f"{own.host}: {told}")
    for step in (step for one in kept.performed for step in one.ended):
        if step.state is not StepState.DONE:
            yield from wrapped("    ! ", f"{step.host}: {step.action} {step.state}: {step.detail}")
    if isinstance(kept.decision, Refusal):
        for reason in kept.decision.reasons:
            yield from wrapped("    ! ", reason)


def _kept(site: Site, chore: Chore, options: Options, folder: Path) -> Kept:
    trail = begin_trail(folder, options, f"etcd {chore}")
    crew = Crew(site.hosts, reach, options.script)

    def observe(_thorough: bool) -> tuple[MemberFacts, ...]:
        return diagnoser(False).ask(site.hosts)

    try:
        climber = Climber(crew, trail, options, observe, BUDGET_S, tell)
        kept = keep(climber, chore, _begins, lambda: _held(site.hosts))
        trail.close(ending_of(kept, site.hosts, chore)[1])
        return kept
    finally:
        crew.close()


def _options(site: Site) -> Options:
    abort = (*ABORT, site.cluster) if site.loaded else ()
    return Options(site.cluster, new_name(time.time(), os.urandom(3)), aim=site.aim, abort=abort)


def _held(hosts: Sequence[Host]) -> bool:
    """Return whether a run's guard is active on any of the hosts."""
    try:
        refuse_held_hosts(hosts, connect_with_fallback)
    except LockHeld:
        return True
    return False


def _begins(plan: Plan) -> None:
    limit_s = max(step.limit_s for step in plan.stages[0].steps)
    narrate(f"    {plan.stages[0].name}, {limit_s:.0f} s at most ...")
