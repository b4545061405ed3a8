"""Verify a cluster after a recovery, read-only: its identity, data, quorum stability and API server readiness."""

import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace

from stressor.base import wire
from stressor.safety.etcd.diagnose import symptoms
from stressor.safety.etcd.diagnose.coverage import evaluate_coverage
from stressor.safety.etcd.diagnose.diagnosis import diagnose_cluster
from stressor.safety.etcd.model.diagnosis import Coverage, MemberState
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.model.member_ids import format_member_id
from stressor.safety.etcd.model.readings import Distro
from stressor.safety.etcd.recover.cluster_view import (
    evaluate_quorum,
)
from stressor.safety.etcd.recover.model import (
    RecoveryStep,
    StepAction,
)
from stressor.safety.etcd.recover.step_runner import StepResult, StepState


def find_recovery_problems(before: Sequence[MemberFacts], after: Sequence[MemberFacts]) -> tuple[str, ...]:
    """Return the problems after a recovery: a lost quorum, or a change to something that must not change.

    Values that either observation lacks are not compared.
    """
    problems = ["no member serves a linearizable read"] if evaluate_quorum(after) is False else []
    problems += _describe_id_change(
        "the cluster id", symptoms.list_cluster_ids(before), symptoms.list_cluster_ids(after)
    )
    problems += _describe_id_change("the member list", _list_member_ids(before), _list_member_ids(after))
    problems += [f"the data of {host} differs from the others'" for host in symptoms.find_divergent_hashes(after)]
    # Only a member that serves linearizable reads has every acknowledged write.
    was, now = _get_max_revision(before), _get_max_revision(filter(symptoms.has_linearizable_read, after))
    problems += [f"writes were lost: the revision went back from {was} to {now}"] if 0 < now < was else []
    leaders = {member.status[-1].leader for member in after if member.status} - {None}
    if len(leaders) > 1:
        problems.append(f"the members report {len(leaders)} leaders")
    return tuple(problems)


def count_elections(earlier: Sequence[MemberFacts], later: Sequence[MemberFacts]) -> int:
    """Count the raft terms between two observations."""
    first, last = _get_max_term(earlier), _get_max_term(later)
    return 0 if first is None or last is None else max(0, last - first)


def _describe_id_change(subject: str, before: frozenset[str], after: frozenset[str]) -> list[str]:
    if not before or not after or before == after:
        return []
    new, old = (", ".join(sorted(map(format_member_id, ids))) for ids in (after, before))
    return [f"{subject} changed from {old} to {new}"]


def _list_member_ids(facts: Sequence[MemberFacts]) -> frozenset[str]:
    return frozenset(row.member_id for row in symptoms.get_member_list(facts) or ())


def _get_max_revision(facts: Iterable[MemberFacts]) -> int:
    """Return the highest revision of any member; 0 if unknown."""
    return max((member.status[-1].revision for member in facts if member.status), default=0)


def _get_max_term(facts: Sequence[MemberFacts]) -> int | None:
    return max((member.status[-1].raft_term for member in facts if member.status), default=None)


MONITOR_INTERVAL_S = 10.0


API_READY_S = 60.0
"""Time for API servers to become ready after the monitoring. The kubelet's back-off for one that crashed repeatedly is
several minutes, most of which the monitoring covers."""


PollFacts = Callable[[], Sequence[MemberFacts]]


@wire.names(renamed={"problems": "complaints", "unobserved_s": "unseen_s"}, optional=["unhealthy_hosts", "coverage"])
@dataclass(frozen=True, slots=True)
class MonitoringResult:
    """The result of monitoring after a recovery. `problems` is empty if the cluster stayed healthy.

    `unobserved_s` is how long, at the end, the quorum was unknown. `servers` holds, per host, the API server's last
    response (action `ready`) or an inactive unit (action `start`).
    """

    held_s: float
    problems: tuple[str, ...]
    unobserved_s: float = 0.0
    servers: tuple[StepResult, ...] = ()
    unhealthy_hosts: tuple[str, ...] = ()
    """Hosts whose member was neither healthy nor merely slow in the last poll."""
    coverage: Coverage | None = None
    """The scope of the last poll, and the failures that any poll saw."""

    @property
    def unready(self) -> tuple[StepResult, ...]:
        """Hosts whose API server is not ready, or whose unit is not active."""
        return tuple(result for result in self.servers if result.state is not StepState.DONE)


def monitor_quorum(
    before: Sequence[MemberFacts],
    observe: PollFacts,
    hold_s: float,
    *,
    now_s: Callable[[], float] = time.monotonic,
    sleep: Callable[[float], None] = time.sleep,
    print_line: Callable[[str], None] = lambda _: None,
) -> MonitoringResult:
    """Monitor the members for `hold_s`, at least once.

    Stops at the first problem: a cluster id or member list that differs from `before`, a lost quorum, or a new
    election. A poll without any response counts neither way.
    """
    start_s = seen_s = now_s()
    first: Sequence[MemberFacts] = ()
    while True:
        facts = observe()
        problems, at_s = find_recovery_problems(before, facts), now_s()
        if evaluate_quorum(facts):
            first, seen_s = first or facts, at_s
        if count_elections(first, facts):
            problems = (*problems, "a new leader election occurred")
        held_s, unobserved_s = at_s - start_s, 0.0 if evaluate_quorum(facts) else at_s - seen_s
        if problems or held_s >= hold_s:
            return MonitoringResult(held_s, problems, unobserved_s)
        state = f"unknown for {unobserved_s:.0f} s" if unobserved_s else "holds, no new election"
        print_line(f"monitor   {held_s:.0f} of {hold_s:.0f} s: quorum {state}")
        sleep(min(MONITOR_INTERVAL_S, hold_s - held_s))


