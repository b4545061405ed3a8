"""Member replacement: preconditions, step order and resumption."""

from dataclasses import replace
from typing import Any

import pytest

from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.model.readings import Distro, FilesystemSpace, KeyValueHash, ListedMember, MemberIdentity
from stressor.safety.etcd.recover.model import (
    Barrier,
    NoActionNeeded,
    RecoveryDecision,
    RecoveryLevel,
    RecoveryPlan,
    RecoveryRefusal,
    StepAction,
)
from stressor.safety.etcd.recover.verification import find_replacement_problems
from tests.support import etcd_clusters
from tests.support.etcd_members import MEMBER_LIST, make_status
from tests.support.recovery_invariants import find_violations

FILES, ASKED = etcd_clusters.FILES, etcd_clusters.REPLACE_OPTIONS
IDENTITY = MemberIdentity("22", "n2", ("https://10.0.0.2:2380",))
NEW = ListedMember("77", "", IDENTITY.peer_urls, is_learner=True)
MANIFEST = etcd_clusters.damaged("n2").manifest


def make_damaged(distro: Distro = Distro.KUBEADM, **changes: Any) -> MemberFacts:
    return etcd_clusters.damaged("n2", distro, **changes)


def decide_and_verify(*facts: MemberFacts, **changes: Any) -> tuple[RecoveryDecision, ...]:
    options = {**ASKED, **changes}
    decisions = etcd_clusters.decide(*facts, **options)
    findings = etcd_clusters.diagnose_facts(*facts).members
    assert find_violations(facts, findings, replace(etcd_clusters.OPTIONS, **options), decisions) == []
    return decisions


def expect_plan(*facts: MemberFacts, **changes: Any) -> RecoveryPlan:
    first = decide_and_verify(*facts, **changes)[0]
    assert isinstance(first, RecoveryPlan), first
    assert first.level is RecoveryLevel.REPLACE
    return first


def get_refusal_text(*facts: MemberFacts, **changes: Any) -> str:
    """Assert that no replacement is planned, and return the refusal's reasons."""
    decisions = decide_and_verify(*facts, **changes)
    plans = [item.level for item in decisions if isinstance(item, RecoveryPlan)]
    assert RecoveryLevel.REPLACE not in plans
    assert isinstance(decisions[-1], RecoveryRefusal)
    return " | ".join(decisions[-1].reasons)


def list_actions(plan: RecoveryPlan) -> list[tuple[str, StepAction]]:
    return [(step.host, step.action) for step in plan.steps]


ALL_STEPS = [
    ("", StepAction.SNAPSHOT),
    ("n2", StepAction.PROBE),
    ("n2", StepAction.HOLD),
    ("n2", StepAction.PREPARE),
    ("n2", StepAction.HALT),
    ("n1", StepAction.READ),
    ("n3", StepAction.READ),
    ("n1", StepAction.REMOVE),
    ("n2", StepAction.ASIDE),
    ("n1", StepAction.ADD),
    ("n2", StepAction.START),
    ("n1", StepAction.PROMOTE),
    ("n2", StepAction.READ),
    ("n2", StepAction.FINISH),
    ("n2", StepAction.RELEASE),
]


@pytest.mark.parametrize("distro", [Distro.KUBEADM, Distro.SYSTEMD])
def test_steps_run_in_the_order_verify_remove_move_add(distro: Distro) -> None:
    facts = (
        etcd_clusters.with_certificate("n1", distro),
        make_damaged(distro, client_files=FILES),
        etcd_clusters.with_certificate("n3", distro),
    )
    assert list_actions(expect_plan(*facts)) == ALL_STEPS


def test_replacement_needs_yes() -> None:
    (refusal,) = decide_and_verify(
        etcd_clusters.with_certificate("n1"), make_damaged(), etcd_clusters.with_certificate("n3"), yes=False
    )
    assert isinstance(refusal, RecoveryRefusal)
    assert refusal.next_command == "stressor recover --yes --set-aside n2"
    assert refusal.code == "replacement-needs-yes"


