"""Hosts that Ansible reaches, where stressor's own SSH does not: the same scripts, steps and gates.

The playbooks run what they are given and bring back what was said. What follows from that is
decided where it always is. Only `--via ansible` and plan files ask for this module.
"""

import json
import shlex
import time
from base64 import b64encode
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from tempfile import TemporaryDirectory

from stressor.core.ladder import Decision, Plan, Stage, Step
from stressor.core.member import MemberFacts
from stressor.engine.recover_crew import Crew, StepEnded, judge, script
from stressor.errors import RemoteError
from stressor.model import Host
from stressor.probes import played
from stressor.remote.base import Completed, Outcome, TimedOut, Unreachable, UnreachableReason

SCHEMA = 1
VALID_S = 600.0
"""How long a plan may be performed by hand: time to read it. Each step proves on its host whom it
ends; that the quorum holds without a member (R3) was only true when the plan was made."""
START_S = 30.0
"""For Ansible itself, beside what it runs: up to 10 s on a busy machine."""
LOOK_S = 140.0
"""For a look: what its questions may take together, where a member is silent."""
AT_ONCE = 16
"""Hosts that a look goes to at the same time; an etcd has seven members at most (its FAQ)."""
CARRY = """\\
umask 077
mkdir -p -m 0700 "${1%/*}" && printf %s "$2" | base64 -d >"$1.new.$$" &&
    [ "$(wc -c <"$1.new.$$")" -eq "$3" ] && chmod 0700 "$1.new.$$" && mv -f "$1.new.$$" "$1"
"""
"""Puts the script of the steps in its place. In base64 nothing of it looks like a template."""
Told = Mapping[str, Mapping[str, Outcome]]
"""Hosts, and what came of each command by its name."""
Play = Callable[[str, Mapping[str, str], int, float], str]
"""Plays a playbook by its name, with variables, so many hosts at the same time, for some seconds at
most. It says how that ended, in a line; answers are in the file that the variables name."""


def plan_file(plan: Decision, now_unix_s: float) -> str:
    """`plan` for playbooks/etcd-recover.yml: of each stage the command of each host, the beginning
    of the last line that says that it is done, and the barrier. Raises ValueError where there is
    nothing for a host to do: no plan, R0, R1."""
    if not isinstance(plan, Plan):
        raise ValueError("there is nothing to do, or nothing that may be done")
    steps = [step for step in plan.steps if step.host]
    if not steps or len(steps) < len(plan.steps):
        raise ValueError(f"{plan.rung} is not for the hosts to do")
    path, recovery = steps[0].argv[1], steps[0].argv[3]
    document = {
        "schema_version": SCHEMA,
        "cluster": plan.cluster,
        "recovery": recovery,
        "rung": plan.rung,
        "why": plan.why,
        "notes": plan.notes,
        "valid_until_unix_s": round(now_unix_s + VALID_S),
        "hosts": sorted({step.host for step in steps}),
        "carry": shlex.join(("sh", "-c", CARRY, "sh", path, *_packed(script()))),
        "stages": [_stage(stage) for stage in plan.stages],
    }
    return json.dumps(document, indent=1) + "\n"


def _packed(text: bytes) -> tuple[str, str]:
    return b64encode(text).decode(), str(len(text))


def _stage(stage: Stage) -> dict[str, object]:
    return {
        "name": stage.name,
        "by_any": stage.until.by_any,
        "wait_s": stage.wait_s,
        "always": stage.always,
        "steps": {step.host: _step(step) for step in stage.steps},
    }


def _step(step: Step) -> dict[str, object]:
    said = f"stressor-recover {step.argv[3]} {step.action} {step.expects}"
    return {
        "action": step.action,
        "command": shlex.join(step.argv),
        "expects": said,
        "touches": step.touches,
        "limit_s": step.limit_s,
    }


def told(text: str) -> Told:
    """The answers that a playbook has written. Raises ValueError for what is no such file."""
    document = json.loads(text)
    if not isinstance(document, dict) or document.get("schema_version") != SCHEMA:
        raise ValueError("these are no answers of a playbook")
    hosts = document["hosts"]
    return {host: {name: _outcome(host, one) for name, one in answers.items()} for host, answers in hosts.items()}


def _outcome(host: str, said: Mapping[str, object]) -> Outcome:
    """A registered result of Ansible's `raw`; without an exit code the command has no known end."""
    why = str(said.get("msg") or "")
    if said.get("unreachable"):
        return Unreachable(host, UnreachableReason.SILENT, why)
    out, code = str(said.get("stdout") or "").encode(), said.get("rc")
    if not isinstance(code, int):
        return TimedOut(host, 0.0, out)
    return Completed(code, out, str(said.get("stderr") or "").encode(), 0.0)


def command(question: str, text: str) -> str:
    """What to run on the one host in `text`, its answers so far, to ask it `question`. Raises
    ValueError for another file, or question."""
    ((host, own),) = json.loads(text)["members"].items()
    texts, _ = _heard(told(text).get(host, {}))
    data_dir, url = own.get("etcd_data_dir") or None, own.get("etcd_metrics_url") or ""
    return played.command(played.Question(question), texts, data_dir, url)


