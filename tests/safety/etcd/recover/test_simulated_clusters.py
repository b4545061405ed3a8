"""Clusters with random faults, unreachable hosts and wrong facts.

No plan may delete data, kill without proof, start members one after another, or act on a split.
"""

import random
from collections import Counter
from dataclasses import replace
from typing import Any

import pytest

from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.model.readings import (
    Alarm,
    Certificate,
    Distro,
    KeyValueHash,
    ProcessInfo,
    RuntimeSocket,
    ThreadState,
)
from stressor.safety.etcd.recover.model import RecoveryOptions, RecoveryPlan, RecoveryRefusal
from stressor.safety.etcd.recover.planner import preview_recovery
from tests.support import etcd_clusters
from tests.support.etcd_members import NOW_UNIX_S, make_status
from tests.support.recovery_invariants import find_violations

SEEDS = 1000
ACTED_UPON = (Distro.KUBEADM, Distro.RKE2, Distro.K3S, Distro.SYSTEMD)
MEMBERS = (
    etcd_clusters.healthy,
    etcd_clusters.healthy,
    etcd_clusters.stopped,
    etcd_clusters.blocked_on_log,
    etcd_clusters.down,
    etcd_clusters.leaderless,
    etcd_clusters.unresponsive,
    etcd_clusters.unresponsive,
)


def generate_cluster(rng: random.Random) -> tuple[MemberFacts, ...]:
    distro = rng.choice(ACTED_UPON)
    if rng.random() < 0.03:
        # R5 needs every voter to serve, which the draws below almost never give.
        alarms = (("11", Alarm.NOSPACE),)
        return tuple(
            _corrupt_facts(etcd_clusters.with_certificate(host, distro, alarms=alarms), rng)
            for host in etcd_clusters.HOSTS
        )
    hosts = [f"n{number}" for number in range(1, rng.choice((3, 5, 7)) + 1)]
    facts = []
    for host in hosts:
        member = rng.choice(MEMBERS)(host, distro)
        member = replace(member, unit_state=rng.choice(("active", "active", "inactive", "failed", None)))
        member = replace(member, **_choose_fault(rng)) if rng.random() < 0.15 else member
        facts.append(etcd_clusters.unreachable(host) if rng.random() < 0.1 else _corrupt_facts(member, rng))
    return tuple(facts)


def _choose_fault(rng: random.Random) -> dict[str, Any]:
    return rng.choice(
        (
            {"alarms": (("11", Alarm.NOSPACE),)},
            {"alarms": (("11", Alarm.CORRUPT),)},
            {"hashes": (KeyValueHash(5, rng.randrange(9)),)},
            {"status": (make_status("n1", cluster_id="c2"),)},
            {"certificates": (Certificate("served:2379", 0.0, NOW_UNIX_S - 1),)},
            {"log_tail": ("listen tcp: address already in use",)},
            {"log_tail": ("tocommit(9) is out of range [lastIndex(3)]",)},
        )
    )


def _corrupt_facts(member: MemberFacts, rng: random.Random) -> MemberFacts:
    """Drop some facts, or replace them with those of another process."""
    if rng.random() < 0.6:
        return member
    other = ProcessInfo(rng.choice((1, 812, 4000)), rng.choice(("/usr/bin/etcd", "/bin/sh")), 7)
    wrong_values: dict[str, Any] = {
        "lock_owner": rng.choice((None, 4000)),
        "processes": rng.choice((None, (other,), (*(member.processes or ()), other))),
        "listeners": rng.choice((None, ())),
        "threads": rng.choice((None, (ThreadState(812, "T"),), (ThreadState(812, "D", "io"),))),
        "data_dir": rng.choice((None, "relative")),
        "unit": rng.choice((None, "--force", "a b.service")),
        "distro": None,
        "client_port": None,
        "shim": other,
        "apiserver": other,
        "runtime_socket": RuntimeSocket("/run/x.sock"),
        "counters": (),
    }
    chosen = rng.sample(sorted(wrong_values), rng.choice((1, 1, 2, 4)))
    return replace(member, **{name: wrong_values[name] for name in chosen})


def _generate_options(facts: tuple[MemberFacts, ...], rng: random.Random) -> RecoveryOptions:
    lost = [item.host for item in facts if item.problem or rng.random() < 0.05]
    without = frozenset(lost) if rng.random() < 0.7 else frozenset[str]()
    return replace(etcd_clusters.OPTIONS, without=without, yes=rng.random() < 0.5)


def plan_for_seed(seed: int) -> list[str]:
    """Plan for the cluster of this seed, assert the invariants, and return the decision kinds."""
    rng = random.Random(seed)
    facts = generate_cluster(rng)
    options, diagnosis = _generate_options(facts, rng), etcd_clusters.diagnose_facts(*facts)
    decisions = preview_recovery(facts, diagnosis, options)
    assert find_violations(facts, diagnosis.members, options, decisions) == [], f"seed {seed} (I7)"
    return [item.level if isinstance(item, RecoveryPlan) else type(item).__name__ for item in decisions]


@pytest.mark.slow
@pytest.mark.ci
def test_i7_no_simulated_cluster_breaks_a_rule() -> None:
    seen: Counter[str] = Counter()
    for seed in range(SEEDS):
        seen.update(plan_for_seed(seed))
    # The simulation must reach every level to test it.
    assert all(seen[level] > 20 for level in ("R1", "R2", "R3", "R4")), seen
    assert seen["R5"] > 0
    assert seen[RecoveryRefusal.__name__] > 0
