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

from stressor.checks import HOST_CHECKS, clock, sshd
from stressor.checks.audit import build_audit_commands as audit_commands
from stressor.core.ladder import SCRIPT_PATH, Barrier, RecoveryPlan, StepAction
from stressor.core.member import Distro, MemberFacts
from stressor.engine.diagnose import EtcdDiagnoser
from stressor.engine.played import PLAN_VALID_S, render_playbook_plan
from stressor.engine.recover_crew import SshStepRunner
from stressor.model import Host, Route
from stressor.probes.played import PlaybookQuery, build_query_command
from stressor.remote.base import CommandOutcome, Completed
from stressor.testing.remote import Command, FakeHost, FakeRemote
from tests.engine.test_diagnose import FRAMES, make_host
from tests.playbooks.hosts import ROOT
from tests.recovery import clusters as c

BOOKS = sorted((ROOT / "playbooks").rglob("*.yml"))
SICK = {
    "two stopped": lambda distro: [c.stopped("n1", distro), c.stopped("n2", distro), c.unreachable("n3")],
    "one stopped": lambda distro: [c.stopped("n1", distro), *map(c.healthy, ("n2", "n3"))],
    "all down": lambda distro: [c.down(host, distro) for host in c.HOSTS],
    "log pipes": lambda distro: [c.blocked_on_log(host, distro) for host in c.HOSTS],
}


def plans(facts: list[MemberFacts]) -> Iterator[RecoveryPlan]:
    found = c.decide(*facts, without=frozenset({"n3"}))
    return (one for one in found if isinstance(one, RecoveryPlan) and any(s.host for s in one.steps))


def over_ssh(plan: RecoveryPlan) -> dict[str, list[list[str]]]:
    """Return what the step runner executes on each host for `plan`, except the script upload."""

    def said(argv: tuple[str, ...], _: bytes) -> CommandOutcome:
        del argv
        return Completed(0, b"", b"", 0.0)

    commands: Mapping[tuple[str, ...], CommandOutcome | Command] = {
        ("mkdir",): Completed(0, b"", b"", 0.0),
        ("sh", SCRIPT_PATH): said,
    }
    machines = {name: FakeHost(Host(name, (Route("10.0.0.1"),)), commands) for name in c.HOSTS}
    hosts = [one.host for one in machines.values()]
    crew = SshStepRunner(hosts, lambda host, _: FakeRemote(machines[host.name]), SCRIPT_PATH)
    for stage in plan.stages:
        crew.run_steps(stage.steps, 60.0)
    return {
        name: [list(argv) for argv in one.calls if argv[:2] == ("sh", SCRIPT_PATH)] for name, one in machines.items()
    }


@pytest.mark.parametrize("scenario", SICK)
@pytest.mark.parametrize("distro", [Distro.KUBEADM, Distro.RKE2, Distro.K3S, Distro.SYSTEMD])
def test_a_plan_file_has_the_commands_that_are_run_over_ssh(distro: Distro, sick: str) -> None:
    found = list(plans(SICK[sick](distro)))
    assert found
    for plan in found:
        written = json.loads(render_playbook_plan(plan, 0.0))
        for host, direct in over_ssh(plan).items():
            stages = [one["steps"] for one in written["stages"]]
            played = [shlex.split(one[host]["command"]) for one in stages if host in one]
            assert played == direct


def test_a_plan_file_has_the_gates_of_the_plan() -> None:
    plan = next(plans(SICK["two stopped"](Distro.SYSTEMD)))
    for plan in plans(SICK["two stopped"](Distro.SYSTEMD)):
        written = json.loads(render_playbook_plan(plan, 1000.0))
        assert written["valid_until_unix_s"] == 1000 + PLAN_VALID_S
        for stage, one in zip(plan.stages, written["stages"], strict=True):
            barrier = (stage.barrier is Barrier.QUORUM, stage.wait_s, stage.always)
            assert (one["by_any"], one["wait_s"], one["always"]) == barrier
            touched = [step.action is not StepAction.PROBE for step in stage.steps]
            assert [step["touches"] for step in one["steps"].values()] == touched
            expected = [f"stressor-recover r1 {s.action} {s.expects}" for s in stage.steps]
            assert [step["expects"] for step in one["steps"].values()] == expected
    assert plan.stages


def test_what_is_no_hosts_business_makes_no_plan_file() -> None:
    waiting = c.decide(*(c.down(host, unit_state="active") for host in c.HOSTS))[0]
    loaded = c.decide(*SICK["all down"](Distro.KUBEADM), abort=("stressor", "abort"))[0]
    well = c.decide(*map(c.healthy, c.HOSTS))[0]
    for decision in (waiting, loaded, well):
        with pytest.raises(ValueError, match="do"):
            render_playbook_plan(decision, 0.0)


