"""A run's journal: append-only JSON lines, readable during the run and valid after SIGKILL at any byte.

The first line is the header, with the only wall-clock anchor. Every other line is a record: `{"t": seconds since the
anchor, "kind": "event.SampleTaken", "data": {...}}`. Kinds start with `event.`, `effect.` or `note.`, and readers keep
unknown kinds. A run packs its samples and other frequent records (`packing`), and readers unpack them. A record's
`value` is its data as a typed event, effect or note (`values`).

A separate thread writes the file, so that stopping load never waits for a disk (I8). A run delegates the
writes to a child process, because a thread blocked on a hung disk would prevent the exit, and alerts depend on the exit
code.
"""
