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

from stressor.access.ssh.base import CommandOutcome, Completed, TimedOut, Unreachable, UnreachableReason
from stressor.base.errors import RemoteError
from stressor.base.model.hosts import Host
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.probes.ansible import PlaybookQuery, build_query_command, parse_playbook_member
from stressor.safety.etcd.recover.model import RecoveryDecision, RecoveryPlan, RecoveryStage, RecoveryStep
from stressor.safety.etcd.recover.step_runner import SshStepRunner, StepResult, evaluate_step, load_recovery_script

SCHEMA_VERSION = 1
PLAN_VALID_S = 600.0
"""How long a plan file stays valid. Each step verifies its target process again on the host, but the quorum check for
R3 is not repeated."""
ANSIBLE_STARTUP_S = 30.0
"""Allowance for Ansible's own start-up, which takes up to 10 s on a busy machine."""
DIAGNOSIS_TIMEOUT_S = 140.0
"""Time limit for all diagnosis queries, including an unresponsive member."""
DIAGNOSIS_FORKS = 16
"""Hosts diagnosed in parallel. etcd's FAQ recommends at most seven members."""
UPLOAD_SCRIPT = """\\
umask 077
mkdir -p -m 0700 "${1%/*}" && printf %s "$2" | base64 -d >"$1.new.$$" &&
    [ "$(wc -c <"$1.new.$$")" -eq "$3" ] && chmod 0700 "$1.new.$$" && mv -f "$1.new.$$" "$1"
"""
"""Installs the recovery script. base64 keeps Ansible from treating any of it as a template."""
PlaybookOutcomes = Mapping[str, Mapping[str, CommandOutcome]]
"""Command outcomes by host and command name."""
RunPlaybook = Callable[[str, Mapping[str, str], int, float], str]
"""Runs a playbook, given its name, variables, forks and timeout, and returns a one-line summary. The answers are
written to the file named in the variables."""


def render_playbook_plan(plan: RecoveryDecision, now_unix_s: float) -> str:
    """Serialize `plan` for playbooks/etcd-recover.yml: per stage, each host's command, expected output and barrier.

    Raises ValueError if the hosts have nothing to run: no plan, R0 or R1.
    """
    if not isinstance(plan, RecoveryPlan):
        raise ValueError("no recovery is needed, or it was refused")
    steps = [step for step in plan.steps if step.host]
    if not steps or len(steps) < len(plan.steps):
        raise ValueError(f"{plan.level} does not run on the hosts, so a playbook cannot apply it")
    path, recovery = steps[0].argv[1], steps[0].argv[3]
    script = load_recovery_script()
    document = {
        "schema_version": SCHEMA_VERSION,
        "cluster": plan.cluster,
        "recovery": recovery,
        "rung": plan.level,
        "why": plan.reasons,
        "notes": plan.notes,
        "valid_until_unix_s": round(now_unix_s + PLAN_VALID_S),
        "hosts": sorted({step.host for step in steps}),
        "carry": shlex.join(("sh", "-c", UPLOAD_SCRIPT, "sh", path, b64encode(script).decode(), str(len(script)))),
        "stages": [_serialize_stage(stage) for stage in plan.stages],
    }
    return json.dumps(document, indent=1) + "\n"


def _serialize_stage(stage: RecoveryStage) -> dict[str, object]:
    return {
        "name": stage.name,
        "by_any": stage.barrier.needs_one_host,
        "wait_s": stage.wait_s,
        "always": stage.always,
        "steps": {step.host: _serialize_step(step) for step in stage.steps},
    }


def _serialize_step(step: RecoveryStep) -> dict[str, object]:
    expected_line = f"stressor-recover {step.argv[3]} {step.action} {step.expects}"
    return {
        "action": step.action,
        "command": shlex.join(step.argv),
        "expects": expected_line,
        "touches": step.changes_host,
        "limit_s": step.limit_s,
    }


def parse_playbook_outcomes(text: str) -> PlaybookOutcomes:
    """Parse a playbook's answers file. Raises ValueError if it is invalid."""
    document = json.loads(text)
    if not isinstance(document, dict) or document.get("schema_version") != SCHEMA_VERSION:
        raise ValueError("not an answers file from a stressor playbook")
    hosts = document["hosts"]
    return {
        host: {name: _parse_outcome(host, result) for name, result in answers.items()}
        for host, answers in hosts.items()
    }


def _parse_outcome(host: str, result: Mapping[str, object]) -> CommandOutcome:
    """Convert a registered result of Ansible's `raw` module. A missing exit code counts as a timeout."""
    detail = str(result.get("msg") or "")
    if result.get("unreachable"):
        return Unreachable(host, UnreachableReason.SILENT, detail)
    out, code = str(result.get("stdout") or "").encode(), result.get("rc")
    if not isinstance(code, int):
        return TimedOut(host, 0.0, out)
    return Completed(code, out, str(result.get("stderr") or "").encode(), 0.0)


def build_playbook_command(query: str, text: str) -> str:
    """Return the command for `query` on the single host in the answers file `text`.

    Raises ValueError for an invalid file or query.
    """
    ((host, variables),) = json.loads(text)["members"].items()
    texts, _ = _split_outputs(parse_playbook_outcomes(text).get(host, {}))
    data_dir, url = variables.get("etcd_data_dir") or None, variables.get("etcd_metrics_url") or ""
    return build_query_command(PlaybookQuery(query), texts, data_dir, url)


