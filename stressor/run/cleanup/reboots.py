"""Record the uptime of a host that a run left unproven. A server takes longer to reboot than a run waits for it."""

import os
import time
from collections.abc import Mapping
from pathlib import Path

from stressor.journal.reader import read_journal
from stressor.journal.records import RecordKind
from stressor.journal.writer import format_record
from stressor.report.summary import summarize_run


def record_uptimes(journal_path: Path, boots_unix_s: Mapping[str, float]) -> None:
    """`boots_unix_s` says when each host booted, on this machine's clock. Raises JournalError and OSError."""
    journal = read_journal(journal_path)
    # A run that has not finished may still be writing, and a line after an incomplete one would damage the journal.
    if journal.header is None or journal.is_truncated or not any(journal.filter_records((RecordKind.FINISH,))):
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


def _append_line(path: Path, line: bytes) -> None:
    with open(os.open(path, os.O_WRONLY | os.O_APPEND | os.O_NOFOLLOW), "ab") as file:
        file.write(line)
