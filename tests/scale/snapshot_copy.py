"""The measured process of test_restore_copy.py: copy and verify a snapshot as `stressor etcd restore` does."""

import json
import pickle
import re
import sys
import time
from contextlib import closing
from pathlib import Path

from stressor.safety.etcd.diagnose.collector import connect_host
from stressor.safety.etcd.restore.connections import HostConnections
from stressor.safety.etcd.restore.scratch import ScratchSpace
from stressor.safety.etcd.restore.sources import SourceFinder
from stressor.safety.etcd.restore.transfer import copy_file


def main():
    hosts, source, target = pickle.load(sys.stdin.buffer)
    with closing(HostConnections(hosts, connect_host)) as connections:
        copy_file(connections, source, [target])
        copied_at_s = time.monotonic()
        # Plain ssh verifies nothing, so this counts for the memory and not for the time.
        with SourceFinder(connections, None).open_snapshot(source, ScratchSpace.in_temp_dir()):
            peak_kib = int(re.search(r"VmHWM:\s+(\d+)", Path("/proc/self/status").read_text())[1])
    print(json.dumps({"copied_at_s": copied_at_s, "memory_mib": round(peak_kib / 1024, 1)}))


if __name__ == "__main__":
    main()
