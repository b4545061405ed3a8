"""Verification and monitoring of a cluster after a recovery."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

import pytest

from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.model.readings import Distro, KeyValueHash
from stressor.safety.etcd.recover.cluster_view import evaluate_quorum
from stressor.safety.etcd.recover.model import RecoveryLevel, RecoveryStep
from stressor.safety.etcd.recover.step_runner import StepResult, StepState
from stressor.safety.etcd.recover.steps import StepBuilder
from stressor.safety.etcd.recover.verification import (
    MonitoringResult,
    find_recovery_problems,
    monitor_quorum,
    verify_control_plane,
)
from tests.support import etcd_clusters
from tests.support.etcd_members import MEMBER_LIST, make_status

HEALTHY = [etcd_clusters.healthy(host) for host in etcd_clusters.HOSTS]
K3S_TLS_FILES = ("server-ca.crt", "client-admin.crt", "client-admin.key")
NO_QUORUM = [
    etcd_clusters.stopped("n1"),
    etcd_clusters.stopped("n2"),
    etcd_clusters.leaderless("n3", status=(make_status("n3", leader=None, revision=100),)),
]


def test_unchanged_serving_cluster_has_no_problems() -> None:
    assert find_recovery_problems(NO_QUORUM, HEALTHY) == ()
    assert find_recovery_problems([etcd_clusters.stopped(host) for host in etcd_clusters.HOSTS], HEALTHY) == ()


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"status": (make_status("n1", cluster_id="c2"),)}, "the cluster id changed"),
        ({"members": MEMBER_LIST[:2]}, "the member list changed"),
        ({"status": (make_status("n1", revision=90),)}, "the revision went back from 100 to 90"),
    ],
)
def test_changed_id_member_list_or_revision_is_reported(changes: dict[str, Any], message: str) -> None:
    assert message in find_recovery_problems(NO_QUORUM, [etcd_clusters.healthy("n1", **changes)])[0]


def test_divergent_data_is_reported() -> None:
    hashes = [(KeyValueHash(70, 1),), (KeyValueHash(70, 1),), (KeyValueHash(70, 2),)]
    after = [etcd_clusters.healthy(host, hashes=item) for host, item in zip(etcd_clusters.HOSTS, hashes, strict=True)]
    assert find_recovery_problems(NO_QUORUM, after) == ("the data of n3 differs from the others'",)


def test_lagging_member_does_not_count_as_lost_writes() -> None:
    late = etcd_clusters.leaderless("n1", status=(make_status("n1", revision=90),))
    assert find_recovery_problems(NO_QUORUM, [late, etcd_clusters.healthy("n2"), etcd_clusters.healthy("n3")]) == ()


def test_two_leaders_are_reported() -> None:
    two = [etcd_clusters.healthy("n1"), etcd_clusters.healthy("n2", status=(make_status("n2", leader="22"),))]
    assert find_recovery_problems(NO_QUORUM, two) == ("the members report 2 leaders",)


UNREACHABLE = [etcd_clusters.unreachable(host) for host in etcd_clusters.HOSTS]


@pytest.mark.parametrize(
    ("facts", "serves"),
    [
        (HEALTHY, True),
        (NO_QUORUM, False),
        (UNREACHABLE, None),
        ([etcd_clusters.leaderless("n1"), *UNREACHABLE[1:]], None),
        ([etcd_clusters.down("n1"), etcd_clusters.stopped("n2"), UNREACHABLE[2]], False),
        ([etcd_clusters.healthy(host, linearizable=(), health=None) for host in etcd_clusters.HOSTS], None),
    ],
)
def test_i4_quorum_that_cannot_be_queried_is_unknown(facts: list[MemberFacts], serves: bool | None) -> None:
    """A member without a leader may be cut off from two that have one."""
    assert evaluate_quorum(facts) is serves
    assert (find_recovery_problems(HEALTHY, facts) == ()) is (serves is not False)


def test_poll_without_responses_counts_as_unobserved() -> None:
    assert monitor_observations(HEALTHY, UNREACHABLE, HEALTHY) == (300.0, ())
    assert monitor_quorum(HEALTHY, lambda: UNREACHABLE, 0.0, now_s=iter((1.0, 9.0)).__next__).unobserved_s == 8.0
    at = [0.0]

    def pause(span_s: float) -> None:
        at[0] += span_s

    observations = iter((HEALTHY, HEALTHY, *[UNREACHABLE] * 100))
    result = monitor_quorum(NO_QUORUM, lambda: next(observations), 300.0, now_s=lambda: at[0], sleep=pause)
    assert result == MonitoringResult(300.0, (), unobserved_s=290.0)


def test_election_during_an_unobserved_poll_is_detected() -> None:
    later = [etcd_clusters.healthy(host, status=(make_status(host, raft_term=8),)) for host in etcd_clusters.HOSTS]
    assert monitor_observations(UNREACHABLE, HEALTHY, UNREACHABLE, later)[1] == ("a new leader election occurred",)


def check_api_servers(*observations: list[MemberFacts], step_state: StepState) -> list[tuple[str, str]]:
    """Return each host's final result. Failing checks are repeated for one minute."""
    at, seen = [0.0], iter((*observations, *([observations[-1]] * 100)))

    def pause(span_s: float) -> None:
        at[0] += span_s

    def work(steps: Sequence[RecoveryStep]) -> list[StepResult]:
        return [StepResult(step.host, step.action, step_state, "word") for step in steps]

    ready = StepBuilder(etcd_clusters.OPTIONS, RecoveryLevel.RESTART_ALL).check_api_ready
    result = verify_control_plane(observations[0], lambda: next(seen), ready, work, now_s=lambda: at[0], sleep=pause)
    assert at[0] == (0.0 if all(item.state is StepState.DONE for item in result) else 60.0)
    return [(item.host, item.detail) for item in result]