def test_nothing_in_a_plan_file_is_a_template() -> None:
    """A data directory may have any name, and Ansible before 2.19 evaluates templates in data."""
    for plan in plans(SICK["two stopped"](Distro.RKE2)):
        assert not re.search(r"\{[{%#]", render_playbook_plan(plan, 0.0))


def test_a_look_has_the_scripts_of_a_diagnosis_over_ssh() -> None:
    """All scripts and arguments are the same. Requests that SSH forwards use curl instead."""
    host = make_host(1)
    EtcdDiagnoser(lambda *_: FakeRemote(host), sleep=lambda _: None, budget_s=2.0).collect_facts([host.host])
    direct = scripts([argv for argv in host.calls if argv[:2] == ("sh", "-c")])
    texts = {"look": FRAMES["look"] + FRAMES["site"], "member": FRAMES["place"]}
    data_dir = host.host.etcd_data_dir
    played = scripts([shlex.split(build_query_command(one, texts, data_dir, "")) for one in PlaybookQuery])
    assert {"look", "site", "place", "log"} <= set(direct)
    assert {name: played[name] for name in direct} == direct


def scripts(argvs: Iterable[Sequence[str]]) -> dict[str, tuple[str, ...]]:
    """Map each frame name to its script and arguments, including joined scripts."""
    found: dict[str, tuple[str, ...]] = {}
    for argv in argvs:
        words = list(argv[4:])
        if argv[3] != "stressor-checks":
            name = re.findall(r"stressor-facts (\S+?)'", argv[2])[0]
            found[name] = (argv[2], *words)
        while argv[3] == "stressor-checks" and words:
            count = int(words[0])
            more = scripts([("sh", "-c", words[1], _inner(words[1]), *words[2 : 2 + count])])
            found.update(more)
            del words[: 2 + count]
    return found


def _inner(script: str) -> str:
    return "stressor-check" if "stressor-facts" in script else "stressor-checks"


def test_an_audit_has_the_scripts_of_preflights_checks() -> None:
    everything = " ".join(audit_commands().values())
    for check in HOST_CHECKS:
        assert (f"stressor-facts {check.NAME}" in everything) is (check is not clock)
    assert f"stressor-facts {sshd.NAME}" in everything


def tasks(node: Any) -> Iterator[dict[str, Any]]:
    """Yield all tasks of a playbook or task file."""
    for one in node if isinstance(node, list) else []:
        if "hosts" in one:
            yield from (*tasks(one.get("tasks")), *tasks(one.get("handlers")))
        else:
            yield one


@pytest.mark.parametrize("path", BOOKS, ids=lambda path: path.stem)
def test_a_playbook_runs_on_hosts_what_it_was_given_and_nothing_of_its_own(path: Path) -> None:
    given = re.compile(
        r"\{\{ stressor_(scripts\.\w+|recovery\.carry|step\.command|next\.stdout) \}\}"
        r"( \{\{.*\}\})?"
    )
    for task in tasks(yaml.safe_load(path.read_text())):
        raw = task.get("ansible.builtin.raw")
        assert raw is None or given.fullmatch(raw), task["name"]
        assert "ansible.builtin.shell" not in task
        assert "ansible.builtin.command" not in task or "stressor_command" in str(task)


@pytest.mark.parametrize("path", BOOKS, ids=lambda path: path.stem)
def test_a_playbook_keeps_to_the_rules_of_ansible_lint(path: Path) -> None:
    """The production-profile rules that can be checked statically: names, FQCNs, changed_when, modes and line
    length."""
    text = path.read_text()
    assert text.startswith("---\n")
    assert max(map(len, text.splitlines())) <= 120
    for task in tasks(yaml.safe_load(text)):
        assert next(iter(task)) == "name"
        assert task["name"][0].isupper()
        modules = [key for key in task if "." in key]
        assert [one.rpartition(".")[0] for one in modules] == ["ansible.builtin"]
        assert not {"ignore_errors", "run_once"} & set(task)
        if modules[0].endswith((".raw", ".command")):
            assert {"changed_when", "failed_when"} <= set(task)
        if modules[0].endswith(".copy"):
            assert task[modules[0]]["mode"]


def test_a_limit_is_kept_in_the_file() -> None:
    plan = next(plans(SICK["all down"](Distro.KUBEADM)))
    short = replace(plan.stages[0], steps=(replace(plan.stages[0].steps[0], limit_s=7.0),))
    written = json.loads(render_playbook_plan(replace(plan, stages=(short,)), 0.0))
    assert next(iter(written["stages"][0]["steps"].values()))["limit_s"] == 7.0
