"""Check a diagnosis's next steps against the recovery planner, so that none names a recovery that would refuse."""

from collections.abc import Sequence
from dataclasses import replace

from stressor.safety.etcd.model.diagnosis import Diagnosis, NextStepCode
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.recover import planner, refusals
from stressor.safety.etcd.recover.model import RecoveryOptions, RecoveryRefusal

_LEADS_TO_RECOVERY = (NextStepCode.RECOVER, NextStepCode.WAIT, NextStepCode.RESTORE)
_CONDITIONS = {
    planner.VERSION_UNSAFE: "copy the data directories, because a kill can corrupt this etcd version. Then: ",
    planner.MEMBER_UNREACHABLE: "bring back the unreachable members, or if they are powered off: ",
}
"""What the operator must know before adding an option. `recover` prints it among its reasons."""


def check_next_steps(diagnosis: Diagnosis, facts: Sequence[MemberFacts], cluster: str | None) -> Diagnosis:
    """Return the diagnosis with the planner's advice in place of each recovery that it would refuse."""
    # Over SSH, `recover` always has a snapshot command. This one is never run.
    options = RecoveryOptions(cluster or "CLUSTER", "advice", snapshot=("stressor", "etcd", "snapshot"))
    refusal = planner.predict_outcome(facts, diagnosis, options)
    if not isinstance(refusal, RecoveryRefusal):
        return diagnosis

    text, code = refusal.next_command, NextStepCode.MANUAL
    is_about_access = refusal.code in (planner.MEMBER_UNREACHABLE, planner.MAJORITY_UNREACHABLE)
    if is_about_access and any(member.has_login_error for member in facts):
        # That refusal points back to `stressor diagnose`.
        text = refusals.choose_next_step(planner.build_cluster_view(facts, diagnosis, options))
    elif refusal.code in planner.MISSING_OPTION_CODES:
        text, code = _CONDITIONS.get(refusal.code, "") + text, NextStepCode.RECOVER
    elif diagnosis.next_code is NextStepCode.RESTORE:
        code = NextStepCode.RESTORE

    # A member whose data differs is manual work, unless the planner can replace it.
    replaced_hosts: tuple[str, ...] = ()
    if diagnosis.is_corruption_replaceable and code is NextStepCode.RECOVER:
        replaced_hosts = diagnosis.data.lost_hosts
    findings = []
    for finding in diagnosis.members:
        is_refused = finding.next_code in _LEADS_TO_RECOVERY or finding.host in replaced_hosts
        findings.append(replace(finding, next_command=text, next_code=code) if is_refused else finding)
    diagnosis = replace(diagnosis, members=tuple(findings))
    if diagnosis.next_code in _LEADS_TO_RECOVERY or replaced_hosts:
        return replace(diagnosis, next_command=text, next_code=code)
    return diagnosis
