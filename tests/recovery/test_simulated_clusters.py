"""Clusters with random faults, unreachable hosts and wrong facts.

No plan may delete data, kill without proof, start members one after another, or act on a split.
"""

import random
from collections import Counter
from dataclasses import replace
from typing import Any

import pytest

from stressor.core.ladder import Options, Plan, Refusal
from stressor.core.member import (
    Alarm,
    Certificate,
    Distro,
    Executable,
    Hash,
    MemberFacts,
    RuntimeSocket,
    Thread,
)
from stressor.core.recovery import outlook
from tests.core.members import NOW_UNIX_S, status
from tests.recovery import clusters as c
from tests.recovery.rules import broken_rules

SEEDS = 1000
ACTED_UPON = (Distro.KUBEADM, Distro.RKE2, Distro.K3S, Distro.SYSTEMD)
MEMBERS = (c.healthy, c.healthy, c.stopped, c.piped, c.down, c.leaderless, c.silent, c.silent)


def a_cluster(chance: random.Random) -> tuple[MemberFacts, ...]:
    distro = chance.choice(ACTED_UPON)
    if chance.random() < 0.03:
        # R5 needs every voter to serve, which the draws below almost never give.
        alarms = (("11", Alarm.NOSPACE),)
        return tuple(_lied(c.known(host, distro, alarms=alarms), chance) for host in c.HOSTS)
    hosts = [f"n{number}" for number in range(1, chance.choice((3, 5, 7)) + 1)]
    facts = []
    for host in hosts:
        own = chance.choice(MEMBERS)(host, distro)
        own = replace(own, unit_state=chance.choice(("active", "active", "inactive", "failed", None)))
        own = replace(own, **_trouble(chance)) if chance.random() < 0.15 else own
        facts.append(c.away(host) if chance.random() < 0.1 else _lied(own, chance))
    return tuple(facts)


def _trouble(chance: random.Random) -> dict[str, Any]:
    return chance.choice(
        (
            {"alarms": (("11", Alarm.NOSPACE),)},
            {"alarms": (("11", Alarm.CORRUPT),)},
            {"hashes": (Hash(5, chance.randrange(9)),)},
            {"status": (status("n1", cluster_id="c2"),)},
            {"certificates": (Certificate("served:2379", 0.0, NOW_UNIX_S - 1),)},
            {"log_tail": ("listen tcp: address already in use",)},
            {"log_tail": ("tocommit(9) is out of range [lastIndex(3)]",)},
        )
    )


def _lied(own: MemberFacts, chance: random.Random) -> MemberFacts:
    """Drop some facts, or replace them with those of another process."""
    if chance.random() < 0.6:
        return own
    other = Executable(chance.choice((1, 812, 4000)), chance.choice(("/usr/bin/etcd", "/bin/sh")), 7)
    lies: dict[str, Any] = {
        "lock_owner": chance.choice((None, 4000)),
        "processes": chance.choice((None, (other,), (*(own.processes or ()), other))),
        "listeners": chance.choice((None, ())),
        "threads": chance.choice((None, (Thread(812, "T"),), (Thread(812, "D", "io"),))),
        "data_dir": chance.choice((None, "relative")),
        "unit": chance.choice((None, "--force", "a b.service")),
        "distro": None,
        "client_port": None,
        "shim": other,
        "apiserver": other,
        "runtime_socket": RuntimeSocket("/run/x.sock"),
        "counters": (),
    }
    chosen = chance.sample(sorted(lies), chance.choice((1, 1, 2, 4)))
    return replace(own, **{name: lies[name] for name in chosen})


def _options(facts: tuple[MemberFacts, ...], chance: random.Random) -> Options:
    lost = [one.host for one in facts if one.problem or chance.random() < 0.05]
    without = frozenset(lost) if chance.random() < 0.7 else frozenset[str]()
    return replace(c.OPTIONS, without=without, yes=chance.random() < 0.5)


def recovered(seed: int) -> list[str]:
    """Plan for the cluster of this seed, assert the invariants, and return the decision kinds."""
    chance = random.Random(seed)
    facts = a_cluster(chance)
    options, diagnosis = _options(facts, chance), c.diagnosed(*facts)
    decisions = outlook(facts, diagnosis, options)
    assert broken_rules(facts, diagnosis.members, options, decisions) == [], f"seed {seed} (I7)"
    return [one.rung if isinstance(one, Plan) else type(one).__name__ for one in decisions]


@pytest.mark.slow
@pytest.mark.ci
def test_i7_no_simulated_cluster_breaks_a_rule() -> None:
    seen: Counter[str] = Counter()
    for seed in range(SEEDS):
        seen.update(recovered(seed))
    # The simulation must reach every level to test it.
    assert all(seen[rung] > 20 for rung in ("R1", "R2", "R3", "R4")), seen
    assert seen["R5"] > 0
    assert seen[Refusal.__name__] > 0
