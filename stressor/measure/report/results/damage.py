"""Find the records of a journal that its report passes over, or reads only in part.

A report shows what is left of a damaged record. That cannot support READY: the lost part may have been a failure (I11).
"""

from collections.abc import Mapping

from stressor.base.common.lenient_json import get_mappings
from stressor.base.common.results import PhaseResult
from stressor.base.decoding import decode_exact_record, decode_record
from stressor.engine.journal.reader import Journal
from stressor.engine.journal.records import FREQUENT_KINDS, JournalRecord, RecordKind
from stressor.engine.journal.values import RECORD_CLASSES
from stressor.measure.report.model import ClusterFacts
from stressor.measure.report.replay.records import parse_stored_results

_KNOWN_KINDS = frozenset(RecordKind)
_CLASSES: Mapping[str, type] = {**RECORD_CLASSES, RecordKind.CLUSTER: ClusterFacts}
_UNCHECKED_KINDS = FREQUENT_KINDS | {RecordKind.CLEANUP_REPEATED}
"""A damaged sample is unknown, which never passes (I4). A repeated cleanup is written without its class's time."""
_VERSIONS_WITH_OTHER_KEYS = ("0.1.", "0.2.", "0.3.", "0.4.")
"""Their records have keys that today's classes lack, so only the types of their values are checked."""


def describe_damage(journal: Journal) -> str:
    """Return a phrase such as "3 of its records are damaged", or "" for an intact journal."""
    version = journal.header.version if journal.header else ""
    has_current_keys = not version.startswith(_VERSIONS_WITH_OTHER_KEYS)
    count = 0
    for record in journal.digest.records:
        if record.kind not in _UNCHECKED_KINDS and not _is_intact(record, has_current_keys=has_current_keys):
            count += 1
    # The last line of a run that was killed, or is still writing, is often incomplete.
    if journal.is_truncated and any(journal.filter_records((RecordKind.FINISH,))):
        count += 1
    return f"{count} of its records {'is' if count == 1 else 'are'} damaged" if count else ""


def _is_intact(record: JournalRecord, *, has_current_keys: bool) -> bool:
    decode = decode_exact_record if has_current_keys else decode_record
    try:
        if record.kind == RecordKind.RESULTS:
            _, is_whole = parse_stored_results(record.data)
            return is_whole and all(decode(PhaseResult, entry) for entry in get_mappings(record.data, "phases"))
        if record.kind in _CLASSES:
            decode(_CLASSES[record.kind], record.data)
    except ValueError:
        return False
    return record.kind in _KNOWN_KINDS
