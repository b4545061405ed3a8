"""Read how much memory this machine can spare."""

from pathlib import Path


def read_available_memory_bytes(meminfo: Path = Path("/proc/meminfo")) -> int:
    """Return the kernel's MemAvailable. Without it the answer is 0, so that a check for enough memory fails (I11)."""
    for line in meminfo.read_text().splitlines():
        if line.startswith("MemAvailable:"):
            return int(line.split()[1]) * 1024
    return 0
