"""stressor's SSH executor and the Ansible playbooks run the same commands with the same barriers."""

import json
import re
import shlex
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import yaml

from stressor.access.ssh.base import CommandOutcome, Completed
from stressor.base.model.hosts import Host, Route
from stressor.load.preflight.checks import clock_skew, ssh
from stressor.load.preflight.checks.host_audit import build_audit_commands as audit_commands
from stressor.load.preflight.checks.registry import HOST_CHECKS
from stressor.safety.etcd.diagnose.collector import EtcdDiagnoser
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.model.readings import Distro
from stressor.safety.etcd.probes.ansible import PlaybookQuery, build_query_command
from stressor.safety.etcd.recover.ansible import PLAN_VALID_S, render_playbook_plan
from stressor.safety.etcd.recover.model import SCRIPT_PATH, Barrier, RecoveryPlan, StepAction
from stressor.safety.etcd.recover.step_runner import SshStepRunner
from tests.safety.etcd.diagnose.test_collector import FRAMES, make_host
from tests.support import etcd_clusters
from tests.support.fake_ssh import CommandHandler, FakeHost, FakeRemote
from tests.support.playbook_hosts import ROOT

PLAYBOOK_FILES = sorted((ROOT / "playbooks").rglob("*.yml"))
FAILURE_SCENARIOS = {
    "two stopped": lambda distro: [
        etcd_clusters.stopped("n1", distro),
        etcd_clusters.stopped("n2", distro),
        etcd_clusters.unreachable("n3"),
    ],
    "one stopped": lambda distro: [etcd_clusters.stopped("n1", distro), *map(etcd_clusters.healthy, ("n2", "n3"))],
    "all down": lambda distro: [etcd_clusters.down(host, distro) for host in etcd_clusters.HOSTS],
    "log pipes": lambda distro: [etcd_clusters.blocked_on_log(host, distro) for host in etcd_clusters.HOSTS],
}


def build_plans(facts: list[MemberFacts]) -> Iterator[RecoveryPlan]:
    decisions = etcd_clusters.decide(*facts, without=frozenset({"n3"}))
    return (
        decision for decision in decisions if isinstance(decision, RecoveryPlan) and any(s.host for s in decision.steps)
    )


def record_ssh_commands(plan: RecoveryPlan) -> dict[str, list[list[str]]]:
    """Return what the step runner executes on each host for `plan`, except the script upload."""

    def succeed(argv: tuple[str, ...], _: bytes) -> CommandOutcome:
        del argv
        return Completed(0, b"", b"", 0.0)

    commands: Mapping[tuple[str, ...], CommandOutcome | CommandHandler] = {
        ("mkdir",): Completed(0, b"", b"", 0.0),
        ("sh", SCRIPT_PATH): succeed,
    }
    machines = {name: FakeHost(Host(name, (Route("10.0.0.1"),)), commands) for name in etcd_clusters.HOSTS}
    hosts = [fake.host for fake in machines.values()]
    runner = SshStepRunner(hosts, lambda host, _: FakeRemote(machines[host.name]), SCRIPT_PATH)
    for stage in plan.stages:
        runner.run_steps(stage.steps, 60.0)
    return {
        name: [list(argv) for argv in fake.calls if argv[:2] == ("sh", SCRIPT_PATH)] for name, fake in machines.items()
    }


@pytest.mark.parametrize("scenario", FAILURE_SCENARIOS)
@pytest.mark.parametrize("distro", [Distro.KUBEADM, Distro.RKE2, Distro.K3S, Distro.SYSTEMD])
def test_a_plan_file_has_the_commands_that_are_run_over_ssh(distro: Distro, scenario: str) -> None:
    scenario_plans = list(build_plans(FAILURE_SCENARIOS[scenario](distro)))
    assert scenario_plans
    for plan in scenario_plans:
        written = json.loads(render_playbook_plan(plan, 0.0))
        for host, direct in record_ssh_commands(plan).items():
            stages = [stage["steps"] for stage in written["stages"]]
            via_ansible = [shlex.split(stage[host]["command"]) for stage in stages if host in stage]
            assert via_ansible == direct


def test_a_plan_file_has_the_gates_of_the_plan() -> None:
    plan = next(build_plans(FAILURE_SCENARIOS["two stopped"](Distro.SYSTEMD)))
    for plan in build_plans(FAILURE_SCENARIOS["two stopped"](Distro.SYSTEMD)):
        written = json.loads(render_playbook_plan(plan, 1000.0))
        assert written["valid_until_unix_s"] == 1000 + PLAN_VALID_S
        for stage, stored in zip(plan.stages, written["stages"], strict=True):
            barrier = (stage.barrier is Barrier.QUORUM, stage.wait_s, stage.always)
            assert (stored["by_any"], stored["wait_s"], stored["always"]) == barrier
            touched = [step.action is not StepAction.PROBE for step in stage.steps]
            assert [step["touches"] for step in stored["steps"].values()] == touched
            expected = [f"stressor-recover r1 {s.action} {s.expects}" for s in stage.steps]
            assert [step["expects"] for step in stored["steps"].values()] == expected
    assert plan.stages


