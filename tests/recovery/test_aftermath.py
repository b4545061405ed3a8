"""Verification and monitoring of a cluster after a recovery."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

import pytest

from stressor.core.aftermath import complaints
from stressor.core.ladder import Rung, Step
from stressor.core.member import Distro, Hash, MemberFacts
from stressor.core.scene import quorum
from stressor.core.steps import Hand
from stressor.engine.recover_crew import StepEnded, StepState
from stressor.engine.recover_watch import Watched, servers, watch
from tests.core.members import LIST, status
from tests.recovery import clusters as c

WELL = [c.healthy(host) for host in c.HOSTS]
K3S_PAPERS = ("server-ca.crt", "client-admin.crt", "client-admin.key")
ILL = [
    c.stopped("n1"),
    c.stopped("n2"),
    c.leaderless("n3", status=(status("n3", leader=None, revision=100),)),
]


def test_the_same_cluster_that_answers_has_no_complaint() -> None:
    assert complaints(ILL, WELL) == ()
    assert complaints([c.stopped(host) for host in c.HOSTS], WELL) == ()


@pytest.mark.parametrize(
    ("changes", "told"),
    [
        ({"status": (status("n1", cluster_id="c2"),)}, "the cluster id changed"),
        ({"members": LIST[:2]}, "the member list changed"),
        ({"status": (status("n1", revision=90),)}, "the revision went back from 100 to 90"),
    ],
)
def test_another_cluster_is_told(changes: dict[str, Any], told: str) -> None:
    assert told in complaints(ILL, [c.healthy("n1", **changes)])[0]


def test_data_that_differs_is_told() -> None:
    hashes = [(Hash(70, 1),), (Hash(70, 1),), (Hash(70, 2),)]
    after = [c.healthy(host, hashes=one) for host, one in zip(c.HOSTS, hashes, strict=True)]
    assert complaints(ILL, after) == ("the data of n3 differs from the others'",)


def test_who_lags_behind_has_lost_no_writes() -> None:
    late = c.leaderless("n1", status=(status("n1", revision=90),))
    assert complaints(ILL, [late, c.healthy("n2"), c.healthy("n3")]) == ()


def test_two_leaders_are_told() -> None:
    two = [c.healthy("n1"), c.healthy("n2", status=(status("n2", leader="22"),))]
    assert complaints(ILL, two) == ("the members report 2 leaders",)


UNSEEN = [c.away(host) for host in c.HOSTS]


@pytest.mark.parametrize(
    ("facts", "serves"),
    [
        (WELL, True),
        (ILL, False),
        (UNSEEN, None),
        ([c.leaderless("n1"), *UNSEEN[1:]], None),
        ([c.down("n1"), c.stopped("n2"), UNSEEN[2]], False),
        ([c.healthy(host, linearizable=(), health=None) for host in c.HOSTS], None),
    ],
)
def test_i4_a_quorum_that_nobody_could_ask_for_is_not_lost(facts: list[MemberFacts], serves: bool | None) -> None:
    """A member without a leader may be cut off from two that have one."""
    assert quorum(facts) is serves
    assert (complaints(WELL, facts) == ()) is (serves is not False)


def test_a_look_that_nobody_answers_is_none() -> None:
    assert watched(WELL, UNSEEN, WELL) == (300.0, ())
    assert watch(WELL, lambda: UNSEEN, 0.0, now_s=iter((1.0, 9.0)).__next__).unseen_s == 8.0
    at = [0.0]

    def pause(span_s: float) -> None:
        at[0] += span_s

    looks = iter((WELL, WELL, *[UNSEEN] * 100))
    found = watch(ILL, lambda: next(looks), 300.0, now_s=lambda: at[0], pause=pause)
    assert found == Watched(300.0, (), unseen_s=290.0)


def test_an_election_behind_a_look_that_nobody_answered_is_seen() -> None:
    later = [c.healthy(host, status=(status(host, raft_term=8),)) for host in c.HOSTS]
    assert watched(UNSEEN, WELL, UNSEEN, later)[1] == ("a new leader election occurred",)


def asked(*looks: list[MemberFacts], says: StepState) -> list[tuple[str, str]]:
    """Return each host's final result. Failing checks are repeated for one minute."""
    at, seen = [0.0], iter((*looks, *([looks[-1]] * 100)))

    def pause(span_s: float) -> None:
        at[0] += span_s

    def work(steps: Sequence[Step]) -> list[StepEnded]:
        return [StepEnded(step.host, step.action, says, "word") for step in steps]

    ready = Hand(c.OPTIONS, Rung.RESTART_ALL).ready
    found = servers(looks[0], lambda: next(seen), ready, work, now_s=lambda: at[0], pause=pause)
    assert at[0] == (0.0 if all(one.state is StepState.DONE for one in found) else 60.0)
    return [(one.host, one.detail) for one in found]


