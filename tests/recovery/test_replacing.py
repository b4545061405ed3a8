"""Member replacement: preconditions, step order and resumption."""

from dataclasses import replace
from typing import Any

import pytest

from stressor.core.ladder import Action, Decision, NotNeeded, Plan, Refusal, Rung, Until
from stressor.core.member import (
    Distro,
    Hash,
    ListedMember,
    MemberFacts,
    Seat,
    Storage,
)
from stressor.core.replacing import shortfalls
from tests.core.members import LIST, status
from tests.recovery import clusters as c
from tests.recovery.rules import broken_rules

FILES, ASKED = c.FILES, c.ASKED
SEAT = Seat("22", "n2", ("https://10.0.0.2:2380",))
NEW = ListedMember("77", "", SEAT.peer_urls, is_learner=True)
MANIFEST = c.damaged("n2").manifest


def bad(distro: Distro = Distro.KUBEADM, **changes: Any) -> MemberFacts:
    return c.damaged("n2", distro, **changes)


def decided(*facts: MemberFacts, **changes: Any) -> tuple[Decision, ...]:
    options = {**ASKED, **changes}
    decisions = c.decided(*facts, **options)
    found = c.diagnosed(*facts).members
    assert broken_rules(facts, found, replace(c.OPTIONS, **options), decisions) == []
    return decisions


def plan_of(*facts: MemberFacts, **changes: Any) -> Plan:
    first = decided(*facts, **changes)[0]
    assert isinstance(first, Plan), first
    assert first.rung is Rung.REPLACE
    return first


def why_not(*facts: MemberFacts, **changes: Any) -> str:
    """Assert that no replacement is planned, and return the refusal's reasons."""
    decisions = decided(*facts, **changes)
    plans = [one.rung for one in decisions if isinstance(one, Plan)]
    assert Rung.REPLACE not in plans
    assert isinstance(decisions[-1], Refusal)
    return " | ".join(decisions[-1].reasons)


def actions(plan: Plan) -> list[tuple[str, Action]]:
    return [(step.host, step.action) for step in plan.steps]


WHOLE = [
    ("", Action.SNAPSHOT),
    ("n2", Action.PROBE),
    ("n2", Action.HOLD),
    ("n2", Action.PREPARE),
    ("n2", Action.HALT),
    ("n1", Action.READ),
    ("n3", Action.READ),
    ("n1", Action.REMOVE),
    ("n2", Action.ASIDE),
    ("n1", Action.ADD),
    ("n2", Action.START),
    ("n1", Action.PROMOTE),
    ("n2", Action.READ),
    ("n2", Action.FINISH),
    ("n2", Action.RELEASE),
]


@pytest.mark.parametrize("distro", [Distro.KUBEADM, Distro.SYSTEMD])
def test_removed_then_moved_aside_then_added_and_nothing_before_it_is_proven(
    distro: Distro,
) -> None:
    facts = (c.known("n1", distro), bad(distro, client_files=FILES), c.known("n3", distro))
    assert actions(plan_of(*facts)) == WHOLE


def test_it_is_asked_for() -> None:
    (refusal,) = decided(c.known("n1"), bad(), c.known("n3"), yes=False)
    assert isinstance(refusal, Refusal)
    assert refusal.next_command == "stressor recover --yes"
    assert refusal.code == "replacement-needs-yes"


def test_load_is_ended_first() -> None:
    first = decided(c.known("n1"), bad(), c.known("n3"), abort=("stressor", "abort"))[0]
    assert isinstance(first, Plan)
    assert first.rung is Rung.ABORT