def test_decision_without_host_steps_has_no_plan_file() -> None:
    waiting = etcd_clusters.decide(*(etcd_clusters.down(host, unit_state="active") for host in etcd_clusters.HOSTS))[0]
    loaded = etcd_clusters.decide(*FAILURE_SCENARIOS["all down"](Distro.KUBEADM), abort=("stressor", "abort"))[0]
    healthy = etcd_clusters.decide(*map(etcd_clusters.healthy, etcd_clusters.HOSTS))[0]
    for decision in (waiting, loaded, healthy):
        with pytest.raises(ValueError, match=r"no recovery is needed|does not run on the hosts"):
            render_playbook_plan(decision, 0.0)


def test_nothing_in_a_plan_file_is_a_template() -> None:
    """A data directory may have any name, and Ansible before 2.19 evaluates templates in data."""
    for plan in build_plans(FAILURE_SCENARIOS["two stopped"](Distro.RKE2)):
        assert not re.search(r"\{[{%#]", render_playbook_plan(plan, 0.0))


def test_diagnose_playbook_has_the_same_scripts_as_ssh() -> None:
    """All scripts and arguments are the same. Requests that SSH forwards use curl instead."""
    host = make_host(1)
    EtcdDiagnoser(lambda *_: FakeRemote(host), sleep=lambda _: None, budget_s=2.0).collect_facts([host.host])
    direct = extract_scripts([argv for argv in host.calls if argv[:2] == ("sh", "-c")])
    texts = {"look": FRAMES["process_scan"] + FRAMES["installation"], "member": FRAMES["data_dir"]}
    data_dir = host.host.etcd_data_dir
    via_ansible = extract_scripts(
        [shlex.split(build_query_command(question, texts, data_dir, "")) for question in PlaybookQuery]
    )
    assert {"process_scan", "installation", "data_dir", "log"} <= set(direct)
    assert {name: via_ansible[name] for name in direct} == direct


def extract_scripts(argvs: Iterable[Sequence[str]]) -> dict[str, tuple[str, ...]]:
    """Map each frame name to its script and arguments, including joined scripts."""
    by_name: dict[str, tuple[str, ...]] = {}
    for argv in argvs:
        args = list(argv[4:])
        if argv[3] != "stressor-checks":
            name = re.findall(r"stressor-facts (\S+?)'", argv[2])[0]
            by_name[name] = (argv[2], *args)
        while argv[3] == "stressor-checks" and args:
            count = int(args[0])
            more = extract_scripts([("sh", "-c", args[1], _get_script_name(args[1]), *args[2 : 2 + count])])
            by_name.update(more)
            del args[: 2 + count]
    return by_name


def _get_script_name(script: str) -> str:
    return "stressor-check" if "stressor-facts" in script else "stressor-checks"


def test_an_audit_has_the_scripts_of_preflights_checks() -> None:
    everything = " ".join(audit_commands().values())
    for check in HOST_CHECKS:
        assert (f"stressor-facts {check.NAME}" in everything) is (check is not clock_skew)
    assert f"stressor-facts {ssh.NAME}" in everything


def list_tasks(node: Any) -> Iterator[dict[str, Any]]:
    """Yield all tasks of a playbook or task file."""
    for item in node if isinstance(node, list) else []:
        if "hosts" in item:
            yield from (*list_tasks(item.get("tasks")), *list_tasks(item.get("handlers")))
        else:
            yield item


@pytest.mark.parametrize("path", PLAYBOOK_FILES, ids=lambda path: path.stem)
def test_playbook_runs_only_commands_supplied_by_stressor(path: Path) -> None:
    given = re.compile(
        r"\{\{ stressor_(scripts\.\w+|recovery\.carry|step\.command|next\.stdout) \}\}"
        r"( \{\{.*\}\})?"
    )
    for task in list_tasks(yaml.safe_load(path.read_text())):
        raw = task.get("ansible.builtin.raw")
        assert raw is None or given.fullmatch(raw), task["name"]
        assert "ansible.builtin.shell" not in task
        assert "ansible.builtin.command" not in task or "stressor_command" in str(task)


@pytest.mark.parametrize("path", PLAYBOOK_FILES, ids=lambda path: path.stem)
def test_playbook_follows_ansible_lint_rules(path: Path) -> None:
    """The production-profile rules that can be checked statically: names, FQCNs, changed_when, modes and line
    length."""
    text = path.read_text()
    assert text.startswith("---\n")
    assert max(map(len, text.splitlines())) <= 120
    for task in list_tasks(yaml.safe_load(text)):
        assert next(iter(task)) == "name"
        assert task["name"][0].isupper()
        modules = [key for key in task if "." in key]
        assert [module.rpartition(".")[0] for module in modules] == ["ansible.builtin"]
        assert not {"ignore_errors", "run_once"} & set(task)
        if modules[0].endswith((".raw", ".command")):
            assert {"changed_when", "failed_when"} <= set(task)
        if modules[0].endswith(".copy"):
            assert task[modules[0]]["mode"]


def test_a_limit_is_kept_in_the_file() -> None:
    plan = next(build_plans(FAILURE_SCENARIOS["all down"](Distro.KUBEADM)))
    short = replace(plan.stages[0], steps=(replace(plan.stages[0].steps[0], limit_s=7.0),))
    written = json.loads(render_playbook_plan(replace(plan, stages=(short,)), 0.0))
    assert next(iter(written["stages"][0]["steps"].values()))["limit_s"] == 7.0
