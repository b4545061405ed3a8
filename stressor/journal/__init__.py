"""The journal of one run: append-only JSON lines, readable while the run goes on, valid after
SIGKILL at any byte.

The first line is the header with the one wall-clock anchor; each further line is a record
`{"t": seconds since the anchor, "kind": "event.SampleTaken", "data": {...}}`. Kinds start with
`event.`, `effect.` or `note.`; a reader keeps kinds that it does not know. The file is written by a
thread of its own: nothing that stops load ever waits for a disk (I8). A run has a child write it: a
process cannot end while one of its threads waits for a disk that hangs, and the exit code of a run
is what somebody is paged by.
"""

from stressor.journal.reading import SCHEMA, Header, Journal, Record, parse, read
from stressor.journal.writing import JournalWriter, encode, kind_of

__all__ = [
    "SCHEMA",
    "Header",
    "Journal",
    "JournalWriter",
    "Record",
    "encode",
    "kind_of",
    "parse",
    "read",
]
