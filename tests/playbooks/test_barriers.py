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

from stressor.core.ladder import RecoveryPlan, RecoveryStep
from stressor.core.member import Distro
from stressor.engine.played import render_playbook_plan
from stressor.engine.recover import RecoveryExecutor
from stressor.engine.recover_crew import StepResult, StepState
from stressor.engine.recover_trail import RecoveryJournal
from tests.playbooks.hosts import ROOT
from tests.recovery import clusters as c

TASKS = yaml.safe_load((ROOT / "playbooks/tasks/recover-stage.yml").read_text())
SEEDS = 25
Done = list[set[tuple[str, str]]]
"""For each stage, the (action, host) pairs that ran."""


def _ansibles() -> NativeEnvironment:
    """Create a Jinja environment with the Ansible filters and tests that the tasks use."""
    env = NativeEnvironment()
    env.filters["extract"] = lambda key, of, name: of[key][name]
    env.filters["combine"] = lambda one, other: one | other
    env.filters["regex_escape"] = re.escape
    env.tests |= {"any": any, "all": all, "match": lambda said, like: bool(re.match(like, said))}
    env.globals["now"] = lambda: datetime.fromtimestamp(time.time(), UTC)
    return env


ENV = _ansibles()


def _value(text: object, known: Mapping[str, Any]) -> Any:
    if isinstance(text, dict):
        return {name: _value(one, known) for name, one in text.items()}
    return _template(text).render(known) if isinstance(text, str) else text


@cache
def _template(text: str) -> Template:
    return ENV.from_string(text)


def played(plan: RecoveryPlan, fails: set[tuple[str, str]]) -> tuple[Done, bool]:
    """Simulate the playbook. `fails` has the (action, host) pairs that fail."""
    start = {"stressor_carried": {"rc": 0}, "stressor_touched": False, "stressor_told": {}}
    hosts: dict[str, dict[str, Any]] = {
        host: {**start, "stressor_sound": True, "inventory_hostname": host} for host in c.HOSTS
    }
    done: Done = []
    for stage in json.loads(render_playbook_plan(plan, 0.0))["stages"]:
        done.append(set())
        for task in TASKS:
            new = {host: dict(_told(task, own, hosts, stage)) for host, own in hosts.items()}
            for host, facts in new.items():
                if "stressor_said" in facts:
                    step = hosts[host]["stressor_step"]
                    done[-1].add((step["action"], host))
                    well = (step["action"], host) not in fails
                    facts["stressor_said"] = {"stdout": step["expects"] if well else "no\n"}
                hosts[host] |= facts
    return done, all(own["stressor_sound"] for own in hosts.values())


def _told(
    task: Mapping[str, Any], own: Mapping[str, Any], hosts: Mapping[str, Any], stage: object
) -> Iterator[tuple[str, Any]]:
    """Yield the facts that one task sets on one host."""
    known = {**own, "hostvars": hosts, "stressor_stage": stage}
    known |= _value(task.get("vars", {}), known)
    if "when" in task and not _value(f"{{{{ {task['when']} }}}}", known):
        return
    if "ansible.builtin.raw" in task:
        yield task["register"], None
    yield from _value(task.get("ansible.builtin.set_fact", {}), known).items()


class Hosts:
    """A step runner for the executor in which the steps in `fails` fail."""

    def __init__(self, fails: set[tuple[str, str]]) -> None:
        self.fails, self.done = fails, dict[str, set[tuple[str, str]]]()

    def run_steps(self, steps: Sequence[RecoveryStep], remaining_s: float) -> tuple[StepResult, ...]:
        del remaining_s
        name = {(str(step.action), step.host) for step in steps}
        self.done[steps[0].action] = name
        states = {True: StepState.FAILED, False: StepState.DONE}
        return tuple(
            StepResult(one.host, one.action, states[(str(one.action), one.host) in self.fails], "") for one in steps
        )

    def close(self) -> None:
        """There is nothing to close."""


def performed(plan: RecoveryPlan, fails: set[tuple[str, str]]) -> tuple[Done, bool]:
    """Run the same plan with the SSH executor."""
    hosts, at = Hosts(fails), [0.0]

    def pause(span_s: float) -> None:
        at[0] += max(span_s, 30.0)

    clock = {"now_s": lambda: at[0], "sleep": pause}
    climber = RecoveryExecutor(hosts, RecoveryJournal(None, lambda: 0.0), c.OPTIONS, lambda _: (), 9e9, **clock)  # type: ignore[arg-type]
    whole = climber.execute_plan(plan).is_complete
    return [hosts.done.get(stage.steps[0].action, set()) for stage in plan.stages], whole


@pytest.mark.slow
def test_both_executors_hold_the_same_barriers() -> None:
    files = c.DISTRO_FACTS[Distro.KUBEADM]["client_files"]
    facts = [c.stopped(host, client_files=files) for host in c.HOSTS]
    (plan,) = (one for one in c.decide(*facts) if isinstance(one, RecoveryPlan) and one.level == "R4")
    steps = [(str(step.action), step.host) for step in plan.steps]
    ends = set()
    for seed in range(SEEDS):
        chance = random.Random(seed)
        fails = {one for one in steps if chance.random() < chance.choice((0.02, 0.2, 0.6))}
        found = played(plan, fails)
        assert found == performed(plan, fails), f"seed {seed}"
        ends.add(sum(map(len, found[0])))
    assert len(ends) > 2, "the seeds must produce different outcomes"
