import json
import textwrap
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from stressor import wire
from stressor.core.ladder import Action, Decision, NotNeeded, Options, Plan, Refusal, Stage
from stressor.core.member import Diagnosis
from stressor.core.scene import quorum
from stressor.engine.recover import Climbed, Performed
from stressor.engine.recover_crew import StepEnded, StepState
from stressor.engine.recover_watch import Watched
from stressor.errors import ExitCode
from stressor.journal import encode
from stressor.report.recovery import TITLES, WIDTH, exit_code, next_command, text

SCHEMA_VERSION = 1
_HEALTHY = "healthy, nothing was done"
_PROBLEMS = {Action.READY: "the API server is not ready", Action.START: "the unit is not active"}


@dataclass(frozen=True, slots=True)
class Ending:
    """A short verdict and its exit code (docs/exit-codes.md)."""

    code: ExitCode
    verdict: str


def ending_of(climbed: Climbed, watched: Watched | None) -> Ending:
    """Return the verdict. `monitoring` is None if there was no quorum to monitor, or nothing was done."""
    did, serves = bool(climbed.performed), quorum(climbed.facts)
    if not climbed.in_time:
        return Ending(ExitCode.BUDGET, "the time limit (--budget) was reached before the recovery finished")
    if watched is not None and watched.complaints:
        return Ending(ExitCode.FAILED, f"etcd did not stay healthy: {watched.complaints[0]}")
    if watched is not None and watched.unseen_s:
        told = f"the quorum was back, but could not be verified for the last {watched.unseen_s:.0f} s"
        return Ending(ExitCode.UNVERIFIED_HOSTS, told)
    if isinstance(climbed.decision, NotNeeded):
        return _judge_control_plane(watched) if did else Ending(ExitCode.PASS, _HEALTHY)
    if not did:
        return Ending(ExitCode.REFUSED, "refused, nothing was done")
    if serves:
        return Ending(ExitCode.UNVERIFIED_HOSTS, "the quorum is back, but not every member is healthy")
    if serves is None:
        return Ending(ExitCode.UNVERIFIED_HOSTS, "the quorum state is unknown")
    return Ending(ExitCode.FAILED, "no quorum")


def _judge_control_plane(watched: Watched | None) -> Ending:
    """Return the verdict once etcd is healthy again. Plain "recovered" needs a ready API server."""
    if watched is None or not watched.servers:
        verdict = "etcd is recovered; these hosts run no API server, so none was checked"
        return Ending(ExitCode.PASS, verdict)
    problems = [
        f"{problem} on {', '.join(hosts)}"
        for action, problem in _PROBLEMS.items()
        if (hosts := [result.host for result in watched.unready if result.action is action])
    ]
    if watched.unready:
        return Ending(ExitCode.UNVERIFIED_HOSTS, ", ".join(("etcd is recovered", *problems)))
    return Ending(ExitCode.PASS, "recovered")


def plan_as_text(decisions: Sequence[Decision], options: Options) -> str:
    """Render a plan that was not applied, then the verdict and the next command."""
    lines = [text(decisions), *_wrapped("VERDICT  ", _shown(decisions[0]))]
    following = next_command(decisions[0], options)
    return "\n".join([*lines, *(_wrapped("next     ", following) if following else [])]) + "\n"


def plan_as_json(decisions: Sequence[Decision], options: Options, found: Diagnosis) -> str:
    """Render a plan that was not applied as JSON. `text` holds the text output."""
    document = {
        **_head(_shown(decisions[0]), exit_code(decisions[0]), decisions[0], options),
        **_found(found),
        "decisions": [{wire.get_tag(one): encode(one)} for one in decisions],
        "text": plan_as_text(decisions, options),
    }
    return json.dumps(document, indent=2) + "\n"


def _shown(decision: Decision) -> str:
    match decision:
        case Plan(rung=rung):
            return f"plan for {rung}, nothing was done"
        case Refusal():
            return "refused, nothing was done"
        case NotNeeded():
            return _HEALTHY