def test_load_is_stopped_first() -> None:
    first = decide_and_verify(
        etcd_clusters.with_certificate("n1"),
        make_damaged(),
        etcd_clusters.with_certificate("n3"),
        abort=("stressor", "abort"),
    )[0]
    assert isinstance(first, RecoveryPlan)
    assert first.level is RecoveryLevel.ABORT


def test_second_replacement_in_one_recovery_is_refused() -> None:
    """A second replacement needs a new diagnosis and a new confirmation."""
    members = (etcd_clusters.with_certificate("n1"), make_damaged(), etcd_clusters.with_certificate("n3"))
    attempted = frozenset({(RecoveryLevel.REPLACE, "n2"), (RecoveryLevel.REPLACE, "")})
    assert decide_and_verify(*members, attempted=attempted)[-1].code == "replacement-already-attempted"
    assert "only one replacement" in get_refusal_text(*members, attempted=attempted)


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"manifest": None}, "unit, manifest or data directory is unknown"),
        ({"unit": None}, "unit, manifest or data directory is unknown"),
        ({"data_dir": None}, "unit, manifest or data directory is unknown"),
        ({"storage": None}, "free disk space or db size is unknown"),
        ({"storage": FilesystemSpace(2**24)}, "16 MiB free, 19 MiB needed"),
    ],
)
def test_missing_fact_or_low_disk_space_is_refused(changes: dict[str, Any], reason: str) -> None:
    assert reason in get_refusal_text(
        etcd_clusters.with_certificate("n1"), make_damaged(**changes), etcd_clusters.with_certificate("n3")
    )


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"client_files": None}, "of the other members are unknown"),
        ({"status": ()}, "of the other members are unknown"),
        ({"linearizable": ()}, "other members are unhealthy: n3 ("),
        ({"clock_offset_s": 30.0}, "other members are unhealthy: n3 ("),
    ],
)
def test_unknown_or_unhealthy_peer_is_refused(changes: dict[str, Any], reason: str) -> None:
    assert reason in get_refusal_text(
        etcd_clusters.with_certificate("n1"), make_damaged(), etcd_clusters.with_certificate("n3", **changes)
    )


def make_peers(*rows: ListedMember) -> tuple[MemberFacts, MemberFacts]:
    return etcd_clusters.with_certificate("n1", members=rows), etcd_clusters.with_certificate("n3", members=rows)


@pytest.mark.parametrize(
    ("rows", "reason"),
    [
        ((*MEMBER_LIST, ListedMember("44", "n4", ("https://10.0.0.4:2380",))), "2 entries of the member list"),
        ((MEMBER_LIST[0], replace(MEMBER_LIST[1], is_learner=True), MEMBER_LIST[2]), "1 entries of the member list"),
        ((replace(MEMBER_LIST[0], is_learner=True), *MEMBER_LIST[1:]), "a quorum needs 2 of 2 members"),
        ((MEMBER_LIST[0], replace(MEMBER_LIST[1], name="n2 --x"), MEMBER_LIST[2]), "unsupported characters"),
        ((MEMBER_LIST[0], replace(MEMBER_LIST[1], name=""), MEMBER_LIST[2]), "unsupported characters"),
        (
            (MEMBER_LIST[0], replace(MEMBER_LIST[1], peer_urls=("https://a$b:1",)), MEMBER_LIST[2]),
            "unsupported characters",
        ),
        ((MEMBER_LIST[0], MEMBER_LIST[2]), "0 entries of the member list"),
    ],
)
def test_ambiguous_or_unsafe_member_list_is_refused(rows: tuple[ListedMember, ...], reason: str) -> None:
    first, last = make_peers(*rows)
    assert reason in get_refusal_text(first, make_damaged(), last)


