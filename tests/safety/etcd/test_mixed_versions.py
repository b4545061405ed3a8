"""Diagnosis and recovery of a cluster whose rolling upgrade was rolled back on one host."""

import pytest

from stressor.safety.etcd.model.diagnosis import CauseKind
from stressor.safety.etcd.model.facts import MemberData
from stressor.safety.etcd.model.readings import Distro
from stressor.safety.etcd.probes.api import parse_status
from stressor.safety.etcd.probes.discovery import parse_installation
from stressor.safety.etcd.probes.facts import HostResponses, build_member_facts
from stressor.safety.etcd.probes.flags import parse_etcd_args
from stressor.safety.etcd.recover.model import RecoveryLevel, RecoveryPlan
from tests.support.etcd_clusters import (
    REPLACE_OPTIONS,
    damaged,
    decide,
    diagnose_facts,
    down,
    healthy,
    stopped,
    with_certificate,
)
from tests.support.etcd_members import make_status
from tests.support.paths import ROOT

PEERS = (healthy("n1"), healthy("n2"))
NEW_DATA = MemberData(revision=5, version="3.7.0")


def list_levels(decisions):
    return [decision.level for decision in decisions if isinstance(decision, RecoveryPlan)]


@pytest.mark.parametrize("make_member", [down, stopped])
def test_member_is_not_restarted_with_a_program_that_is_older_than_its_data(make_member):
    old = make_member("n3", data=NEW_DATA, installed_version="3.6.16-0")
    assert diagnose_facts(*PEERS, old).find_cause(CauseKind.VERSION_TOO_OLD).next_step.startswith("install etcd 3.7")
    assert RecoveryLevel.RESTART_ONE not in list_levels(decide(*PEERS, old))
    for installed in ("3.7.0-0", "3.10.1", "", "1.2.3"):
        fitting = make_member("n3", data=NEW_DATA, installed_version=installed)
        assert RecoveryLevel.RESTART_ONE in list_levels(decide(*PEERS, fitting))


def test_member_that_still_answers_reports_the_version_of_its_data():
    status = parse_status((ROOT / "tests/fixtures/member/status.json").read_bytes())
    assert build_member_facts("n3", HostResponses(status=(status,))).data.version == "3.6.0"


@pytest.mark.parametrize(
    "line",
    [
        r'{"level":"fatal","msg":"discovery failed","error":"version \"3.7.0\" is not supported"}',
        "panic: invalid downgrade; server version is lower than determined cluster version",
    ],
)
def test_log_names_the_cause_if_the_installed_version_is_unknown(line):
    diagnosis = diagnose_facts(*PEERS, down("n3", Distro.RKE2, log_tail=(line,)))
    assert diagnosis.find_cause(CauseKind.VERSION_TOO_OLD).hosts == ("n3",)


@pytest.mark.parametrize(("second_version", "is_refused"), [("3.7.4", True), ("3.6.16", False)])
def test_member_is_not_removed_if_it_could_not_join_again(second_version, is_refused):
    first = with_certificate("n1", status=(make_status("n1", version="3.7.4"),))
    second = with_certificate("n2", status=(make_status("n2", version=second_version),))
    decision = decide(first, second, damaged("n3", installed_version="3.6.16-0"), **REPLACE_OPTIONS)[0]
    assert isinstance(decision, RecoveryPlan) is not is_refused
    assert getattr(decision, "code", None) == ("version-too-old" if is_refused else None)


@pytest.mark.parametrize(
    ("line", "distro", "unit", "version"),
    [
        ("image=example.test:5000/etcd:3.7.4-0@sha256:ab", Distro.KUBEADM, "kubelet.service", "3.7.4-0"),
        ("image=example.test:5000/etcd@sha256:ab", Distro.KUBEADM, "kubelet.service", ""),
        ("image=example.test/etcd:v3.5.21", Distro.RKE2, "rke2-server.service", ""),
        ("version=3.6.16", Distro.SYSTEMD, "etcd.service", "3.6.16"),
        ("version=3.6.16", Distro.SYSTEMD, "etcd-events.service", ""),
    ],
)
def test_installed_version_is_that_of_the_next_start(line, distro, unit, version):
    installation = parse_installation(f"stressor-facts installation\n{line}\nasked=yes\nend installation\n")
    assert installation.get_installed_version(distro, unit) == version


def test_etcd_3_7_ignores_the_experimental_corruption_check():
    flags = parse_etcd_args((), ("ETCD_EXPERIMENTAL_INITIAL_CORRUPT_CHECK=true",))
    assert [flags.has_initial_corrupt_check(version) for version in ("", "3.6.16", "3.7.4")] == [True, True, False]
