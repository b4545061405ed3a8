"""The verdicts of diagnose, recover and maintenance claim only what was checked (I12)."""

import json
from dataclasses import replace

import pytest

from stressor.access.ssh.base import Completed, TimedOut
from stressor.safety.abort.cli import abort as abort_command
from stressor.safety.etcd.diagnose.render import render_diagnosis_json, render_diagnosis_text
from stressor.safety.etcd.maintenance.planner import MaintenanceOperation, plan_maintenance
from stressor.safety.etcd.maintenance.render import render_status_json, render_status_text
from stressor.safety.etcd.model.readings import Certificate, FilesystemSpace, KeyValueHash, ListedMember, RequestResult
from stressor.safety.etcd.recover import service
from stressor.safety.etcd.recover.model import RecoveryLevel, StepAction
from stressor.safety.etcd.recover.step_runner import evaluate_step
from stressor.safety.etcd.recover.target import EtcdTarget
from stressor.safety.guard.script import KILL_LIMIT_S
from tests.safety.etcd.cli.test_recover import NO_QUORUM, FakeTransport, make_request
from tests.support import etcd_clusters
from tests.support.etcd_members import MEMBER_LIST

WITH_LEARNER = (*MEMBER_LIST, ListedMember("255", "n4", ("https://10.0.0.4:2380",), is_learner=True))
TARGET = EtcdTarget("prod", (), ("--cluster", "prod"))


def make_cluster(members=MEMBER_LIST, **n2_changes):
    common = {"hashes": (KeyValueHash(9, 1),), "members": members, "storage": FilesystemSpace(2**32)}
    n1, n2, n3 = (etcd_clusters.healthy(host, **common) for host in etcd_clusters.HOSTS)
    return n1, replace(n2, **n2_changes), n3


def make_abort_outcome(verdict, state, other_hosts=()):
    document = {"verdict": verdict, "hosts": [{"host": "w1", "state": state, "proven": False}]}
    document["scope"] = {"hosts_without_known_run": other_hosts}
    return Completed(4, json.dumps(document).encode(), b"", 1.0)


HEALTHY = make_cluster()
CLEAN = Completed(0, b"", b"", 1.0)
SURVIVORS = make_abort_outcome("fail", "SURVIVORS")
UNREACHABLE = make_abort_outcome("unknown", "UNREACHABLE")
DEAD_WORKER = make_abort_outcome("unknown", "UNREACHABLE", ["w1"])


class AbortingTransport(FakeTransport):
    """Answers each `stressor abort` with the next of `outcomes`."""

    def __init__(self, outcomes, *observations):
        super().__init__(*observations)
        self.outcomes, self.aborts = list(outcomes), []

    def run_steps(self, steps, remaining_s):
        results = super().run_steps(steps, remaining_s)
        if steps[0].action is not StepAction.ABORT:
            return results
        self.aborts.append(steps[0])
        return (evaluate_step(steps[0], self.outcomes.pop(0)),)


@pytest.fixture
def recover(tmp_path, capsys):
    def run(transport, target=TARGET, handler=service.run_recovery):
        handler(replace(make_request(tmp_path, transport), options=target.create_recovery_options()), True)
        return json.loads(capsys.readouterr().out)

    return run


@pytest.fixture(params=["diagnose", "status", "recover", "recover --confirm"])
def examine(request, recover):
    """Return a command's JSON for the given facts, with its text output under `text`."""

    def run(facts):
        args = (etcd_clusters.diagnose_facts(*facts), facts, None)
        if request.param == "diagnose":
            return {**json.loads(render_diagnosis_json(*args, 1.0)), "text": render_diagnosis_text(*args)}
        if request.param == "status":
            return {**json.loads(render_status_json(*args)), "text": render_status_text(*args)}
        handler = service.show_recovery_plan if request.param == "recover" else service.run_recovery
        return recover(FakeTransport(facts), handler=handler)

    return run