def test_the_api_server_of_each_host_that_has_one_is_asked() -> None:
    have = [c.healthy(host, serves_api=True) for host in ("n1", "n2")]
    own = [*have, c.healthy("n3", Distro.SYSTEMD, serves_api=False)]
    assert asked(own, says=StepState.DONE) == [("n1", "word"), ("n2", "word")]
    assert asked(own, says=StepState.FAILED) == [("n1", "word"), ("n2", "word")]
    gone = [c.healthy("n1", serves_api=True, apiserver=None), *own[1:]]
    assert asked(gone, says=StepState.DONE)[0] == ("n1", "no API server runs there")
    assert asked([c.healthy(host, Distro.SYSTEMD) for host in c.HOSTS], says=StepState.DONE) == []


def test_i11_a_host_that_may_have_an_api_server_is_not_skipped() -> None:
    assert asked([c.away("n1")], says=StepState.DONE) == [("n1", "could not be checked: no route to host")]
    history = [c.healthy("n1"), c.healthy("n1", serves_api=False, apiserver=None)]
    assert asked(history, says=StepState.DONE) == [("n1", "no API server runs there")]


@pytest.mark.parametrize("serves_api", [True, False])
@pytest.mark.parametrize("state", ["activating", "failed", None])
def test_i11_rke2_is_not_recovered_until_its_unit_is_active(state: str | None, serves_api: bool) -> None:
    stuck = c.healthy("n1", Distro.RKE2, unit_state=state, serves_api=serves_api)
    detail = f"rke2-server.service is {state or 'in an unknown state'}, expected active"
    assert asked([stuck], says=StepState.DONE) == [("n1", detail)]


def test_k3s_is_asked_on_its_configured_port() -> None:
    step = Hand(c.OPTIONS, Rung.RESTART_ALL).ready(c.healthy("n1", Distro.K3S, api_port=7443))
    assert step is not None
    assert step.argv[4] == "127.0.0.1:7443"


def test_where_each_distribution_has_its_api_server() -> None:
    hand = Hand(c.OPTIONS, Rung.RESTART_ALL)
    flags = ("kube-apiserver", "--secure-port=7443", "--tls-cert-file=/a.crt")
    client = ("--kubelet-client-certificate=/c.crt", "--kubelet-client-key=/c.key")
    server = replace(c.API_SERVER, argv=(*flags, *client))
    found = [hand.ready(c.healthy("n1", one, apiserver=server)) for one in (Distro.KUBEADM,)]
    found += [hand.ready(c.healthy("n1", Distro.K3S)), hand.ready(c.healthy("n1", Distro.SYSTEMD))]
    k3s = "/var/lib/rancher/k3s/server/tls"
    assert [None if one is None else one.argv[4:] for one in found] == [
        ("127.0.0.1:7443", "/a.crt", "/c.crt", "/c.key"),
        ("127.0.0.1:6443", *(f"{k3s}/{name}" for name in K3S_PAPERS)),
        None,
    ]
    bound = replace(server, argv=("--bind-address=2001:db8::1",))
    step = hand.ready(c.healthy("n1", apiserver=bound))
    assert step is not None
    assert step.argv[4] == "[2001:db8::1]:6443"


def watched(*looks: list[MemberFacts]) -> tuple[float, tuple[str, ...]]:
    at, seen = [0.0], iter((*looks, *([looks[-1]] * 100)))

    def pause(span_s: float) -> None:
        at[0] += span_s

    found = watch(ILL, lambda: next(seen), 300.0, now_s=lambda: at[0], pause=pause)
    return found.held_s, found.complaints


def test_it_is_watched_for_the_whole_time() -> None:
    assert watched(WELL) == (300.0, ())


def test_an_election_or_a_lost_quorum_ends_the_watch() -> None:
    later = [c.healthy(host, status=(status(host, raft_term=8),)) for host in c.HOSTS]
    assert watched(WELL, WELL, later) == (20.0, ("a new leader election occurred",))
    assert watched(WELL, ILL) == (10.0, ("no member serves a linearizable read",))
