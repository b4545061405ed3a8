"""How playbook output is turned into step results and member facts."""

import json
from collections.abc import Mapping
from pathlib import Path

import pytest

from stressor.core.ladder import SCRIPT_PATH, Options, Rung
from stressor.core.steps import Hand
from stressor.engine.played import Stagehand, command, members
from stressor.engine.recover_crew import Crew, StepEnded, StepState
from stressor.errors import RemoteError
from stressor.model import Host
from stressor.remote.base import Remote
from tests.recovery import clusters as c

HAND = Hand(Options("prod", "r1"), Rung.RESTART_ALL)
DONE = {"rc": 0, "stdout": "noise\r\nstressor-recover r1 start done started\r\n"}


def nobody(host: Host, route: int) -> Remote:
    raise AssertionError(f"{host.name} must be reached through Ansible, not over route {route}")


def started(answers: Mapping[str, object] | None) -> list[StepEnded]:
    """Run `start` on three hosts with a playbook that writes `answers`."""
    asked = []

    def play(name: str, variables: Mapping[str, str], hosts: int, limit_s: float) -> str:
        plan = json.loads(Path(variables["stressor_plan"]).read_text())
        asked.append((name, variables["stressor_confirm"], plan["hosts"], hosts, limit_s))
        if answers is not None:
            document = {"schema_version": 1, "hosts": answers}
            Path(variables["stressor_answers"]).write_text(json.dumps(document))
        return "ansible-runner ended with 2: no hosts matched"

    crew = Stagehand(play).crew("prod", Crew((), nobody, SCRIPT_PATH))
    ended = crew.work([HAND.start(c.down(host)) for host in c.HOSTS], 9.0)
    assert asked == [("etcd-recover", "prod", ["n1", "n2", "n3"], 3, 39.0)]
    return list(ended)


def test_only_the_scripts_own_word_counts() -> None:
    lost = {"unreachable": True, "msg": "Connection timed out"}
    late = {"failed": True, "msg": "The raw action failed to execute in the expected time frame"}
    answers = {"n1": {"start": DONE}, "n2": {"carry": lost}, "n3": {"start": late}}
    first, second, third = started(answers)
    assert (first.state, first.detail) == (StepState.DONE, "started")
    assert (second.state, second.detail) == (StepState.UNREACHABLE, "silent: Connection timed out")
    assert third.state is StepState.UNKNOWN


def test_i4_a_playbook_that_brought_nothing_proves_nothing() -> None:
    for one in started(None):
        assert one.state is StepState.UNKNOWN
        assert "no hosts matched" in one.detail


def test_a_look_that_fails_makes_nobody_healthy() -> None:
    hand = Stagehand(lambda *_: "ansible-runner ended with 4: unreachable")
    (own,) = hand.look([Host("n1", ())])
    assert own.problem.startswith("ansible-runner ended with 4")
    assert own.processes is None
    with pytest.raises(RemoteError, match="no output"):
        hand.look()


def test_members_are_those_whose_etcd_the_inventory_names() -> None:
    where = {"etcd_data_dir": "/d", "etcd_metrics_url": ""}
    nowhere = {"etcd_data_dir": "", "etcd_metrics_url": ""}
    document = {"schema_version": 1, "hosts": {}, "members": {"cp": nowhere, "etcd1": where}}
    assert [one.host for one in members(json.dumps(document), {})] == ["etcd1"]
    document["members"] = {"cp": nowhere}
    assert [one.host for one in members(json.dumps(document), {})] == ["cp"]
    assert [one.host for one in members(json.dumps(document), {"x": None})] == ["x"]


def test_a_question_stands_on_the_answers_before_it() -> None:
    own = {"etcd_data_dir": "/var/lib/etcd", "etcd_metrics_url": "http://127.0.0.1:2381/metrics"}
    text = json.dumps({"schema_version": 1, "hosts": {"n1": {}}, "members": {"n1": own}})
    line = command("member", text)
    assert "/var/lib/etcd" in line
    assert "http://127.0.0.1:2381 " in line
    with pytest.raises(ValueError, match="whatever"):
        command("whatever", text)
