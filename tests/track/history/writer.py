"""A process that stores one run."""

import sys

from stressor.track.history.store import open_store
from tests.support.stored_runs import build_run

if __name__ == "__main__":
    with open_store(sys.argv[1]) as store:
        store.save_run(build_run(int(sys.argv[2])))