def test_one_replacement_in_a_recovery() -> None:
    """A second replacement needs a new diagnosis and a new confirmation."""
    whole = (c.known("n1"), bad(), c.known("n3"))
    gone = frozenset({(Rung.REPLACE, "n2"), (Rung.REPLACE, "")})
    assert decided(*whole, attempted=gone)[-1].code == "replacement-already-attempted"
    assert "only one replacement" in why_not(*whole, attempted=gone)


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"manifest": None}, "unit, manifest or data directory is unknown"),
        ({"unit": None}, "unit, manifest or data directory is unknown"),
        ({"data_dir": None}, "unit, manifest or data directory is unknown"),
        ({"storage": None}, "free disk space or db size is unknown"),
        ({"storage": Storage(2**24)}, "16 MiB free, 19 MiB needed"),
    ],
)
def test_what_is_not_known_of_it_is_no_yes(changes: dict[str, Any], reason: str) -> None:
    assert reason in why_not(c.known("n1"), bad(**changes), c.known("n3"))


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"client_files": None}, "of the other members are unknown"),
        ({"status": ()}, "of the other members are unknown"),
        ({"linearizable": ()}, "other members are unhealthy: n3 ("),
        ({"clock_offset_s": 30.0}, "other members are unhealthy: n3 ("),
    ],
)
def test_every_other_member_is_known_and_well(changes: dict[str, Any], reason: str) -> None:
    assert reason in why_not(c.known("n1"), bad(), c.known("n3", **changes))


def listing(*rows: ListedMember) -> tuple[MemberFacts, MemberFacts]:
    return c.known("n1", members=rows), c.known("n3", members=rows)


@pytest.mark.parametrize(
    ("rows", "reason"),
    [
        ((*LIST, ListedMember("44", "n4", ("https://10.0.0.4:2380",))), "2 entries of the member list"),
        ((LIST[0], replace(LIST[1], is_learner=True), LIST[2]), "1 entries of the member list"),
        ((replace(LIST[0], is_learner=True), *LIST[1:]), "the member list has a learner"),
        ((LIST[0], replace(LIST[1], name="n2 --x"), LIST[2]), "unsupported characters"),
        ((LIST[0], replace(LIST[1], name=""), LIST[2]), "unsupported characters"),
        ((LIST[0], replace(LIST[1], peer_urls=("https://a$b:1",)), LIST[2]), "unsupported characters"),
        ((LIST[0], LIST[2]), "0 entries of the member list"),
    ],
)
def test_whose_place_it_is_follows_from_all_others(rows: tuple[ListedMember, ...], reason: str) -> None:
    first, last = listing(*rows)
    assert reason in why_not(first, bad(), last)


def test_a_second_bad_member_keeps_both() -> None:
    """Three of five hold the quorum, but a fault on two members may also affect a third."""
    five = (c.known("n1"), bad(), c.known("n3"), c.damaged("n4"), c.known("n5"))
    assert "other members are unhealthy: n4 (" in why_not(*five)


def test_a_snapshot_comes_first_or_a_reason_in_writing() -> None:
    whole = (c.known("n1"), bad(), c.known("n3"))
    assert "--accept 'snapshot=REASON'" in why_not(*whole, snapshot=())
    plan = plan_of(*whole, snapshot=(), no_snapshot="taken an hour ago")
    assert Action.SNAPSHOT not in {step.action for step in plan.steps}
    assert "no snapshot is taken first: taken an hour ago" in plan.notes


@pytest.mark.parametrize("distro", [Distro.RKE2, Distro.K3S])
def test_who_writes_the_flags_anew_at_each_start_is_replaced_by_hand(distro: Distro) -> None:
    facts = (c.known("n1", distro), bad(distro), c.known("n3", distro))
    last = decided(*facts)[-1]
    assert isinstance(last, Refusal)
    assert last.code == "replacement-unsupported"
    assert "regenerates etcd's flags at each start" in last.reasons[1]
    assert [one.command for one in last.by_hand][:2] == [
        f"systemctl stop {c.CHANGES[distro]['unit']}",
        "etcdctl member remove 16",
    ]
    port = 9345 if distro is Distro.RKE2 else 6443
    assert last.by_hand[-2].command == f"server: https://A_HEALTHY_HOST:{port}"


def test_the_new_member_joins_with_the_list_that_there_will_be() -> None:
    plan = plan_of(c.known("n1"), bad(), c.known("n3"))
    words = next(step.argv for step in plan.steps if step.action is Action.ASIDE)
    urls = {f"n{n}=https://10.0.0.{n}:2380" for n in (1, 2, 3)}
    assert set(words[-1].split(",")) == urls
    assert words[4:8] == (
        "pod",
        "/etc/kubernetes/manifests/etcd.yaml",
        "/etc/kubernetes/stressor",
        "/var/lib/etcd",
    )


def test_a_vote_takes_as_long_as_the_copy_of_the_db() -> None:
    plan = plan_of(c.known("n1"), bad(), c.known("n3"))
    (stage,) = [one for one in plan.stages if one.until is Until.VOTING]
    assert stage.wait_s == pytest.approx(301.6)


