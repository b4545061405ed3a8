"""Tell a crash from a network cut: compare a lost host's boot ID with the one in the next run of its soak."""

from collections.abc import Mapping
from dataclasses import replace

from stressor.base.common.codes import Code
from stressor.base.common.results import Finding, SoakPart
from stressor.base.common.text import format_name_list
from stressor.base.common.verdict import merge_verdicts
from stressor.base.model.outcomes import Verdict
from stressor.engine.journal.reader import Journal
from stressor.measure.report.replay.run import replay_journal
from stressor.measure.report.results.soak.end import EarlyEnd, find_control_plane_hosts

_UNKNOWN_BOOT_ID = "-"


def read_boot_ids(journal: Journal) -> dict[str, str]:
    """Return the boot ID that each guard reported when it was armed."""
    boot_ids = {}
    for host, guard in replay_journal(journal).guards.items():
        if guard.armed_s is not None:
            boot_ids[host] = _UNKNOWN_BOOT_ID
        for fact in guard.facts:
            name, _, value = fact.partition("=")
            if name == "boot_id" and value:
                boot_ids[host] = value
    return boot_ids


def find_lost_boot_ids(journal: Journal, phase: str, end: EarlyEnd) -> dict[str, str]:
    """Return the boot IDs of the loaded, control-plane and etcd hosts that lost contact."""
    plan = replay_journal(journal).plan
    hosts = find_control_plane_hosts(plan)
    for step in plan.steps:
        if step.phase == phase:
            hosts.update(step.nodes, *(part.nodes for part in step.parts))
    boot_ids = read_boot_ids(journal)
    return {host: boot_ids.get(host, _UNKNOWN_BOOT_ID) for host in sorted(hosts & end.lost_hosts)}


def report_reboots(part: SoakPart, boot_ids: Mapping[str, str]) -> SoakPart:
    """Add a finding to an earlier part for each lost host that has another boot ID now.

    If every ID is unchanged, a part that was inconclusive only for a possible crash passes.
    """
    result, is_clearable = part.result, part.is_doubt_clearable
    unchecked = {}
    for host, earlier_id in part.lost_boot_ids.items():
        if host not in boot_ids:
            unchecked[host] = earlier_id
            continue
        if _UNKNOWN_BOOT_ID in (earlier_id, boot_ids[host]):
            text, code = f"{host} lost contact and may have rebooted: its boot ID is unknown", Code.SOAK_BOOT_ID_UNKNOWN
        elif earlier_id != boot_ids[host]:
            text, code = f"{host} lost contact and rebooted: its boot ID has changed", Code.SOAK_HOST_REBOOTED
        else:
            continue
        # The load may have crashed the host, so this is no PASS. A person may have rebooted it, so it is no FAIL.
        is_clearable = False
        advice = f"look for a crash with `journalctl -k -b -1` on {host}, then start a new soak"
        result = replace(
            result,
            verdict=merge_verdicts((result.verdict, Verdict.UNKNOWN)),
            findings=(Finding(Verdict.UNKNOWN, text, advice, code=code), *result.findings),
            reasons=(text, *result.reasons),
        )
    if is_clearable and part.lost_boot_ids and not unchecked:
        text = f"{format_name_list(part.lost_boot_ids)} lost contact, but did not reboot"
        note = Finding(Verdict.PASS, text, code="soak-host-not-rebooted")
        result = replace(result, verdict=Verdict.PASS, findings=(note, *result.findings[1:]), reasons=())
    return replace(part, result=result, lost_boot_ids=unchecked, is_doubt_clearable=is_clearable)
