"""A process that writes half of a run, reports that, and blocks."""

import sys
from collections.abc import Iterator

from stressor.core.past import PastPhase, PastRun
from stressor.history.store import open_store
from tests.history.runs import run


class _Half(tuple[PastPhase, ...]):
    """Blocks when it is iterated."""

    def __iter__(self) -> Iterator[PastPhase]:
        print("half of r1 is written", flush=True)
        sys.stdin.read()
        return super().__iter__()


def _stuck() -> PastRun:
    whole = run(1)
    object.__setattr__(whole, "phases", _Half())
    return whole


if __name__ == "__main__":
    with open_store(sys.argv[1]) as store:
        store.put(_stuck())