def parse_abort_options(step):
    return abort_command.make_context("abort", list(step.argv[4:])).params


def test_i12_fully_checked_cluster_names_its_hosts_and_has_no_warning(examine):
    output = examine(HEALTHY)
    assert (output["exit_code"], output["warnings"], output["scope"][0]) == (0, [], "etcd on n1, n2, n3")
    assert not any(text in output["text"] for text in ("warning", "not read", "not compared", "not examined"))


def test_i12_healthy_names_what_was_not_checked(examine):
    output = examine(make_cluster(WITH_LEARNER, hashes=(), log_tail=None, clock_offset_s=None))
    assert output["scope"][1:5] == [
        "members that were not examined: ff",
        "hashes not compared for n2: differing data would go unnoticed",
        "the data's origin was not checked: a rebuilt cluster would go unnoticed",
        "not read on n2: log, clock",
    ]
    assert all(line in output["text"] for line in output["scope"])
    assert "every member is healthy" not in output["text"]


def test_i12_healthy_omits_no_observed_failure(examine):
    expired = (Certificate("/pki/old.crt", 0.0, 60.0),)
    output = examine(
        make_cluster(readyz=RequestResult(False, 0.1, "no"), unit_state="activating", certificates=expired)
    )
    assert output["warnings"] == [
        "n2: kubelet.service is activating, expected active",
        "n2: /readyz failed: no",
        "n2: /pki/old.crt expired 1970-01-01 00:01 UTC: rotate it",
    ]
    assert output["text"].endswith("; see the warnings above\n")


def test_i12_one_healthy_host_of_three_is_not_a_healthy_cluster():
    output = json.loads(render_status_json(etcd_clusters.diagnose_facts(HEALTHY[0]), HEALTHY[:1], None))
    assert (output["exit_code"], output["scope"][:2]) == (6, ["etcd on n1", "members that were not examined: 16, 21"])


@pytest.mark.parametrize(("members", "text"), [(MEMBER_LIST, "member is"), (WITH_LEARNER, "member except ff")])
def test_i12_defragmentation_names_the_member_that_it_left_out(members, text):
    facts = make_cluster(members)
    options = etcd_clusters.OPTIONS.with_attempted({(RecoveryLevel.REPAIR, host) for host in etcd_clusters.HOSTS})
    decision = plan_maintenance(MaintenanceOperation.DEFRAG, facts, etcd_clusters.diagnose_facts(*facts), options)
    assert text in decision.reasons


def test_i12_recover_first_aborts_all_runs_although_it_knows_none(recover):
    transport = AbortingTransport([CLEAN], NO_QUORUM, HEALTHY)
    output = recover(transport)
    assert (output["verdict"], output["warnings"]) == ("recovered", [])
    assert transport.actions[:2] == [StepAction.ABORT, StepAction.CONTINUE]
    options = parse_abort_options(transport.aborts[0])
    assert (options["cluster"], options["run"], options["run_option"]) == ("prod", None, None)


def test_i12_recover_with_host_says_that_only_those_hosts_have_no_load(recover):
    transport = AbortingTransport([CLEAN], NO_QUORUM, HEALTHY)
    output = recover(transport, replace(TARGET, cli_args=("--host", "10.0.0.1")))
    assert parse_abort_options(transport.aborts[0])["hosts"] == ("10.0.0.1",)
    assert "only the hosts given with --host" in output["scope"][-1]


def test_i12_recover_leaves_load_on_a_healthy_cluster_and_says_so(recover):
    transport = FakeTransport(HEALTHY)
    assert "load was not checked" in recover(transport)["scope"]
    assert transport.actions == []


