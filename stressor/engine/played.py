"""Diagnose and recover through Ansible, for hosts that stressor cannot reach over SSH.

The playbooks only run commands and return the output. Scripts, steps and gates are the same as over SSH. This module is
imported only for `--via ansible` and `--write-plan`.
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
from stressor.remote.base import CommandOutcome, Completed, TimedOut, Unreachable, UnreachableReason

SCHEMA = 1
VALID_S = 600.0
"""How long a plan file stays valid. Each step verifies its target process again on the host, but the quorum check for
R3 is not repeated."""
START_S = 30.0
"""Allowance for Ansible's own start-up, which takes up to 10 s on a busy machine."""
LOOK_S = 140.0
"""Time limit for all diagnosis queries, including an unresponsive member."""
AT_ONCE = 16
"""Hosts diagnosed in parallel. etcd's FAQ recommends at most seven members."""
CARRY = """\\
umask 077
mkdir -p -m 0700 "${1%/*}" && printf %s "$2" | base64 -d >"$1.new.$$" &&
    [ "$(wc -c <"$1.new.$$")" -eq "$3" ] && chmod 0700 "$1.new.$$" && mv -f "$1.new.$$" "$1"
"""
"""Installs the recovery script. base64 keeps Ansible from treating any of it as a template."""
Told = Mapping[str, Mapping[str, CommandOutcome]]
"""Command outcomes by host and command name."""
Play = Callable[[str, Mapping[str, str], int, float], str]
"""Runs a playbook, given its name, variables, forks and timeout, and returns a one-line summary. The answers are
written to the file named in the variables."""


def plan_file(plan: Decision, now_unix_s: float) -> str:
    """Serialize `plan` for playbooks/etcd-recover.yml: per stage, each host's command, expected output and barrier.

    Raises ValueError if the hosts have nothing to run: no plan, R0 or R1.
    """
    if not isinstance(plan, Plan):
        raise ValueError("no recovery is needed, or it was refused")
    steps = [step for step in plan.steps if step.host]
    if not steps or len(steps) < len(plan.steps):
        raise ValueError(f"{plan.rung} does not run on the hosts, so a playbook cannot apply it")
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
    """Parse a playbook's answers file. Raises ValueError if it is invalid."""
    document = json.loads(text)
    if not isinstance(document, dict) or document.get("schema_version") != SCHEMA:
        raise ValueError("not an answers file from a stressor playbook")
    hosts = document["hosts"]
    return {host: {name: _outcome(host, one) for name, one in answers.items()} for host, answers in hosts.items()}


def _outcome(host: str, said: Mapping[str, object]) -> CommandOutcome:
    """Convert a registered result of Ansible's `raw` module. A missing exit code counts as a timeout."""
    why = str(said.get("msg") or "")
    if said.get("unreachable"):
        return Unreachable(host, UnreachableReason.SILENT, why)
    out, code = str(said.get("stdout") or "").encode(), said.get("rc")
    if not isinstance(code, int):
        return TimedOut(host, 0.0, out)
    return Completed(code, out, str(said.get("stderr") or "").encode(), 0.0)


def command(question: str, text: str) -> str:
    """Return the command for `query` on the single host in the answers file `text`.

    Raises ValueError for an invalid file or query.
    """
    ((host, own),) = json.loads(text)["members"].items()
    texts, _ = _heard(told(text).get(host, {}))
    data_dir, url = own.get("etcd_data_dir") or None, own.get("etcd_metrics_url") or ""
    return played.command(played.Question(question), texts, data_dir, url)


def members(text: str, data_dirs: Mapping[str, str | None]) -> tuple[MemberFacts, ...]:
    """Build member facts from an answers file. Raises ValueError if it is invalid.

    `data_dirs` selects the members and their data directories. If it is empty, the inventory's are used.
    """
    answers = told(text)
    wanted = data_dirs or _named(json.loads(text)["members"])
    return tuple(_member(host, answers.get(host, {}), at) for host, at in wanted.items())


