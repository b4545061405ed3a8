"""A suggested command works on the facts that it was suggested for. No member with a reset flag is started."""

import re
import shlex
from dataclasses import replace
from functools import partial

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from stressor.safety.etcd.diagnose.next_step import add_restore_condition
from stressor.safety.etcd.diagnose.render import format_diagnosis_next_step, render_diagnosis_text
from stressor.safety.etcd.model.diagnosis import MemberState, NextStepCode
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.model.readings import (
    Alarm,
    Certificate,
    Distro,
    FilesystemSpace,
    ListedMember,
    Listener,
    ResetFlag,
)
from stressor.safety.etcd.recover.advice import check_next_steps
from stressor.safety.etcd.recover.model import RecoveryLevel, RecoveryPlan, RecoveryRefusal, StepAction
from stressor.safety.etcd.recover.planner import plan_recovery, preview_recovery
from stressor.safety.etcd.recover.render import format_recovery_next_step
from stressor.safety.etcd.restore.model import RestoreChoice
from stressor.safety.etcd.restore.refusals import require_lost_majority
from tests.support import etcd_clusters
from tests.support.etcd_clusters import decide, diagnose_facts, down, healthy, leaderless, stopped, unreachable
from tests.support.etcd_members import MEMBER_LIST, NOW_UNIX_S, make_status

OPTIONS = replace(etcd_clusters.OPTIONS, snapshot=("stressor", "etcd", "snapshot"))
FLAG = {"reset_flags": (ResetFlag("force-new-cluster", "/etc/etcd.env"),)}
UNREAD = {"is_start_config_unread": True}
RESTORE = "stressor etcd restore"
SET_ASIDE = re.compile(r"--set-aside (\w+)")
with_bad_wal = partial(down, log_tail=("fatal: walpb: crc mismatch",))


def with_unsafe_version(host, distro):
    return healthy(host, distro, status=(make_status(host, version="3.5.1"),))


MEMBER_MAKERS = (
    etcd_clusters.with_certificate,
    etcd_clusters.with_certificate,
    partial(etcd_clusters.with_certificate, alarms=(("77", Alarm.NOSPACE),)),
    with_unsafe_version,
    leaderless,
    leaderless,
    stopped,
    etcd_clusters.blocked_on_log,
    etcd_clusters.unresponsive,
    partial(etcd_clusters.unresponsive, uptime_ticks=2000),
    etcd_clusters.damaged,
    down,
    partial(down, unit_state="active"),
    with_bad_wal,
    partial(down, has_db=False),
    partial(down, log_tail=("the member has been permanently removed from the cluster",)),
    partial(down, log_tail=("no space left on device",), storage=FilesystemSpace(0)),
    partial(down, lock_owner=4471),
    lambda host, _: unreachable(host),
    lambda host, _: MemberFacts(host, problem="permission denied", has_login_error=True),
)
CHANGES = (
    *[{}] * 8,
    FLAG,
    UNREAD,
    {"unit": None},
    {"unit_state": "inactive"},
    {"client_files": None},
    {"certificates": (Certificate("served:2379", 0.0, NOW_UNIX_S - 1),)},
)


@st.composite
def clusters(draw):
    distro = draw(st.sampled_from(list(Distro)))
    hosts = [f"n{number}" for number in range(1, draw(st.sampled_from((1, 2, 3, 3, 3, 5))) + 1)]
    listed = tuple(ListedMember(host[1] * 2, host, (f"https://10.0.0.{host[1]}:2380",)) for host in hosts)
    facts = []
    for host in hosts:
        member = draw(st.sampled_from(MEMBER_MAKERS))(host, distro)
        if member.status:
            member = replace(member, members=listed, status=(replace(member.status[-1], member_id=host[1] * 2),))
        facts.append(member if member.problem else replace(member, **draw(st.sampled_from(CHANGES))))
    return tuple(facts)


def advise(*facts):
    return check_next_steps(diagnose_facts(*facts), facts, "prod")