def test_every_expected_api_server_is_checked() -> None:
    have = [etcd_clusters.healthy(host, serves_api=True) for host in ("n1", "n2")]
    members = [*have, etcd_clusters.healthy("n3", Distro.SYSTEMD, serves_api=False)]
    assert check_api_servers(members, step_state=StepState.DONE) == [("n1", "word"), ("n2", "word")]
    assert check_api_servers(members, step_state=StepState.FAILED) == [("n1", "word"), ("n2", "word")]
    gone = [etcd_clusters.healthy("n1", serves_api=True, apiserver=None), *members[1:]]
    assert check_api_servers(gone, step_state=StepState.DONE)[0] == ("n1", "no API server runs there")
    assert (
        check_api_servers(
            [etcd_clusters.healthy(host, Distro.SYSTEMD) for host in etcd_clusters.HOSTS], step_state=StepState.DONE
        )
        == []
    )


def test_i11_a_host_that_may_have_an_api_server_is_not_skipped() -> None:
    assert check_api_servers([etcd_clusters.unreachable("n1")], step_state=StepState.DONE) == [
        ("n1", "could not be checked: no route to host")
    ]
    history = [etcd_clusters.healthy("n1"), etcd_clusters.healthy("n1", serves_api=False, apiserver=None)]
    assert check_api_servers(history, step_state=StepState.DONE) == [("n1", "no API server runs there")]


@pytest.mark.parametrize("serves_api", [True, False])
@pytest.mark.parametrize("state", ["activating", "failed", None])
def test_i11_rke2_is_not_recovered_until_its_unit_is_active(state: str | None, serves_api: bool) -> None:
    stuck = etcd_clusters.healthy("n1", Distro.RKE2, unit_state=state, serves_api=serves_api)
    detail = f"rke2-server.service is {state or 'in an unknown state'}, expected active"
    assert check_api_servers([stuck], step_state=StepState.DONE) == [("n1", detail)]


def test_k3s_is_asked_on_its_configured_port() -> None:
    step = StepBuilder(etcd_clusters.OPTIONS, RecoveryLevel.RESTART_ALL).check_api_ready(
        etcd_clusters.healthy("n1", Distro.K3S, api_port=7443)
    )
    assert step is not None
    assert step.argv[4] == "127.0.0.1:7443"


def test_api_server_address_and_files_follow_the_distribution() -> None:
    builder = StepBuilder(etcd_clusters.OPTIONS, RecoveryLevel.RESTART_ALL)
    flags = ("kube-apiserver", "--secure-port=7443", "--tls-cert-file=/a.crt")
    client = ("--kubelet-client-certificate=/c.crt", "--kubelet-client-key=/c.key")
    server = replace(etcd_clusters.API_SERVER, argv=(*flags, *client))
    result = [
        builder.check_api_ready(etcd_clusters.healthy("n1", item, apiserver=server)) for item in (Distro.KUBEADM,)
    ]
    result += [
        builder.check_api_ready(etcd_clusters.healthy("n1", Distro.K3S)),
        builder.check_api_ready(etcd_clusters.healthy("n1", Distro.SYSTEMD)),
    ]
    k3s = "/var/lib/rancher/k3s/server/tls"
    assert [None if item is None else item.argv[4:] for item in result] == [
        ("127.0.0.1:7443", "/a.crt", "/c.crt", "/c.key"),
        ("127.0.0.1:6443", *(f"{k3s}/{name}" for name in K3S_TLS_FILES)),
        None,
    ]
    bound = replace(server, argv=("--bind-address=2001:db8::1",))
    step = builder.check_api_ready(etcd_clusters.healthy("n1", apiserver=bound))
    assert step is not None
    assert step.argv[4] == "[2001:db8::1]:6443"


def monitor_observations(*observations: list[MemberFacts]) -> tuple[float, tuple[str, ...]]:
    at, seen = [0.0], iter((*observations, *([observations[-1]] * 100)))

    def pause(span_s: float) -> None:
        at[0] += span_s

    result = monitor_quorum(NO_QUORUM, lambda: next(seen), 300.0, now_s=lambda: at[0], sleep=pause)
    return result.held_s, result.problems


def test_monitoring_prints_its_progress():
    lines, polls = [], iter((HEALTHY, UNREACHABLE, HEALTHY))
    clock = iter((0.0, 1.0, 11.0, 21.0)).__next__
    monitor_quorum(NO_QUORUM, polls.__next__, 20.0, now_s=clock, sleep=lambda _: None, print_line=lines.append)
    assert lines == [
        "monitor   1 of 20 s: quorum holds, no new election",
        "monitor   11 of 20 s: quorum unknown for 10 s",
    ]


def test_stable_cluster_is_monitored_for_the_full_duration() -> None:
    assert monitor_observations(HEALTHY) == (300.0, ())


def test_an_election_or_a_lost_quorum_ends_the_watch() -> None:
    later = [etcd_clusters.healthy(host, status=(make_status(host, raft_term=8),)) for host in etcd_clusters.HOSTS]
    assert monitor_observations(HEALTHY, HEALTHY, later) == (20.0, ("a new leader election occurred",))
    assert monitor_observations(HEALTHY, NO_QUORUM) == (10.0, ("no member serves a linearizable read",))
