"""An operator who types only the printed commands gets from any loss of data to a healthy cluster.

The expected results come from the members' true state, not from their classification.
"""

import re
import shlex
from collections import Counter
from dataclasses import replace
from itertools import product
from random import Random

import pytest

from stressor.safety.etcd.diagnose import member_data
from stressor.safety.etcd.model.diagnosis import ClusterState
from stressor.safety.etcd.model.facts import DatabaseSummary, DataKind, MemberData
from stressor.safety.etcd.model.readings import Distro
from stressor.safety.etcd.recover import render, replace_member
from stressor.safety.etcd.recover.advice import check_next_steps
from stressor.safety.etcd.recover.model import (
    NoActionNeeded,
    RecoveryLevel,
    RecoveryOptions,
    RecoveryPlan,
    list_attempted_levels,
)
from stressor.safety.etcd.recover.planner import plan_recovery
from stressor.safety.etcd.recover.restore_steps.model import FileLocation
from stressor.safety.etcd.restore import planner, refusals
from stressor.safety.etcd.restore.model import RestoreChoice, RestoreRefused, RestoreSource
from tests.safety.etcd.restore.test_planner import INSPECTION
from tests.support.etcd_clusters import diagnose_facts
from tests.support.lost_data import UID, SimulatedMember, collect_facts
from tests.support.recovery_invariants import find_violations

SEED = 66
OPTIONS = RecoveryOptions("prod", "r1", snapshot=("stressor", "etcd", "snapshot"))
STATES = tuple(product(DataKind, (True, False)))
SAMPLES_OF_FIVE = 400
MAX_COMMANDS = 5
"""A diagnosis, then a preview and a confirmation for the restarts, and again for the replacement."""
LAST_COMMAND = re.compile(r"(?:^|: )stressor ((?:diagnose|recover|etcd restore)[^:`]*)$")


def list_values(argv, option):
    return tuple(argv[index + 1] for index, arg in enumerate(argv) if arg == option)


class Walk:
    """One cluster, and the effect of each command on it. A command returns the next step that it prints."""

    def __init__(self, members, distro, snapshot_revision):
        self.members, self.distro, self.snapshot_revision = tuple(members), distro, snapshot_revision
        self.history = []
        self.result = "no data moved"

    def follow_advice(self):
        next_step = "stressor diagnose"
        while match := LAST_COMMAND.search(next_step):
            assert (self.members, match[1]) not in self.history, "the advice goes round in a circle"
            self.history.append((self.members, match[1]))
            assert len(self.history) <= MAX_COMMANDS, "too many commands"
            argv = shlex.split(match[1])
            names = list_values(argv, "--set-aside")
            assert len(names) == len(set(names)), "a host is named twice"
            next_step = {"diagnose": self.diagnose, "recover": self.recover, "etcd": self.restore}[argv[0]](argv)
        if next_step:
            self.check_manual_replacement(next_step)
        else:
            assert self.observe()[1].cluster is ClusterState.HEALTHY, "the advice ends before the cluster is healthy"

    def observe(self):
        facts = collect_facts(self.members, self.distro)
        diagnosis = diagnose_facts(*facts)
        if diagnosis.cluster is ClusterState.HEALTHY:
            assert not self.list_lost_hosts(), "a cluster without its data is called healthy"
        return facts, diagnosis

    def list_lost_hosts(self):
        return [member.host for member in self.members if not member.is_intact]

    def change_members(self, hosts, **changes):
        self.members = tuple(replace(member, **changes) if member.host in hosts else member for member in self.members)

    def diagnose(self, _argv):
        facts, diagnosis = self.observe()
        return check_next_steps(diagnosis, facts, "prod").next_command

    def recover(self, argv):
        options = replace(OPTIONS, yes="--yes" in argv, set_aside=frozenset(list_values(argv, "--set-aside")))
        while True:
            facts, diagnosis = self.observe()
            decision = plan_recovery(facts, diagnosis, options)
            if not isinstance(decision, RecoveryPlan) or "--confirm" not in argv:
                return render.format_recovery_next_step(decision, options)
            assert find_violations(facts, diagnosis.members, options, (decision, NoActionNeeded(""))) == []
            if decision.level is RecoveryLevel.REPLACE:
                self.replace_members(decision.hosts, decision.notes)
            elif decision.level is not RecoveryLevel.WAIT:
                assert not set(decision.hosts) & set(self.list_lost_hosts()), "a member is started without its data"
                self.change_members(decision.hosts, is_running=True)
            options = options.with_attempted(list_attempted_levels(decision))

    def replace_members(self, hosts, notes):
        assert set(hosts) <= set(self.list_lost_hosts()), "intact data is given up"
        revision = max(member.revision for member in self.members if member.is_intact)
        for member in self.members:
            if member.host in hosts and member.kind is DataKind.DAMAGED and member.revision > revision:
                is_warned = any(member.host in note and f"revision {member.revision}" in note for note in notes)
                assert is_warned, "newer data is set aside without a warning"
        self.change_members(hosts, kind=DataKind.THIS_CLUSTER, is_running=True, revision=revision)
        self.result = "replaced"

    def check_manual_replacement(self, next_step):
        """Only two lost members of five are left to the operator."""
        lost_hosts = self.list_lost_hosts()
        assert (len(lost_hosts), len(self.members)) == (2, 5), f"the advice has no command: {next_step}"
        steps = plan_recovery(*self.observe(), OPTIONS).manual_steps
        changes = [step.command.split()[2] for step in steps if step.command.startswith("etcdctl member")]
        assert changes == ["remove", "remove", "add", "promote", "add", "promote"]
        self.replace_members(lost_hosts, [step.where for step in steps])
        self.result = "manual"

    def list_sources(self):
        """A restore reads the databases again with more time, so it also gets those that were unknown."""
        entries = tuple(member.entry for member in self.members)
        database = DatabaseSummary(self.snapshot_revision, "3.6.0", entries, UID)
        sources = [RestoreSource(FileLocation("", "/backup.db"), False, 2**20, 1.0, database, is_recorded=True)]
        for member in self.members:
            data = MemberData(revision=member.revision, cluster_uid=UID) if member.is_intact else member.read_data()
            database = DatabaseSummary(data.revision, "3.6.0", entries, data.cluster_uid, data.cluster_uid is None)
            location = FileLocation(member.host, "/var/lib/etcd/member/snap/db")
            sources.append(RestoreSource(location, True, 2**20, 60.0, database))
        return sources

    def restore(self, argv):
        assert 2 * len(self.list_lost_hosts()) > len(self.members), "intact data is given up"
        snapshot, *_ = sources = self.list_sources()
        choice = RestoreChoice(
            snapshot=snapshot.location if "--snapshot" in argv else None,
            from_member=next(iter(list_values(argv, "--from-member")), None),
            set_aside=list_values(argv, "--set-aside"),
            checksum_reason="".join(list_values(argv, "--accept")).removeprefix("checksum="),
        )
        try:
            view = refusals.require_lost_majority(*self.observe(), OPTIONS, choice)
            sources = planner.classify_sources(view, sources, UID)
            choice = planner.add_default_source(choice, sources)
            source = snapshot if choice.snapshot else planner.find_member_source(sources, choice.from_member)
            inspections = {member.host: replace(INSPECTION, data_bytes=2**20) for member in self.members}
            survey = planner.ClusterSurvey(view, UID, inspections, {}, (), sources)
            plan = planner.plan_restore(survey, source, choice)
        except RestoreRefused as refusal:
            return refusals.format_next_step(refusal, choice, ())
        if "--confirm" not in argv:
            return refusals.format_restore_command((), plan.choice, "--confirm", "prod")

        readable = [member for member in self.members if member.is_intact or member.kind is DataKind.DAMAGED]
        newest = max((self.snapshot_revision, *(member.revision for member in readable)))
        assert plan.revision == newest, "the newest readable data is not restored"
        if self.snapshot_revision < newest:
            older = planner.plan_restore(survey, snapshot, RestoreChoice(snapshot.location, set_aside=choice.set_aside))
            assert f"revision {newest}" in " ".join(older.warnings), "newer data is set aside without a warning"
        hosts = [member.host for member in plan.inputs.members]
        self.change_members(hosts, kind=DataKind.THIS_CLUSTER, is_running=True, revision=newest)
        self.result = "restored"
        return ""