def parse_playbook_members(text: str, data_dirs: Mapping[str, str | None]) -> tuple[MemberFacts, ...]:
    """Build member facts from an answers file. Raises ValueError if it is invalid.

    `data_dirs` selects the members and their data directories. If it is empty, the inventory's are used.
    """
    answers = parse_playbook_outcomes(text)
    member_dirs = data_dirs or _select_member_dirs(json.loads(text)["members"])
    return tuple(_parse_member(host, answers.get(host, {}), data_dir) for host, data_dir in member_dirs.items())


def _select_member_dirs(hosts: Mapping[str, Mapping[str, str]]) -> dict[str, str | None]:
    """Return the members' data directories. Members are selected by the same rule as over SSH."""
    is_external = any(variables.get("etcd_role") for variables in hosts.values())
    keys = ("etcd_role" if is_external else "etcd_data_dir", "etcd_metrics_url")
    etcd_hosts = {host: variables for host, variables in hosts.items() if any(map(variables.get, keys))}
    return {host: host_vars.get("etcd_data_dir") or None for host, host_vars in (etcd_hosts or hosts).items()}


def _parse_member(host: str, answers: Mapping[str, CommandOutcome], data_dir: str | None) -> MemberFacts:
    texts, problems = _split_outputs(answers)
    missing = () if answers else ("the playbook returned no output for this host",)
    return parse_playbook_member(host, texts, (*problems, *missing), data_dir)


def _split_outputs(answers: Mapping[str, CommandOutcome]) -> tuple[dict[str, str], tuple[str, ...]]:
    """Return each query's output, which may be partial, and the connection errors."""
    texts, problems = dict[str, str](), dict[str, None]()
    for name, outcome in answers.items():
        if isinstance(outcome, Unreachable):
            problems[outcome.detail or "unreachable"] = None
        else:
            texts[name] = outcome.stdout.decode("utf-8", "replace")
    return texts, tuple(problems)


@dataclass(frozen=True, slots=True)
class AnsibleTransport:
    """Runs the etcd playbooks and reads their answers files."""

    run_playbook: RunPlaybook

    def collect_facts(self, hosts: Sequence[Host] = ()) -> tuple[MemberFacts, ...]:
        """Collect member facts with playbooks/etcd-diagnose.yml.

        Without `hosts`, the inventory's members are used, and RemoteError is raised if there is no output.
        """
        text, summary = self.collect_answers("etcd-diagnose", {}, DIAGNOSIS_FORKS, DIAGNOSIS_TIMEOUT_S)
        if text:
            return parse_playbook_members(text, {host.name: host.etcd_data_dir for host in hosts})
        if not hosts:
            raise RemoteError(f"the playbook returned no output: {summary}")
        return tuple(parse_playbook_member(host.name, {}, (summary,)) for host in hosts)

    def create_step_runner(self, cluster: str, local_runner: SshStepRunner) -> AnsibleStepRunner:
        return AnsibleStepRunner(cluster, self, local_runner)

    def collect_answers(
        self, name: str, variables: Mapping[str, str], forks: int, limit_s: float, plan: str = ""
    ) -> tuple[str, str]:
        """Run a playbook. Return its answers file, empty if it wrote none, and a one-line summary."""
        with TemporaryDirectory(prefix="stressor-") as folder:
            answers, plan_path = Path(folder, "answers.json"), Path(folder, "plan.json")
            plan_path.write_text(plan)
            paths = {"stressor_answers": str(answers), "stressor_plan": str(plan_path)}
            summary = self.run_playbook(name, {**variables, **paths}, forks, limit_s + ANSIBLE_STARTUP_S)
            return (answers.read_text() if answers.exists() else ""), summary


@dataclass(frozen=True, slots=True)
class AnsibleStepRunner:
    """Runs each recovery stage as one playbook. `local_runner` runs the steps that have no host."""

    cluster: str
    transport: AnsibleTransport
    local_runner: SshStepRunner
    unix_s: Callable[[], float] = time.time

    def run_steps(self, steps: Sequence[RecoveryStep], remaining_s: float) -> tuple[StepResult, ...]:
        if not steps or not all(step.host for step in steps):
            return self.local_runner.run_steps(steps, remaining_s)
        limited = tuple(replace(step, limit_s=min(step.limit_s, remaining_s)) for step in steps)
        # The caller checks the barrier and repeats the stage as needed.
        plan = RecoveryPlan(self.cluster, steps[0].level, (), (), (RecoveryStage("one stage", limited),))
        text, summary = self.transport.collect_answers(
            "etcd-recover",
            {"stressor_confirm": self.cluster},
            len(steps),
            max(step.limit_s for step in limited),
            render_playbook_plan(plan, self.unix_s()),
        )
        answers = parse_playbook_outcomes(text) if text else {}
        return tuple(evaluate_step(step, _get_step_outcome(answers, step, summary)) for step in steps)

    def close(self) -> None:
        self.local_runner.close()


def _get_step_outcome(answers: PlaybookOutcomes, step: RecoveryStep, summary: str) -> CommandOutcome:
    """Return the step's outcome, or else the script upload's failure, or else the playbook's summary.

    In the last case it is unknown whether the step ran.
    """
    outcomes = answers.get(step.host, {})
    upload = outcomes.get("carry", Completed(0, b"", b"", 0.0))
    upload_failed = not isinstance(upload, Completed) or upload.returncode != 0
    return outcomes.get(step.action) or (upload if upload_failed else Completed(-1, b"", summary.encode(), 0.0))