def _named(hosts: Mapping[str, Mapping[str, str]]) -> dict[str, str | None]:
    """Return the members' data directories. Members are selected by the same rule as over SSH."""
    is_external = any(variables.get("etcd_role") for variables in hosts.values())
    keys = ("etcd_role" if is_external else "etcd_data_dir", "etcd_metrics_url")
    known = {host: variables for host, variables in hosts.items() if any(map(variables.get, keys))}
    return {host: one.get("etcd_data_dir") or None for host, one in (known or hosts).items()}


def _member(host: str, answers: Mapping[str, CommandOutcome], data_dir: str | None) -> MemberFacts:
    texts, problems = _heard(answers)
    missing = () if answers else ("the playbook returned no output for this host",)
    return played.member(host, texts, (*problems, *missing), data_dir)


def _heard(answers: Mapping[str, CommandOutcome]) -> tuple[dict[str, str], tuple[str, ...]]:
    """Return each query's output, which may be partial, and the connection errors."""
    texts, problems = dict[str, str](), dict[str, None]()
    for name, one in answers.items():
        if isinstance(one, Unreachable):
            problems[one.detail or "unreachable"] = None
        else:
            texts[name] = one.stdout.decode("utf-8", "replace")
    return texts, tuple(problems)


@dataclass(frozen=True, slots=True)
class Stagehand:
    """Runs the etcd playbooks and reads their answers files."""

    play: Play

    def look(self, hosts: Sequence[Host] = ()) -> tuple[MemberFacts, ...]:
        """Collect member facts with playbooks/etcd-diagnose.yml.

        Without `hosts`, the inventory's members are used, and RemoteError is raised if there is no output.
        """
        text, ending = self.ask("etcd-diagnose", {}, AT_ONCE, LOOK_S)
        if text:
            return members(text, {host.name: host.etcd_data_dir for host in hosts})
        if not hosts:
            raise RemoteError(f"the playbook returned no output: {ending}")
        return tuple(played.member(host.name, {}, (ending,)) for host in hosts)

    def crew(self, cluster: str, here: Crew) -> "PlayedCrew":
        return PlayedCrew(cluster, self, here)

    def ask(
        self, name: str, variables: Mapping[str, str], hosts: int, limit_s: float, plan: str = ""
    ) -> tuple[str, str]:
        """Run a playbook. Return its answers file, empty if it wrote none, and a one-line summary."""
        with TemporaryDirectory(prefix="stressor-") as folder:
            answers, given = Path(folder, "answers.json"), Path(folder, "plan.json")
            given.write_text(plan)
            paths = {"stressor_answers": str(answers), "stressor_plan": str(given)}
            ending = self.play(name, {**variables, **paths}, hosts, limit_s + START_S)
            return (answers.read_text() if answers.exists() else ""), ending


@dataclass(frozen=True, slots=True)
class PlayedCrew:
    """Runs each recovery stage as one playbook. `local_runner` runs the steps that have no host."""

    cluster: str
    hand: Stagehand
    here: Crew
    unix_s: Callable[[], float] = time.time

    def work(self, steps: Sequence[Step], left_s: float) -> tuple[StepEnded, ...]:
        if not steps or not all(step.host for step in steps):
            return self.here.work(steps, left_s)
        limited = tuple(replace(step, limit_s=min(step.limit_s, left_s)) for step in steps)
        # The caller checks the barrier and repeats the stage as needed.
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
        self.here.close()


def _of(answers: Told, step: Step, ending: str) -> CommandOutcome:
    """Return the step's outcome, or else the script upload's failure, or else the playbook's summary.

    In the last case it is unknown whether the step ran.
    """
    own = answers.get(step.host, {})
    carried = own.get("carry", Completed(0, b"", b"", 0.0))
    lost = not isinstance(carried, Completed) or carried.returncode != 0
    return own.get(step.action) or (carried if lost else Completed(-1, b"", ending.encode(), 0.0))