def test_who_leads_is_asked_to_change_the_list() -> None:
    leading = (status("n3", version="3.6.5", leader="33"),)
    plan = plan_of(c.known("n1", status=(status("n1", leader="33"),)), bad(), c.known("n3", status=leading))
    assert ("n3", Action.REMOVE) in actions(plan)


def test_cut_off_after_it_was_removed() -> None:
    """No member lists it any more, so only the marker file identifies it."""
    first, last = listing(LIST[0], LIST[2])
    plan = plan_of(first, bad(log_tail=(), replacing=SEAT), last)
    assert actions(plan) == WHOLE[1:]


def test_cut_off_after_the_new_member_was_added() -> None:
    """The data now belongs to the new member and is not moved again."""
    first, last = listing(LIST[0], NEW, LIST[2])
    plan = plan_of(first, bad(log_tail=(), replacing=SEAT, client_files=FILES), last)
    assert actions(plan) == [("n2", Action.HOLD), *WHOLE[-5:]]


def test_cut_off_when_all_was_done_but_the_last_step() -> None:
    row = replace(NEW, name="n2", is_learner=False)
    first, last = listing(LIST[0], row, LIST[2])
    own = c.known("n2", replacing=SEAT, members=first.members, manifest=MANIFEST)
    plan = plan_of(first, replace(own, status=(status("n2", member_id="77"),)), last)
    assert Action.FINISH in {step.action for step in plan.steps}
    assert Action.ASIDE not in {step.action for step in plan.steps}


def test_cut_off_before_the_old_member_was_removed() -> None:
    """Nothing is lost yet, so the current state decides and the marker is ignored."""
    whole = (c.known("n1"), bad(replacing=SEAT), c.known("n3"))
    assert actions(plan_of(*whole)) == WHOLE
    first = decided(c.known("n1"), bad(log_tail=(), replacing=SEAT), c.known("n3"))[0]
    assert isinstance(first, Plan)
    assert first.rung is Rung.RESTART_ONE


def test_another_member_in_need_is_not_kept_waiting() -> None:
    """One of five members was removed and has no data. A fault on another member takes priority."""
    rows = (
        LIST[0],
        *(ListedMember(str(n), f"n{n}", (f"https://10.0.0.{n}:2380",)) for n in (3, 4, 5)),
    )
    ids = {"n1": "11", "n3": "3", "n4": "4", "n5": "5"}
    well = [
        c.known(name, members=rows, status=(status(name, member_id=ident, version="3.6.5"),))
        for name, ident in ids.items()
    ]
    sick = bad(log_tail=(), replacing=SEAT)
    assert plan_of(*well, sick).hosts == ("n2",)
    decisions = decided(*well[:3], c.stopped("n5"), sick)
    assert next(one.rung for one in decisions if isinstance(one, Plan)) is Rung.REVIVE


def test_a_place_that_somebody_else_has_taken_is_left_alone() -> None:
    first, last = listing(LIST[0], replace(NEW, peer_urls=("https://10.0.0.9:2380",)), LIST[2])
    told = why_not(first, bad(log_tail=(), replacing=SEAT), last)
    assert "the member list has changed since its replacement was started" in told


def test_a_finished_replacement_leaves_nothing_to_do() -> None:
    assert decided(*(c.known(host) for host in c.HOSTS)) == (NotNeeded("every member is healthy"),)


@pytest.mark.parametrize(
    ("changes", "told"),
    [
        ({}, ()),
        ({"members": LIST[:2]}, ("the cluster has 2 voters, expected 3",)),
        ({"status": (status("n1", cluster_id="c2"),)}, ("the cluster id changed",)),
        ({"hashes": (Hash(5, 2),)}, ("the members' data differs",)),
    ],
)
def test_what_must_be_as_before(changes: dict[str, Any], told: tuple[str, ...]) -> None:
    before = (c.known("n1"), bad(), c.known("n3"))
    same: Any = {"hashes": (Hash(5, 1),)}
    renewed = replace(c.known("n1", **same), **changes)
    others = [replace(c.known(host, **same), members=renewed.members) for host in ("n2", "n3")]
    assert shortfalls(before, (renewed, *others)) == told
