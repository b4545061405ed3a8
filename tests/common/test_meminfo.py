"""Reading this machine's available memory."""

import pytest

from stressor.common.meminfo import read_available_memory_bytes


@pytest.mark.parametrize(
    ("text", "size_bytes"),
    [("MemTotal:  4096 kB\nMemAvailable:  2048 kB\n", 2 * 2**20), ("MemTotal:  4096 kB\n", 0)],
    ids=["present", "missing"],
)
def test_available_memory_is_in_bytes_and_is_zero_if_missing(tmp_path, text, size_bytes):
    meminfo = tmp_path / "meminfo"
    meminfo.write_text(text)
    assert read_available_memory_bytes(meminfo) == size_bytes
