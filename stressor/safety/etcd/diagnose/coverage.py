"""What a diagnosis did not check, and the failures that it saw on members that still count as healthy (I12)."""

from collections.abc import Iterator, Sequence
from urllib.parse import urlsplit

from stressor.safety.etcd.diagnose import symptoms
from stressor.safety.etcd.model.diagnosis import Cause, CauseKind, Coverage, Diagnosis, MemberState
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.model.member_ids import format_member_id

_MEMBERSHIP_KINDS = (CauseKind.LEARNER, CauseKind.VOTER_NOT_QUERIED)


def evaluate_coverage(diagnosis: Diagnosis, facts: Sequence[MemberFacts]) -> Coverage:
    """Return the scope and the warnings that belong to the verdict of `diagnosis`."""
    # The hosts are always named: --host or Ansible's --limit may have left out some that no member list shows.
    scope = [f"etcd on {', '.join(member.host for member in facts)}"]
    if member_ids := list_unexamined_members(diagnosis):
        scope.append(f"members that were not examined: {', '.join(member_ids)}")
    scope += _describe_other_etcds(facts)
    uncompared = symptoms.find_uncompared_hosts(facts)
    if uncompared and len(facts) > 1:
        hosts = "" if len(uncompared) == len(facts) else f" for {', '.join(uncompared)}"
        scope.append(f"hashes not compared{hosts}: differing data would go unnoticed")
    unchecked = [member.host for member in facts if member.status and not member.data.is_origin_checked]
    if unchecked:
        hosts = "" if len(unchecked) == len(facts) else f" on {', '.join(unchecked)}"
        scope.append(f"the data's origin was not checked{hosts}: a rebuilt cluster would go unnoticed")

    warnings: list[str] = []
    hosts_by_gap: dict[str, list[str]] = {}
    for finding, member in zip(diagnosis.members, facts, strict=True):
        if finding.state is not MemberState.HEALTHY:
            continue
        warnings += _describe_failed_checks(member)
        if gap := ", ".join(_list_unread_checks(member)):
            hosts_by_gap.setdefault(gap, []).append(member.host)
    for gap, names in hosts_by_gap.items():
        scope.append(f"not read on {', '.join(names)}: {gap}")
    warnings += [cause.message for cause in diagnosis.cause_details if is_warning(cause)]
    return Coverage(tuple(scope), tuple(warnings))


def _describe_other_etcds(facts: Sequence[MemberFacts]) -> Iterator[str]:
    """Name the etcd clusters that were passed over, and an examined one that the API server does not name."""
    other_ports = sorted({port for member in facts for port in member.other_etcd_ports})
    if other_ports:
        yield f"not examined: another etcd on the same hosts, with clients on port {', '.join(map(str, other_ports))}"
    for member in facts:
        api_ports = {urlsplit(url).port for url in member.api_etcd_urls}
        if api_ports and member.client_port is not None and member.client_port not in api_ports:
            yield (
                f"{member.host}: the examined etcd is on port {member.client_port}, but the API server stores its "
                f"objects at {', '.join(member.api_etcd_urls)}"
            )


def is_warning(cause: Cause) -> bool:
    """Return whether `cause` is a failure that leaves the cluster healthy."""
    return not cause.is_fault and cause.kind not in _MEMBERSHIP_KINDS


def list_unexamined_members(diagnosis: Diagnosis) -> list[str]:
    """Return the hexadecimal ids of the listed voters and learners that run on none of the examined hosts."""
    member_ids = []
    for cause in diagnosis.cause_details:
        if cause.kind in _MEMBERSHIP_KINDS and not cause.hosts:
            member_ids.append(format_member_id(cause.member_id or "unknown"))
    return member_ids


def _list_unread_checks(member: MemberFacts) -> list[str]:
    """Return the missing inputs of rules that could have found a fault."""
    is_read_by_name = {
        "processes": member.threads is not None,
        "fsync latency": len(member.counters) >= 2,
        "log": member.log_tail is not None,
        "start configuration": not member.is_start_config_unread,
        "clock": member.clock_offset_s is not None,
        "certificates": bool(member.certificates) or member.server_files is None,
    }
    return [name for name, is_read in is_read_by_name.items() if not is_read]


def _describe_failed_checks(member: MemberFacts) -> Iterator[str]:
    if member.unit_state not in (None, "active"):
        yield f"{member.host}: {member.unit} is {member.unit_state}, expected active"
    checks = [("/livez", member.livez)]
    # A learner refuses linearizable reads by design, and these endpoints make one.
    if not member.is_learner:
        checks += [("/health", member.health), ("/readyz", member.readyz)]
        checks += [("a read", attempt) for attempt in (*member.serializable, *member.linearizable)]
    for name, result in checks:
        if result is None or result.ok:
            continue
        problem = f"timed out after {result.took_s:.0f} s" if result.ok is None else f"failed: {result.detail}"
        yield f"{member.host}: {name} {problem}"
