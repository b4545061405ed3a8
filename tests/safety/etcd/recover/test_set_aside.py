"""What `stressor recover` plans for a member that has lost the cluster's data."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from stressor.safety.etcd.diagnose.member_data import classify_members
from stressor.safety.etcd.model.facts import DataKind
from stressor.safety.etcd.model.readings import Alarm, Distro, KeyValueHash, MemberIdentity
from stressor.safety.etcd.recover.advice import check_next_steps
from stressor.safety.etcd.recover.model import NoActionNeeded, RecoveryLevel
from stressor.safety.etcd.recover.render import format_recovery_next_step
from stressor.safety.etcd.recover.service import RecoveryRequest
from tests.support.etcd_clusters import OPTIONS, REPLACE_OPTIONS, decide, diagnose_facts
from tests.support.lost_data import UID, SimulatedMember, collect_facts, probe_member

N1, N2, N3 = map(SimulatedMember, ("n1", "n2", "n3"))
FOREIGN = replace(N2, kind=DataKind.OTHER_CLUSTER)
EMPTY = replace(N2, kind=DataKind.EMPTY, is_running=False, has_files=False)


def decide_with_names(facts, *names, **options):
    return decide(*facts, **REPLACE_OPTIONS, set_aside=frozenset(names), **options)[0]


def list_actions(plan):
    return " ".join(stage.steps[0].action for stage in plan.stages)


@pytest.mark.parametrize("member", [FOREIGN, replace(FOREIGN, is_running=False), replace(EMPTY, is_running=True)])
def test_i7_other_data_is_set_aside_only_by_name(member):
    facts = collect_facts((N1, member, N3))
    refusal = decide_with_names(facts)
    assert refusal.code == "set-aside-required"
    command = format_recovery_next_step(refusal, replace(OPTIONS, yes=True))
    assert command == "stressor recover --cluster prod --yes --set-aside n2"
    assert "--replace-cluster" in " ".join(decide_with_names(facts, "n2").reasons)


def test_name_without_yes_is_refused():
    refusal = decide(*collect_facts((N1, FOREIGN, N3)), set_aside=frozenset({"n2"}), no_snapshot="test")[0]
    assert (refusal.code, refusal.next_command) == ("replacement-needs-yes", "stressor recover --yes")


@pytest.mark.parametrize(("distro", "stop"), [(Distro.KUBEADM, "end halt end-api"), (Distro.SYSTEMD, "end halt")])
def test_running_member_is_killed_after_its_peers_have_served(distro, stop):
    plan = decide_with_names(collect_facts((N1, FOREIGN, N3), distro), "n2")
    assert f"prepare read stop {stop} read remove aside add" in list_actions(plan)
    assert ("restart every API server" in " ".join(plan.notes)) is (distro is Distro.SYSTEMD)


def test_stopped_empty_member_needs_no_name_and_nothing_is_killed():
    assert "prepare halt read remove" in list_actions(decide_with_names(collect_facts((N1, EMPTY, N3))))


def test_i7_process_without_the_db_lock_is_not_killed():
    first, foreign, last = collect_facts((N1, FOREIGN, N3))
    assert "stop halt" in list_actions(decide_with_names((first, replace(foreign, lock_owner=None), last), "n2"))


@pytest.mark.parametrize("name", ["n1", "n3", "typo"])
def test_i11_name_of_a_host_that_is_not_lost_is_refused(name):
    facts = collect_facts((N1, FOREIGN, replace(N3, kind=DataKind.UNKNOWN)))
    refusal = decide_with_names(facts, "n2", name)
    assert (refusal.code, refusal.next_command) == ("set-aside-not-lost", "stressor diagnose")


def test_named_member_that_has_recovered_needs_no_action():
    assert isinstance(decide_with_names(collect_facts((N1, N2, N3)), "n2"), NoActionNeeded)


def test_recovery_continues_after_the_named_member_is_replaced():
    facts = collect_facts((N1, N2, replace(N3, is_running=False)))
    plan = decide_with_names(facts, "n2", attempted=frozenset({(RecoveryLevel.REPLACE, "n2")}))
    assert (plan.level, plan.hosts) == (RecoveryLevel.RESTART_ONE, ("n3",))


def test_interrupted_replacement_of_a_running_member_still_needs_its_name():
    first, foreign, last = collect_facts((N1, FOREIGN, N3))
    peers = [replace(peer, members=(N1.entry, N3.entry)) for peer in (first, last)]
    facts = (*peers, replace(foreign, replacing=MemberIdentity("22", "n2", N2.entry.peer_urls)))
    assert decide_with_names(facts).code == "set-aside-required"
    assert "stop end halt" in list_actions(decide_with_names(facts, "n2"))


def test_missing_data_directory_is_refused_with_the_command_that_creates_it():
    first, empty, last = collect_facts((N1, EMPTY, N3))
    refusal = decide_with_names((first, replace(empty, storage=None), last), "n2")
    assert refusal.code == "data-dir-missing"
    assert "mkdir -m 0700 /var/lib/etcd" in refusal.next_command


def test_data_directory_with_another_path_in_the_pod_gets_manual_steps():
    first, empty, last = collect_facts((N1, EMPTY, N3))
    assert decide_with_names((first, replace(empty, pod_data_dir="/data"), last)).code == "replacement-unsupported"


@pytest.mark.parametrize("third", [N3, replace(EMPTY, host="n3")])
def test_snapshot_comes_first_while_a_member_serves_from_deleted_files(third):
    first, *others = collect_facts((N1, EMPTY, third))
    facts = (replace(first, has_db=False), *others)
    next_step = format_recovery_next_step(decide_with_names(facts, "n2"), OPTIONS)
    assert next_step.startswith("stressor etcd snapshot --cluster prod,")
    assert check_next_steps(diagnose_facts(*facts), facts, "prod").next_command.startswith("stressor etcd snapshot")


def test_quorum_that_needs_a_lost_member_does_not_prevent_the_restore():
    serving = collect_facts((N1, N2, N3))[0]
    _, *lost = collect_facts((N1, FOREIGN, replace(EMPTY, host="n3")))
    assert decide(serving, *lost)[0].next_command.endswith("stressor etcd restore --set-aside n2 --set-aside n3")
    assert decide(serving, *lost, majority_gone=True, confirmed_cluster="prod")[0].code == "restore-required"


@pytest.mark.parametrize(
    ("hashes", "alarms", "is_replaced"),
    [((1, 2, 1), (), True), ((1, 2, 3), (), False), ((1, 2, 1), (("22", Alarm.CORRUPT),), False)],
)
def test_divergent_member_is_replaced_only_if_a_majority_agrees_and_no_alarm_is_set(hashes, alarms, is_replaced):
    probed = []
    for member, value in zip((N1, N2, N3), hashes, strict=True):
        member_facts = probe_member(member, (N1, N2, N3), Distro.KUBEADM)
        probed.append(replace(member_facts, hashes=(KeyValueHash(500, value),), alarms=alarms))
    facts = classify_members(probed, UID)
    advice = check_next_steps(diagnose_facts(*facts), facts, "prod").next_command
    assert (advice == "stressor recover --yes --set-aside n2") is is_replaced
    assert decide_with_names(facts).code == ("set-aside-required" if is_replaced else "data-inconsistent")


def test_facts_from_a_transport_are_compared_with_the_known_uid(tmp_path):
    transport = SimpleNamespace(collect_facts=lambda _: (probe_member(FOREIGN, (FOREIGN,), Distro.KUBEADM),))
    request = RecoveryRequest((), OPTIONS, tmp_path, 0.0, 0.0, transport=transport, cluster_uid=UID)
    assert request.collect_facts(True)[0].data.kind is DataKind.OTHER_CLUSTER
