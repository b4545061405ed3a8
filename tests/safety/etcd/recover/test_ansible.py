"""How playbook output is turned into step results and member facts."""

import json
from collections.abc import Mapping
from pathlib import Path

import pytest

from stressor.access.ssh.base import Remote
from stressor.base.errors import RemoteError
from stressor.base.model.hosts import Host
from stressor.safety.etcd.recover.ansible import AnsibleTransport, build_playbook_command, parse_playbook_members
from stressor.safety.etcd.recover.model import SCRIPT_PATH, RecoveryLevel, RecoveryOptions
from stressor.safety.etcd.recover.step_runner import SshStepRunner, StepResult, StepState
from stressor.safety.etcd.recover.steps import StepBuilder
from tests.support import etcd_clusters

BUILDER = StepBuilder(RecoveryOptions("prod", "r1"), RecoveryLevel.RESTART_ALL)
DONE = {"rc": 0, "stdout": "noise\r\nstressor-recover r1 start done started\r\n"}


def forbid_ssh(host: Host, route: int) -> Remote:
    raise AssertionError(f"{host.name} must be reached through Ansible, not over route {route}")


def run_start_step(answers: Mapping[str, object] | None) -> list[StepResult]:
    """Run `start` on three hosts with a playbook that writes `answers`."""
    calls = []

    def play(name: str, variables: Mapping[str, str], hosts: int, limit_s: float) -> str:
        plan = json.loads(Path(variables["stressor_plan"]).read_text())
        calls.append((name, variables["stressor_confirm"], plan["hosts"], hosts, limit_s))
        if answers is not None:
            document = {"schema_version": 1, "hosts": answers}
            Path(variables["stressor_answers"]).write_text(json.dumps(document))
        return "ansible-runner ended with 2: no hosts matched"

    runner = AnsibleTransport(play).create_step_runner("prod", SshStepRunner((), forbid_ssh, SCRIPT_PATH))
    results = runner.run_steps([BUILDER.start_unit(etcd_clusters.down(host)) for host in etcd_clusters.HOSTS], 9.0)
    assert calls == [("etcd-recover", "prod", ["n1", "n2", "n3"], 3, 39.0)]
    return list(results)


def test_step_is_done_only_if_the_script_confirms_it() -> None:
    lost = {"unreachable": True, "msg": "Connection timed out"}
    late = {"failed": True, "msg": "The raw action failed to execute in the expected time frame"}
    answers = {"n1": {"start": DONE}, "n2": {"carry": lost}, "n3": {"start": late}}
    first, second, third = run_start_step(answers)
    assert (first.state, first.detail) == (StepState.DONE, "started")
    assert (second.state, second.detail) == (StepState.UNREACHABLE, "silent: Connection timed out")
    assert third.state is StepState.UNKNOWN


def test_i4_playbook_without_output_gives_unknown() -> None:
    for item in run_start_step(None):
        assert item.state is StepState.UNKNOWN
        assert "no hosts matched" in item.detail


def test_failed_playbook_gives_facts_with_only_a_problem() -> None:
    transport = AnsibleTransport(lambda *_: "ansible-runner ended with 4: unreachable")
    (facts,) = transport.collect_facts([Host("n1", ())])
    assert facts.problem.startswith("ansible-runner ended with 4")
    assert facts.processes is None
    with pytest.raises(RemoteError, match="no output"):
        transport.collect_facts()


def test_members_are_the_hosts_with_etcd_variables() -> None:
    where = {"etcd_data_dir": "/d", "etcd_metrics_url": ""}
    nowhere = {"etcd_data_dir": "", "etcd_metrics_url": ""}
    document = {"schema_version": 1, "hosts": {}, "members": {"cp": nowhere, "etcd1": where}}
    assert [item.host for item in parse_playbook_members(json.dumps(document), {})] == ["etcd1"]
    document["members"] = {"cp": nowhere}
    assert [item.host for item in parse_playbook_members(json.dumps(document), {})] == ["cp"]
    assert [item.host for item in parse_playbook_members(json.dumps(document), {"x": None})] == ["x"]


def test_query_command_uses_the_inventory_variables() -> None:
    variables = {"etcd_data_dir": "/var/lib/etcd", "etcd_metrics_url": "http://127.0.0.1:2381/metrics"}
    text = json.dumps({"schema_version": 1, "hosts": {"n1": {}}, "members": {"n1": variables}})
    line = build_playbook_command("member", text)
    assert "/var/lib/etcd" in line
    assert "http://127.0.0.1:2381 " in line
    with pytest.raises(ValueError, match="whatever"):
        build_playbook_command("whatever", text)
