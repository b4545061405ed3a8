"""A process that writes half of a run, reports that, and blocks."""

import sys
from collections.abc import Iterator

from stressor.track.history.model import StoredPhase, StoredRun
from stressor.track.history.store import open_store
from tests.support.stored_runs import build_run


class _BlockingPhases(tuple[StoredPhase, ...]):
    """Blocks when it is iterated."""

    def __iter__(self) -> Iterator[StoredPhase]:
        print("half of r1 is written", flush=True)
        sys.stdin.read()
        return super().__iter__()


def _build_blocking_run() -> StoredRun:
    stored_run = build_run(1)
    object.__setattr__(stored_run, "phases", _BlockingPhases())
    return stored_run


if __name__ == "__main__":
    with open_store(sys.argv[1]) as store:
        store.save_run(_build_blocking_run())
