"""Run a load's command as its container does: in the load image, under the entry point, in a PID namespace."""

import subprocess
import time
from contextlib import contextmanager, suppress
from pathlib import Path

from stressor.access.kube.job import ENTRY_POINT
from tests.support.load_tools import build_image_command

RUN = "rload01"
MIB = 2**20
OVERRIDES = "/var/tmp"
"""A directory of the image that comes first on PATH. Bind programs there to replace the image's."""


@contextmanager
def start_load(argv, binds=None, prefix=(), deadline_s=100):
    """Yield the process whose only child is the entry point. `prefix` is a command such as `nice`."""
    now = int(time.time())
    variables = (f"STRESSOR_RUN={RUN}", f"STRESSOR_START_BY={now + 60}", f"STRESSOR_END_BY={now + deadline_s}")
    command = build_image_command(("env", f"PATH={OVERRIDES}:/usr/bin", *variables, ENTRY_POINT, *argv), binds)
    namespace = ("unshare", "--pid", "--fork", "--kill-child", "--mount-proc")
    with subprocess.Popen(
        (*prefix, *namespace, *command), stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as load:
        try:
            yield load
        finally:
            load.kill()


def list_descendants(pid):
    """Return the PIDs below `pid`, parents first."""
    children = []
    with suppress(FileNotFoundError, ProcessLookupError):
        children = [int(child) for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]
    return [descendant for child in children for descendant in (child, *list_descendants(child))]


def read_process_files(load, name):
    texts = []
    for pid in list_descendants(load.pid):
        with suppress(FileNotFoundError, ProcessLookupError):
            texts.append(Path(f"/proc/{pid}/{name}").read_text())
    return texts


def measure_cpu_s(load):
    """Return the CPU time of the load's living processes."""
    return sum(int(text.split()[0]) for text in read_process_files(load, "schedstat")) / 1e9


def measure_memory_bytes(load):
    """Return the load's share of the pages that it maps, and its page tables."""
    text = "".join((*read_process_files(load, "smaps_rollup"), *read_process_files(load, "status")))
    return 1024 * sum(int(line.split()[1]) for line in text.splitlines() if line.startswith(("Pss:", "VmPTE:")))


def measure_peak_bytes(load):
    """Wait for the load's end. Its output must fit into the pipe."""
    peak_bytes = 0
    while load.poll() is None:
        peak_bytes = max(peak_bytes, measure_memory_bytes(load))
        time.sleep(0.2)
    return peak_bytes