@pytest.mark.parametrize(
    ("outcomes", "is_run_known", "code", "warning"),
    [
        ([SURVIVORS, SURVIVORS], False, 4, "w1 (SURVIVORS)"),
        ([SURVIVORS, TimedOut("", 120.0, b"")], False, 4, "timed out"),
        ([Completed(4, b"{", b"", 1.0)] * 2, False, 4, "exit 4"),
        ([UNREACHABLE, UNREACHABLE], True, 4, "w1 (UNREACHABLE)"),
        ([SURVIVORS, DEAD_WORKER], True, 4, "w1 (UNREACHABLE)"),
        ([UNREACHABLE, UNREACHABLE], False, 0, "w1 (UNREACHABLE)"),
    ],
)
def test_i12_recovered_does_not_hide_a_failed_abort(recover, outcomes, is_run_known, code, warning):
    output = recover(AbortingTransport(outcomes, NO_QUORUM, HEALTHY), replace(TARGET, may_have_load=is_run_known))
    assert output["exit_code"] == code
    assert warning in output["warnings"][-1]
    assert ("stressor abort" in output["next_command"]) == (code == 4)


def test_crowded_host_gets_a_second_abort_with_time_for_its_scan(recover):
    transport = AbortingTransport([UNREACHABLE, CLEAN], NO_QUORUM, HEALTHY)
    output = recover(transport)
    assert (output["verdict"], output["warnings"]) == ("recovered", [])
    budget_s = parse_abort_options(transport.aborts[1])["budget"]
    assert KILL_LIMIT_S < budget_s < transport.aborts[1].limit_s - KILL_LIMIT_S


@pytest.mark.parametrize("handler", [service.run_recovery, service.show_recovery_plan])
def test_precautionary_abort_keeps_the_exit_code_of_a_refusal(recover, handler):
    transport = AbortingTransport([UNREACHABLE] * 2, tuple(map(etcd_clusters.unreachable, etcd_clusters.HOSTS)))
    assert recover(transport, handler=handler)["exit_code"] == 3


def test_i12_member_that_fails_again_during_the_monitoring_is_not_recovered(recover):
    relapse = (etcd_clusters.down("n1"), *HEALTHY[1:])
    output = recover(AbortingTransport([CLEAN], NO_QUORUM, HEALTHY, relapse, HEALTHY))
    assert (output["exit_code"], output["warnings"]) == (4, ["n1 during the monitoring: down"])


def test_i12_dead_worker_outside_the_run_is_named_and_keeps_the_exit_code(recover):
    transport = AbortingTransport([DEAD_WORKER] * 2, NO_QUORUM, HEALTHY)
    output = recover(transport, replace(TARGET, may_have_load=True))
    assert (output["exit_code"], len(transport.aborts)) == (0, 1)
    assert "except w1" in output["scope"][-1]
    assert "not checked on w1" in output["warnings"][-1]
    options = parse_abort_options(transport.aborts[0])
    assert (options["budget"], options["other_hosts_budget"]) == (60, 5)


def test_first_abort_has_time_for_a_slow_login_and_a_crowded_host(recover):
    transport = AbortingTransport([CLEAN], NO_QUORUM, HEALTHY)
    recover(transport)
    assert parse_abort_options(transport.aborts[0])["budget"] > 7 + 15


@pytest.mark.parametrize("facts", [NO_QUORUM, tuple(map(etcd_clusters.unreachable, etcd_clusters.HOSTS))])
def test_failed_or_refused_recovery_repeats_the_abort_once_in_full(recover, facts):
    transport = AbortingTransport([DEAD_WORKER] * 2, facts)
    assert recover(transport)["exit_code"] != 0
    assert len(transport.aborts) == 2
    options = parse_abort_options(transport.aborts[1])
    assert options["budget"] > KILL_LIMIT_S
    assert options["other_hosts_budget"] is None


def test_repeated_abort_stays_within_the_budget_of_the_recovery(tmp_path):
    transport = AbortingTransport([DEAD_WORKER] * 2, NO_QUORUM, HEALTHY)
    request = replace(make_request(tmp_path, transport), options=TARGET.create_recovery_options(), budget_s=20.0)
    service.run_recovery(request, True)
    assert parse_abort_options(transport.aborts[1])["budget"] <= 20
