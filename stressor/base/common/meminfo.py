"""Read how much memory this machine can spare."""

from pathlib import Path


def read_available_memory_bytes(meminfo: Path = Path("/proc/meminfo")) -> int | None:
    """Return the kernel's MemAvailable, or None if the kernel does not report it."""
    for line in meminfo.read_text().splitlines():
        if line.startswith("MemAvailable:"):
            return int(line.split()[1]) * 1024
    return None
