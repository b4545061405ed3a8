"""The playbook and the SSH executor use the same rules to finish a stage and to continue after a failure.

playbooks/tasks/recover-stage.yml is interpreted here on simulated hosts.
"""

import json
import random
import re
import time
from collections.abc import Iterator, Mapping, Sequence
from datetime import UTC, datetime
from functools import cache
from typing import Any

import pytest
import yaml
from jinja2 import Template
from jinja2.nativetypes import NativeEnvironment

from stressor.safety.etcd.model.readings import Distro
from stressor.safety.etcd.recover.ansible import render_playbook_plan
from stressor.safety.etcd.recover.checkpoint import RecoveryJournal
from stressor.safety.etcd.recover.executor import RecoveryExecutor
from stressor.safety.etcd.recover.model import RecoveryPlan, RecoveryStep
from stressor.safety.etcd.recover.step_runner import StepResult, StepState
from tests.support import etcd_clusters
from tests.support.playbook_hosts import ROOT

TASKS = yaml.safe_load((ROOT / "playbooks/tasks/recover-stage.yml").read_text())
SEEDS = 25
StepsByStage = list[set[tuple[str, str]]]
"""For each stage, the (action, host) pairs that ran."""


def _create_ansible_env() -> NativeEnvironment:
    """Create a Jinja environment with the Ansible filters and tests that the tasks use."""
    env = NativeEnvironment()
    env.filters["extract"] = lambda key, of, name: of[key][name]
    env.filters["combine"] = lambda first, second: first | second
    env.filters["regex_escape"] = re.escape
    env.tests |= {"any": any, "all": all, "match": lambda text, pattern: bool(re.match(pattern, text))}
    env.globals["now"] = lambda: datetime.fromtimestamp(time.time(), UTC)
    return env


ENV = _create_ansible_env()


def _evaluate_template(text: object, variables: Mapping[str, Any]) -> Any:
    if isinstance(text, dict):
        return {name: _evaluate_template(item, variables) for name, item in text.items()}
    return _compile_template(text).render(variables) if isinstance(text, str) else text


@cache
def _compile_template(text: str) -> Template:
    return ENV.from_string(text)


def simulate_playbook(plan: RecoveryPlan, fails: set[tuple[str, str]]) -> tuple[StepsByStage, bool]:
    """Simulate the playbook. `fails` has the (action, host) pairs that fail."""
    start = {"stressor_carried": {"rc": 0}, "stressor_touched": False, "stressor_told": {}}
    hosts: dict[str, dict[str, Any]] = {
        host: {**start, "stressor_sound": True, "inventory_hostname": host} for host in etcd_clusters.HOSTS
    }
    done: StepsByStage = []
    for stage in json.loads(render_playbook_plan(plan, 0.0))["stages"]:
        done.append(set())
        for task in TASKS:
            new = {host: dict(_evaluate_task(task, host_vars, hosts, stage)) for host, host_vars in hosts.items()}
            for host, facts in new.items():
                if "stressor_said" in facts:
                    step = hosts[host]["stressor_step"]
                    done[-1].add((step["action"], host))
                    succeeded = (step["action"], host) not in fails
                    facts["stressor_said"] = {"stdout": step["expects"] if succeeded else "no\n"}
                hosts[host] |= facts
    return done, all(host_vars["stressor_sound"] for host_vars in hosts.values())


def _evaluate_task(
    task: Mapping[str, Any], host_vars: Mapping[str, Any], hosts: Mapping[str, Any], stage: object
) -> Iterator[tuple[str, Any]]:
    """Yield the facts that one task sets on one host."""
    variables = {**host_vars, "hostvars": hosts, "stressor_stage": stage}
    variables |= _evaluate_template(task.get("vars", {}), variables)
    if "when" in task and not _evaluate_template(f"{{{{ {task['when']} }}}}", variables):
        return
    if "ansible.builtin.raw" in task:
        yield task["register"], None
    yield from _evaluate_template(task.get("ansible.builtin.set_fact", {}), variables).items()


class FakeStepRunner:
    """A step runner for the executor in which the steps in `fails` fail."""

    def __init__(self, fails: set[tuple[str, str]]) -> None:
        self.fails, self.done = fails, dict[str, set[tuple[str, str]]]()

    def run_steps(self, steps: Sequence[RecoveryStep], remaining_s: float) -> tuple[StepResult, ...]:
        del remaining_s
        name = {(str(step.action), step.host) for step in steps}
        self.done[steps[0].action] = name
        states = {True: StepState.FAILED, False: StepState.DONE}
        return tuple(
            StepResult(step.host, step.action, states[(str(step.action), step.host) in self.fails], "")
            for step in steps
        )

    def close(self) -> None:
        """There is nothing to close."""


def run_executor(plan: RecoveryPlan, fails: set[tuple[str, str]]) -> tuple[StepsByStage, bool]:
    """Run the same plan with the SSH executor."""
    hosts, clock_s = FakeStepRunner(fails), [0.0]

    def pause(span_s: float) -> None:
        clock_s[0] += max(span_s, 30.0)

    clock = {"now_s": lambda: clock_s[0], "sleep": pause}
    executor = RecoveryExecutor(
        hosts, RecoveryJournal(None, lambda: 0.0), etcd_clusters.OPTIONS, lambda _: (), 9e9, **clock
    )  # type: ignore[arg-type]
    whole = executor.execute_plan(plan).is_complete
    return [hosts.done.get(stage.steps[0].action, set()) for stage in plan.stages], whole


@pytest.mark.slow
def test_both_executors_hold_the_same_barriers() -> None:
    files = etcd_clusters.DISTRO_FACTS[Distro.KUBEADM]["client_files"]
    facts = [etcd_clusters.stopped(host, client_files=files) for host in etcd_clusters.HOSTS]
    (plan,) = (item for item in etcd_clusters.decide(*facts) if isinstance(item, RecoveryPlan) and item.level == "R4")
    steps = [(str(step.action), step.host) for step in plan.steps]
    ends = set()
    for seed in range(SEEDS):
        rng = random.Random(seed)
        fails = {item for item in steps if rng.random() < rng.choice((0.02, 0.2, 0.6))}
        result = simulate_playbook(plan, fails)
        assert result == run_executor(plan, fails), f"seed {seed}"
        ends.add(sum(map(len, result[0])))
    assert len(ends) > 2, "the seeds must produce different outcomes"