def test_two_damaged_members_are_refused() -> None:
    """Three of five hold the quorum, but a fault on two members may also affect a third."""
    five = (
        etcd_clusters.with_certificate("n1"),
        make_damaged(),
        etcd_clusters.with_certificate("n3"),
        etcd_clusters.damaged("n4"),
        etcd_clusters.with_certificate("n5"),
    )
    assert "other members are unhealthy: n4 (" in get_refusal_text(*five)


def test_replacement_needs_a_snapshot_or_a_reason_to_skip_it() -> None:
    members = (etcd_clusters.with_certificate("n1"), make_damaged(), etcd_clusters.with_certificate("n3"))
    assert "--accept 'snapshot=REASON'" in get_refusal_text(*members, snapshot=())
    plan = expect_plan(*members, snapshot=(), no_snapshot="taken an hour ago")
    assert StepAction.SNAPSHOT not in {step.action for step in plan.steps}
    assert "no snapshot is taken first: taken an hour ago" in plan.notes


@pytest.mark.parametrize("distro", [Distro.RKE2, Distro.K3S])
def test_rke2_and_k3s_get_manual_replacement_steps(distro: Distro) -> None:
    facts = (
        etcd_clusters.with_certificate("n1", distro),
        make_damaged(distro),
        etcd_clusters.with_certificate("n3", distro),
    )
    last = decide_and_verify(*facts)[-1]
    assert isinstance(last, RecoveryRefusal)
    assert last.code == "replacement-unsupported"
    assert "regenerates etcd's flags at each start" in last.reasons[1]
    assert [item.command for item in last.manual_steps][:2] == [
        f"systemctl stop {etcd_clusters.DISTRO_FACTS[distro]['unit']}",
        "etcdctl member remove 16",
    ]
    port = 9345 if distro is Distro.RKE2 else 6443
    assert last.manual_steps[-2].command == f"server: https://A_HEALTHY_HOST:{port}"


def test_new_member_joins_with_the_future_member_list() -> None:
    plan = expect_plan(etcd_clusters.with_certificate("n1"), make_damaged(), etcd_clusters.with_certificate("n3"))
    argv = next(step.argv for step in plan.steps if step.action is StepAction.ASIDE)
    urls = {f"n{n}=https://10.0.0.{n}:2380" for n in (1, 2, 3)}
    assert set(argv[-1].split(",")) == urls
    assert argv[4:8] == ("pod", "/etc/kubernetes/manifests/etcd.yaml", "/etc/kubernetes/stressor", "/var/lib/etcd")


def test_promotion_wait_grows_with_the_db_size() -> None:
    plan = expect_plan(etcd_clusters.with_certificate("n1"), make_damaged(), etcd_clusters.with_certificate("n3"))
    (stage,) = [item for item in plan.stages if item.barrier is Barrier.VOTING]
    assert stage.wait_s == pytest.approx(301.6)


def test_membership_changes_go_to_the_leader() -> None:
    leading = (make_status("n3", version="3.6.5", leader="33"),)
    plan = expect_plan(
        etcd_clusters.with_certificate("n1", status=(make_status("n1", leader="33"),)),
        make_damaged(),
        etcd_clusters.with_certificate("n3", status=leading),
    )
    assert ("n3", StepAction.REMOVE) in list_actions(plan)


def test_resume_after_removal_skips_the_snapshot() -> None:
    """No member lists it any more, so only the marker file identifies it."""
    first, last = make_peers(MEMBER_LIST[0], MEMBER_LIST[2])
    plan = expect_plan(first, make_damaged(log_tail=(), replacing=IDENTITY), last)
    assert list_actions(plan) == ALL_STEPS[1:]


def test_resume_after_add_only_starts_and_promotes() -> None:
    """The data now belongs to the new member and is not moved again."""
    first, last = make_peers(MEMBER_LIST[0], NEW, MEMBER_LIST[2])
    plan = expect_plan(first, make_damaged(log_tail=(), replacing=IDENTITY, client_files=FILES), last)
    assert list_actions(plan) == [("n2", StepAction.HOLD), *ALL_STEPS[-5:]]