def parse_recover_options(text, options):
    """Return the options of the `stressor recover` in `text`, or None if there is none to run on these facts."""
    match = re.search(r"stressor recover((?: --(?:without|confirm|set-aside) \w+| --[a-z-]+)*)", text)
    if match is None or text.startswith("restore the storage"):
        return None
    argv = shlex.split(match[1])
    excluded = {argv[index + 1] for index, arg in enumerate(argv) if arg == "--without"}
    return replace(
        options,
        yes=options.yes or "--yes" in argv,
        prove=options.prove or "--prove" in argv,
        without=options.without | excluded,
        set_aside=frozenset(SET_ASIDE.findall(match[1])),
        majority_gone="--majority-gone" in argv,
        confirmed_cluster=argv[argv.index("--confirm") + 1] if "--confirm" in argv else "",
    )


def assert_not_refused(text, facts, options):
    diagnosis, suggested = diagnose_facts(*facts), parse_recover_options(text, options)
    if RESTORE in text:
        require_lost_majority(facts, diagnosis, options, RestoreChoice(set_aside=tuple(SET_ASIDE.findall(text))))
    if suggested is None:
        return
    is_unproven = any(finding.state is MemberState.WEDGED_UNPROVEN for finding in diagnosis.members)
    if suggested.prove and not options.prove and is_unproven:
        # The longer observation collects other facts.
        return
    decisions = preview_recovery(facts, diagnosis, suggested)
    if all(finding.state is not MemberState.STARTING for finding in diagnosis.members):
        # A wait that ends in a refusal is a refusal.
        decisions = [decision for decision in decisions if getattr(decision, "level", None) is not RecoveryLevel.WAIT]
    decision = decisions[0]
    # Printing the restore procedure is what --majority-gone is for.
    assert not isinstance(decision, RecoveryRefusal) or decision.code == "restore-required", (text, decision)


@pytest.mark.slow
@settings(max_examples=500, deadline=None)
@given(clusters(), st.booleans())
def test_suggested_command_never_refuses_the_same_facts(facts, yes):
    diagnosis = advise(*facts)
    for text in (diagnosis.next_command, *(finding.next_command for finding in diagnosis.members)):
        assert_not_refused(text, facts, OPTIONS)
    if not any(attempt.ok for member in facts for attempt in member.linearizable):
        assert not diagnosis.next_command.startswith("replace"), "a replacement needs a quorum"
    options = replace(OPTIONS, yes=yes)
    decision = plan_recovery(facts, diagnose_facts(*facts), options)
    if isinstance(decision, RecoveryRefusal):
        assert_not_refused(decision.next_command, facts, options)


@pytest.mark.slow
@pytest.mark.ci
@settings(max_examples=200, deadline=None)
@given(clusters(), st.sampled_from((FLAG, UNREAD)), st.booleans())
def test_i7_member_that_may_reset_the_cluster_is_never_started(facts, change, majority_gone):
    if facts[0].problem:
        return
    facts = (replace(facts[0], **change), *facts[1:])
    diagnosis = diagnose_facts(*facts)
    assert not diagnosis.get_pause_check("n1").is_safe
    without = frozenset(member.host for member in facts if member.problem)
    options = replace(
        OPTIONS, yes=True, prove=True, without=without, majority_gone=majority_gone, confirmed_cluster="prod"
    )
    for decision in preview_recovery(facts, diagnosis, options):
        if isinstance(decision, RecoveryPlan):
            actions = {step.action for step in decision.steps if step.host == "n1"}
            assert actions <= {StepAction.CONTINUE, StepAction.DRAIN, StepAction.READ}, decision
        elif isinstance(decision, RecoveryRefusal):
            assert decision.code != "restore-required"
            steps = [step for step in decision.manual_steps if step.where.startswith("n1")]
            restarts = [step for step in steps if re.match("kill|systemctl (re)?start", step.command)]
            assert all(change is UNREAD and "only if it has none" in step.where for step in restarts), decision


def test_stopped_member_with_the_flag_is_continued_but_not_killed():
    facts = (stopped("n1", **FLAG), healthy("n2"), healthy("n3"))
    plan, refusal = decide(*facts)
    assert [step.action for step in plan.steps] == [StepAction.CONTINUE]
    assert refusal.next_command.startswith("do not restart n1 with --force-new-cluster")
    text = " ".join(render_diagnosis_text(advise(*facts), facts, None).split())
    assert "n1 has --force-new-cluster in /etc/etcd.env" in text
    assert "safe to kill" not in text


def test_other_members_are_restarted_beside_one_with_the_flag():
    plan = decide(down("n1", **FLAG), down("n2"), down("n3"))[0]
    assert (plan.level, plan.hosts) == (RecoveryLevel.RESTART_ALL, ("n2", "n3"))


