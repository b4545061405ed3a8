"""Record what `stressor cleanup` finds on hosts that a run left unproven: their uptime, and that the load is dead.

A server takes longer to reboot than a run waits for it.
"""

import os
import socket
import time
from collections.abc import Mapping, Sequence
from pathlib import Path

from stressor.engine.journal.append import append_late_note, is_closed
from stressor.engine.journal.notes import HostsVerified, HostUptime
from stressor.engine.journal.reader import Journal, read_journal
from stressor.engine.journal.records import RecordKind
from stressor.measure.report.model import JOURNAL_SILENCE_S
from stressor.measure.report.results.summary import summarize_run


def record_uptimes(journal_path: Path, boots_unix_s: Mapping[str, float]) -> None:
    """`boots_unix_s` says when each host booted, on this machine's clock. Raises JournalError and OSError."""
    journal = read_journal(journal_path)
    if journal.header is None or not is_closed(journal):
        return
    report, now_unix_s = summarize_run(journal, (), is_analysed=False), time.time()
    rebooted = {guard.host for guard in report.guards if guard.has_rebooted}
    for proof in report.proofs:
        if proof.proven or proof.host in rebooted or proof.host not in boots_unix_s:
            continue
        uptime_s, read_s = now_unix_s - boots_unix_s[proof.host], now_unix_s - journal.header.anchor_unix_s
        append_late_note(journal_path, journal, RecordKind.HOST_UPTIME, HostUptime(proof.host, uptime_s, read_s))


def record_verified_hosts(journal_path: Path, hosts: Sequence[str]) -> None:
    """Record that `hosts` had no load after the run's objects were gone. Raises JournalError and OSError."""
    journal = read_journal(journal_path)
    if not is_closed(journal) and not _was_killed(journal, journal_path):
        return
    report = summarize_run(journal, (), is_analysed=False)
    if report.has_unproven_load and report.verified_unix_s is None:
        append_late_note(journal_path, journal, RecordKind.HOSTS_VERIFIED, HostsVerified(tuple(hosts), time.time()))


def _was_killed(journal: Journal, path: Path) -> bool:
    """Only the run's own machine can tell. A run in another PID namespace is invisible there, but keeps writing."""
    header = journal.header
    if header is None or journal.is_truncated or header.host != socket.gethostname():
        return False
    return not os.path.exists(f"/proc/{header.pid}") and time.time() - path.stat().st_mtime > JOURNAL_SILENCE_S