def members(text: str, data_dirs: Mapping[str, str | None]) -> tuple[MemberFacts, ...]:
    """The facts in the answers of a look. `data_dirs`: the members, each with the data folder that
    is meant; empty: as the inventory has it. Raises ValueError for what is no such file."""
    answers = told(text)
    wanted = data_dirs or _named(json.loads(text)["members"])
    return tuple(_member(host, answers.get(host, {}), at) for host, at in wanted.items())


def _named(hosts: Mapping[str, Mapping[str, str]]) -> dict[str, str | None]:
    """Return the members' data directories. Members are selected as in `core.quorum.etcd_hosts`."""
    is_external = any(variables.get("etcd_role") for variables in hosts.values())
    keys = ("etcd_role" if is_external else "etcd_data_dir", "etcd_metrics_url")
    known = {host: variables for host, variables in hosts.items() if any(map(variables.get, keys))}
    return {host: one.get("etcd_data_dir") or None for host, one in (known or hosts).items()}


def _member(host: str, answers: Mapping[str, Outcome], data_dir: str | None) -> MemberFacts:
    texts, problems = _heard(answers)
    missing = () if answers else ("the playbook brought no answer of it",)
    return played.member(host, texts, (*problems, *missing), data_dir)


def _heard(answers: Mapping[str, Outcome]) -> tuple[dict[str, str], tuple[str, ...]]:
    """What was said, whole or as far as it came, and why something was not."""
    texts, problems = dict[str, str](), dict[str, None]()
    for name, one in answers.items():
        if isinstance(one, Unreachable):
            problems[one.detail or "unreachable"] = None
        else:
            texts[name] = one.stdout.decode("utf-8", "replace")
    return texts, tuple(problems)


@dataclass(frozen=True, slots=True)
class Stagehand:
    """Plays one playbook after the other, and reads what each has written."""

    play: Play

    def look(self, hosts: Sequence[Host] = ()) -> tuple[MemberFacts, ...]:
        """The members on `hosts`, by playbooks/etcd-diagnose.yml; without any, those that the
        inventory names, and RemoteError when it brought nothing."""
        text, ending = self.ask("etcd-diagnose", {}, AT_ONCE, LOOK_S)
        if text:
            return members(text, {host.name: host.etcd_data_dir for host in hosts})
        if not hosts:
            raise RemoteError(f"the playbook brought no answers: {ending}")
        return tuple(played.member(host.name, {}, (ending,)) for host in hosts)

    def crew(self, cluster: str, here: Crew) -> "PlayedCrew":
        """Who does the steps of a recovery of `cluster`."""
        return PlayedCrew(cluster, self, here)

    def ask(
        self, name: str, variables: Mapping[str, str], hosts: int, limit_s: float, plan: str = ""
    ) -> tuple[str, str]:
        """The answers of a playbook, empty where it left none, and how it ended."""
        with TemporaryDirectory(prefix="stressor-") as folder:
            answers, given = Path(folder, "answers.json"), Path(folder, "plan.json")
            given.write_text(plan)
            paths = {"stressor_answers": str(answers), "stressor_plan": str(given)}
            ending = self.play(name, {**variables, **paths}, hosts, limit_s + START_S)
            return (answers.read_text() if answers.exists() else ""), ending


@dataclass(frozen=True, slots=True)
class PlayedCrew:
    """As `recover_crew.Crew`, by a playbook for each stage of a plan for `cluster`. `here` does
    what is no host's business."""

    cluster: str
    hand: Stagehand
    here: Crew
    unix_s: Callable[[], float] = time.time

    def work(self, steps: Sequence[Step], left_s: float) -> tuple[StepEnded, ...]:
        """See Crew.work."""
        if not steps or not all(step.host for step in steps):
            return self.here.work(steps, left_s)
        limited = tuple(replace(step, limit_s=min(step.limit_s, left_s)) for step in steps)
        # The barrier is the caller's, who asks again for as long as he wants to.
        plan = Plan(self.cluster, steps[0].rung, (), (), (Stage("one stage", limited),))
        text, ending = self.hand.ask(
            "etcd-recover",
            {"stressor_confirm": self.cluster},
            len(steps),
            max(step.limit_s for step in limited),
            plan_file(plan, self.unix_s()),
        )
        answers = told(text) if text else {}
        return tuple(judge(step, _of(answers, step, ending)) for step in steps)

    def close(self) -> None:
        """See Crew.close."""
        self.here.close()


def _of(answers: Told, step: Step, ending: str) -> Outcome:
    """Without an answer to the step: why its script is not on the host, else how the playbook
    ended. Then the step may have been done, or not."""
    own = answers.get(step.host, {})
    carried = own.get("carry", Completed(0, b"", b"", 0.0))
    lost = not isinstance(carried, Completed) or carried.returncode != 0
    return own.get(step.action) or (carried if lost else Completed(-1, b"", ending.encode(), 0.0))