@pytest.mark.parametrize("make_damaged", [with_bad_wal, etcd_clusters.damaged])
def test_damaged_majority_is_restored_and_not_replaced(make_damaged):
    facts = (leaderless("n1"), make_damaged("n2"), make_damaged("n3"))
    command = f"{RESTORE} --set-aside n2 --set-aside n3"
    assert advise(*facts).next_command.endswith(command)
    assert decide(*facts)[0].next_command.endswith(command)


def test_i11_no_restore_is_advised_while_a_member_may_return():
    diagnosis = advise(leaderless("n1"), with_bad_wal("n2"), unreachable("n3"))
    assert diagnosis.next_command.startswith("bring back n3")
    assert diagnosis.members[1].next_command.startswith("once the quorum is back, replace")


def test_i11_no_restore_is_advised_for_one_host_of_an_unknown_cluster():
    (refusal,) = decide(with_bad_wal("n2"), target_args=("--host", "n2"))
    assert refusal.next_command.startswith("if the cluster has no other members")
    diagnosis = add_restore_condition(etcd_clusters.diagnose_facts(with_bad_wal("n2")))
    assert diagnosis.next_code is NextStepCode.MANUAL
    assert "If the cluster has no other members" in diagnosis.next_command


def test_advice_keeps_the_condition_of_a_risky_option():
    powered_off = advise(leaderless("n1"), down("n2"), unreachable("n3"))
    assert powered_off.next_command.endswith("if they are powered off: stressor recover --without n3")
    queues = {"listeners": (Listener(2380, 1, 812),), "queued_again": (Listener(2380, 9, 812),)}
    wedged = etcd_clusters.unresponsive("n3", **queues)
    old_version = advise(with_unsafe_version("n1", Distro.KUBEADM), healthy("n2"), wedged)
    assert old_version.next_command.startswith("copy the data directories")
    assert old_version.next_command.endswith("stressor recover --yes")


def test_recover_is_not_suggested_for_members_that_it_cannot_start():
    facts = [down(host, unit=None, unit_state=None) for host in etcd_clusters.HOSTS]
    assert advise(*facts).next_command.startswith("start etcd on n1 with the tool that manages it")


def test_refusal_that_comes_before_a_wait_is_not_skipped_with_it():
    facts = (*map(healthy, ("n1", "n2", "n5")), etcd_clusters.damaged("n3"), down("n4", unit_state="active"))
    assert "stressor recover" not in advise(*facts).next_command


def test_docs_command_gets_no_cluster_option():
    facts = (healthy("n1", members=MEMBER_LIST), healthy("n2"), with_bad_wal("n3"))
    assert "`stressor docs etcd-recovery`" in format_diagnosis_next_step(advise(*facts), "prod")
    assert "`stressor docs etcd-recovery`" in format_recovery_next_step(decide(*facts)[0], OPTIONS)


@pytest.mark.parametrize("options", [{}, {"majority_gone": True, "confirmed_cluster": "prod"}])
def test_i7_exclusion_that_the_operator_did_not_give_leads_to_no_restore(options):
    facts = (unreachable("n1"), leaderless("n2"), with_bad_wal("n3"))
    refusal = decide(*facts, **options)[-1]
    assert (refusal.code, refusal.manual_steps) == ("member-unreachable", ())
    assert refusal.next_command.startswith("bring back n1")


def test_unread_member_that_the_restore_leaves_off_does_not_withhold_it():
    lost = down("n2", unit=None, unit_state=None, **UNREAD)
    facts = (leaderless("n1"), replace(lost, distro=None), with_bad_wal("n3"))
    assert decide(*facts, majority_gone=True, confirmed_cluster="prod")[-1].code == "restore-required"


def test_unread_member_gets_a_manual_check_and_then_a_manual_start():
    (refusal,) = decide(down("n1", Distro.SYSTEMD, **UNREAD), healthy("n2"), healthy("n3"))
    check, start = refusal.manual_steps
    assert check.command == "systemctl show -p ExecStart,Environment,EnvironmentFiles etcd.service"
    assert start.command == "systemctl start --no-block etcd.service"
    assert start.where == "n1, only if it has none of these flags"
    assert check.command in refusal.next_command