def progress(stage: Stage, ended: Sequence[StepEnded]) -> Iterator[str]:
    """Render the progress lines of one stage."""
    rung = stage.steps[0].rung if stage.steps else "  "
    done = [one.host or "this machine" for one in ended if one.state is StepState.DONE]
    if done or not ended:
        yield from _wrapped(f"{rung}  ", f"{stage.name}: {', '.join(done) or 'checked'}")
    for one in ended:
        if one.state is not StepState.DONE:
            told = f"{one.host or 'this machine'}: {one.action} {one.state}: {one.detail}"
            yield from _wrapped(f"{rung}  ", told)


def as_text(climbed: Climbed, watched: Watched | None, options: Options) -> str:
    """Render the applied plans, the remaining problems, the verdict and the next command."""
    lines = [line for one in climbed.performed for line in _performed(one)]
    if watched is not None:
        lines.append(f"monitored for {watched.held_s:.0f} s")
        lines += [part for told in watched.complaints for part in _wrapped("    ", told)]
        for one in watched.servers:
            subject = "API server" if one.action is Action.READY else "unit"
            lines += _wrapped("    ", f"{subject} of {one.host}: {one.detail}")
    if not isinstance(climbed.decision, NotNeeded):
        lines += ["", text((climbed.decision,))]
    lines += _wrapped("VERDICT  ", ending_of(climbed, watched).verdict)
    following = _following(climbed, watched, options)
    lines += _wrapped("next     ", following) if following else []
    return "\n".join(lines) + "\n"


def _following(climbed: Climbed, watched: Watched | None, options: Options) -> str:
    """Return the next command from the last decision, or else from the monitoring result."""
    following = next_command(climbed.decision, options)
    if following or watched is None:
        return following
    if watched.complaints or watched.unseen_s:
        return next_command(Refusal((), "stressor diagnose"), options)
    if not watched.servers:
        return "kubectl get --raw /readyz"
    units = {own.host: own.unit for own in climbed.facts}
    hosts = [one.host for one in watched.unready]
    return f"on {hosts[0]}: journalctl -n 200 -u {units.get(hosts[0])}" if hosts else ""


def as_json(climbed: Climbed, watched: Watched | None, options: Options) -> str:
    """Render the result as JSON. `text` holds the text output."""
    ending = ending_of(climbed, watched)
    document = {
        **_head(ending.verdict, ending.code, climbed.decision, options),
        "next_command": _following(climbed, watched, options),
        **_found(climbed.diagnosis),
        "performed": encode(climbed.performed),
        "watched": encode(watched),
        "decision": {wire.get_tag(climbed.decision): encode(climbed.decision)},
        "text": as_text(climbed, watched, options),
    }
    return json.dumps(document, indent=2) + "\n"


def _head(verdict: str, code: ExitCode, decision: Decision, options: Options) -> dict[str, object]:
    return {
        "schema_version": SCHEMA_VERSION,
        "verdict": verdict,
        "exit_code": int(code),
        "next_command": next_command(decision, options),
        "cluster": options.cluster,
    }


def _found(diagnosis: Diagnosis) -> dict[str, object]:
    members = {one.host: one.state for one in diagnosis.members}
    return {"state": diagnosis.cluster, "members": members}


def _performed(one: Performed) -> Iterator[str]:
    yield f"{one.plan.rung}  {TITLES[one.plan.rung]}: {'done' if one.whole else 'incomplete'}"
    for step in one.ended:
        if step.state is not StepState.DONE:
            told = f"{step.host or 'this machine'}: {step.action} {step.state}: {step.detail}"
            yield from _wrapped("    ", told)


def _wrapped(head: str, line: str) -> list[str]:
    plain = "".join(letter if letter.isprintable() else "?" for letter in line)
    parts = textwrap.wrap(plain, WIDTH - len(head), break_on_hyphens=False) or [""]
    return [(head if at == 0 else " " * len(head)) + part for at, part in enumerate(parts)]