def test_resume_after_promotion_finishes_without_moving_data() -> None:
    row = replace(NEW, name="n2", is_learner=False)
    first, last = make_peers(MEMBER_LIST[0], row, MEMBER_LIST[2])
    member = etcd_clusters.with_certificate("n2", replacing=IDENTITY, members=first.members, manifest=MANIFEST)
    plan = expect_plan(first, replace(member, status=(make_status("n2", member_id="77"),)), last)
    assert StepAction.FINISH in {step.action for step in plan.steps}
    assert StepAction.ASIDE not in {step.action for step in plan.steps}


def test_marker_is_ignored_before_the_removal() -> None:
    """Nothing is lost yet, so the current state decides and the marker is ignored."""
    members = (
        etcd_clusters.with_certificate("n1"),
        make_damaged(replacing=IDENTITY),
        etcd_clusters.with_certificate("n3"),
    )
    assert list_actions(expect_plan(*members)) == ALL_STEPS
    first = decide_and_verify(
        etcd_clusters.with_certificate("n1"),
        make_damaged(log_tail=(), replacing=IDENTITY),
        etcd_clusters.with_certificate("n3"),
    )[0]
    assert isinstance(first, RecoveryPlan)
    assert first.level is RecoveryLevel.RESTART_ONE


def test_fault_on_another_member_comes_before_resuming() -> None:
    """One of five members was removed and has no data. A fault on another member takes priority."""
    rows = (MEMBER_LIST[0], *(ListedMember(str(n), f"n{n}", (f"https://10.0.0.{n}:2380",)) for n in (3, 4, 5)))
    ids = {"n1": "11", "n3": "3", "n4": "4", "n5": "5"}
    healthy = [
        etcd_clusters.with_certificate(
            name, members=rows, status=(make_status(name, member_id=ident, version="3.6.5"),)
        )
        for name, ident in ids.items()
    ]
    emptied = make_damaged(log_tail=(), replacing=IDENTITY)
    assert expect_plan(*healthy, emptied).hosts == ("n2",)
    decisions = decide_and_verify(*healthy[:3], etcd_clusters.stopped("n5"), emptied)
    assert next(item.level for item in decisions if isinstance(item, RecoveryPlan)) is RecoveryLevel.REVIVE


def test_resume_is_refused_if_the_member_list_changed() -> None:
    first, last = make_peers(MEMBER_LIST[0], replace(NEW, peer_urls=("https://10.0.0.9:2380",)), MEMBER_LIST[2])
    reasons = get_refusal_text(first, make_damaged(log_tail=(), replacing=IDENTITY), last)
    assert "the member list has changed since its replacement was started" in reasons


def test_a_finished_replacement_leaves_nothing_to_do() -> None:
    assert decide_and_verify(*(etcd_clusters.with_certificate(host) for host in etcd_clusters.HOSTS)) == (
        NoActionNeeded("every member is healthy"),
    )


@pytest.mark.parametrize(
    ("changes", "problems"),
    [
        ({}, ()),
        ({"members": MEMBER_LIST[:2]}, ("the cluster has 2 voters, expected 3",)),
        ({"status": (make_status("n1", cluster_id="c2"),)}, ("the cluster id changed",)),
        ({"hashes": (KeyValueHash(5, 2),)}, ("the members' data differs",)),
    ],
)
def test_changed_voters_cluster_id_or_data_are_reported(changes: dict[str, Any], problems: tuple[str, ...]) -> None:
    before = (etcd_clusters.with_certificate("n1"), make_damaged(), etcd_clusters.with_certificate("n3"))
    same: Any = {"hashes": (KeyValueHash(5, 1),)}
    renewed = replace(etcd_clusters.with_certificate("n1", **same), **changes)
    others = [replace(etcd_clusters.with_certificate(host, **same), members=renewed.members) for host in ("n2", "n3")]
    assert find_replacement_problems(before, (renewed, *others)) == problems
