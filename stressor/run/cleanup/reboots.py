"""Record what `stressor cleanup` finds on hosts that a run left unproven: their uptime, and that the load is dead.

A server takes longer to reboot than a run waits for it.
"""

import os
import time
from collections.abc import Mapping, Sequence
from pathlib import Path

from stressor.journal.reader import Journal, read_journal
from stressor.journal.records import RecordKind
from stressor.journal.writer import format_record
from stressor.report.summary import summarize_run


def record_uptimes(journal_path: Path, boots_unix_s: Mapping[str, float]) -> None:
    """`boots_unix_s` says when each host booted, on this machine's clock. Raises JournalError and OSError."""
    journal = read_journal(journal_path)
    if journal.header is None or not _is_closed(journal):
        return
    report, now_unix_s = summarize_run(journal, (), is_analysed=False), time.time()
    rebooted = {guard.host for guard in report.guards if guard.has_rebooted}
    for proof in report.proofs:
        if proof.proven or proof.host in rebooted or proof.host not in boots_unix_s:
            continue
        uptime_s, read_s = now_unix_s - boots_unix_s[proof.host], now_unix_s - journal.header.anchor_unix_s
        data = {"host": proof.host, "uptime_s": uptime_s, "read_s": read_s}
        # The record takes the time of the last one, so that the run keeps its length.
        _append_line(journal_path, format_record(RecordKind.HOST_UPTIME, report.last_s or 0.0, data))


def record_verified_hosts(journal_path: Path, hosts: Sequence[str]) -> None:
    """Record that `hosts` had no load after the run's objects were gone. Raises JournalError and OSError."""
    journal = read_journal(journal_path)
    if not _is_closed(journal):
        return
    report = summarize_run(journal, (), is_analysed=False)
    if report.has_unproven_load and report.verified_unix_s is None:
        data = {"hosts": list(hosts), "at_unix_s": time.time()}
        _append_line(journal_path, format_record(RecordKind.HOSTS_VERIFIED, report.last_s or 0.0, data))


def _is_closed(journal: Journal) -> bool:
    """A run that has not finished may still be writing, and a line after an incomplete one would damage the journal."""
    return not journal.is_truncated and any(journal.filter_records((RecordKind.FINISH,)))


def _append_line(path: Path, line: bytes) -> None:
    """Keep the modification time: it tells which run is the latest, and whether a run's pod can still start."""
    with open(os.open(path, os.O_WRONLY | os.O_APPEND | os.O_NOFOLLOW), "ab") as file:
        before = os.fstat(file.fileno())
        file.write(line)
        file.flush()
        os.utime(file.fileno(), ns=(before.st_atime_ns, before.st_mtime_ns))