def walk_clusters(size):
    """Walk every combination of states, or a sample for five members, and count the results."""
    rng, results = Random(SEED), Counter()
    clusters = product(STATES, repeat=size)
    if size == 5:
        clusters = [rng.choices(STATES, k=size) for _ in range(SAMPLES_OF_FIVE)]
    for states in clusters:
        revisions = rng.sample(range(100, 1000), size + 1)
        members = []
        for number, (kind, is_running) in enumerate(states, 1):
            members.append(SimulatedMember(f"n{number}", kind, is_running, revisions[number], rng.random() < 0.5))
        walk = Walk(members, rng.choice((Distro.KUBEADM, Distro.SYSTEMD)), revisions[0])
        try:
            walk.follow_advice()
        except AssertionError as error:
            error.add_note(f"{walk.distro}: {members}; commands: {[command for _, command in walk.history]}")
            raise
        results[walk.result] += 1
    return results


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.parametrize(("size", "more_results"), [(1, ()), (3, ("replaced",)), (5, ("replaced", "manual"))])
def test_advice_leads_from_any_loss_to_the_newest_data(size, more_results):
    assert set(walk_clusters(size)) == {"no data moved", "restored", *more_results}


def classify_unknown_as_empty(*args, classify=member_data._classify_data):
    kind = classify(*args)
    return DataKind.EMPTY if kind is DataKind.UNKNOWN else kind


@pytest.mark.parametrize(
    ("size", "module", "name", "fault", "message"),
    [
        (1, member_data, "classify_members", lambda facts, _: tuple(facts), "is called healthy"),
        (3, member_data, "_classify_data", classify_unknown_as_empty, "intact data is given up"),
        (3, render, "format_set_aside_args", lambda _: (), "round in a circle"),
        (3, replace_member, "_warn_about_data", lambda *_: [], "without a warning"),
        (3, planner, "_describe_loss", lambda *_: (), "without a warning"),
        (3, planner, "sort_sources", tuple, "newest readable data is not restored"),
    ],
)
def test_planted_fault_fails_the_walk(monkeypatch, size, module, name, fault, message):
    monkeypatch.setattr(module, name, fault)
    with pytest.raises(AssertionError, match=message):
        walk_clusters(size)