def add_member_health(
    monitoring: MonitoringResult, polls: Sequence[Sequence[MemberFacts]], now_unix_s: float
) -> MonitoringResult:
    """Add what `polls`, at least one, show about each member. The quorum can hold while a member fails again (I12)."""
    warnings: list[str] = []
    for facts in polls:
        diagnosis = diagnose_cluster(facts, now_unix_s=now_unix_s)
        warnings += [cause.message for cause in diagnosis.cause_details if cause.is_fault]
        for finding in diagnosis.members:
            if finding.state is not MemberState.HEALTHY:
                warnings.append(f"{finding.host} during the monitoring: {finding.state}")
    last_diagnosis = diagnose_cluster(polls[-1], now_unix_s=now_unix_s)
    coverage = evaluate_coverage(last_diagnosis, polls[-1])
    # A member that has just restarted is often slow for a while. That is a warning, not a failed recovery.
    accepted = (MemberState.HEALTHY, MemberState.SLOW)
    unhealthy_hosts = tuple(finding.host for finding in last_diagnosis.members if finding.state not in accepted)
    unique_warnings = tuple(dict.fromkeys((*warnings, *coverage.warnings)))
    return replace(monitoring, unhealthy_hosts=unhealthy_hosts, coverage=Coverage(coverage.scope, unique_warnings))


def verify_control_plane(
    before: Sequence[MemberFacts],
    observe: PollFacts,
    build_step: Callable[[MemberFacts], RecoveryStep | None],
    run_steps: Callable[[Sequence[RecoveryStep]], Sequence[StepResult]],
    *,
    now_s: Callable[[], float] = time.monotonic,
    sleep: Callable[[float], None] = time.sleep,
) -> tuple[StepResult, ...]:
    """Check the control plane of each host until all pass or API_READY_S has passed.

    `build_step` builds the step that requests /readyz. A host's API server is checked unless the observations, `before`
    included, agree that it has none. Its unit must be active as well.
    """
    history, end_s = list(before), now_s() + API_READY_S
    hosts = sorted({facts.host for facts in before})
    while True:
        latest = {facts.host: facts for facts in observe() if facts.host in hosts}
        history += latest.values()
        expected = [host for host in hosts if _expects_api_server(host, history)]
        steps = [step for host in expected if host in latest and (step := build_step(latest[host]))]
        answers = {answer.host: answer for answer in run_steps(steps)} if steps else {}
        results = []
        for host in hosts:
            facts = latest.get(host, MemberFacts(host))
            result = answers.get(host, _report_missing_server(facts)) if host in expected else None
            if result is None or result.state is StepState.DONE:
                result = _check_unit(facts) or result
            if result is not None:
                results.append(result)
        if all(result.state is StepState.DONE for result in results) or now_s() >= end_s:
            return tuple(results)
        sleep(MONITOR_INTERVAL_S)


def _expects_api_server(host: str, history: Sequence[MemberFacts]) -> bool:
    values = {facts.serves_api for facts in history if facts.host == host}
    return True in values or False not in values


def _report_missing_server(facts: MemberFacts) -> StepResult:
    unknown = f"could not be checked: {facts.problem or 'the host did not answer'}"
    detail = unknown if facts.serves_api is None else "no API server runs there"
    return StepResult(facts.host, StepAction.READY, StepState.FAILED, detail)


def _check_unit(facts: MemberFacts) -> StepResult | None:
    """A failure if the unit is not active. RKE2 and k3s stay `activating` while their start-up is
    stuck, even with an old API server still answering, so their state must be known."""
    required = facts.distro in (Distro.RKE2, Distro.K3S)
    if facts.unit_state == "active" or (facts.unit_state is None and not required):
        return None
    detail = f"{facts.unit} is {facts.unit_state or 'in an unknown state'}, expected active"
    return StepResult(facts.host, StepAction.START, StepState.FAILED, detail)


def find_replacement_problems(before: Sequence[MemberFacts], after: Sequence[MemberFacts]) -> tuple[str, ...]:
    """Return the problems after a replacement. Only one member id may have changed."""
    problems = []
    if symptoms.list_cluster_ids(before) and symptoms.list_cluster_ids(after) - symptoms.list_cluster_ids(before):
        problems.append("the cluster id changed")
    voters = [row for row in symptoms.get_member_list(after) or () if not row.is_learner]
    if len(voters) != len(after):
        problems.append(f"the cluster has {len(voters)} voters, expected {len(after)}")
    if symptoms.find_divergent_hashes(after):
        problems.append("the members' data differs")
    return tuple(problems)
