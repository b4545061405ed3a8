"""The safety margin on the size of etcd's database, for searches whose load writes to it."""

from dataclasses import replace

from stressor.base.model.plans import RampRange
from stressor.base.model.signals import Comparison, Gate
from stressor.engine.signals.etcd import DB_SIZE_SIGNAL

FREE_QUOTA_SHARE = 0.5
MIN_POD_START_SPACE_BYTES = 32 * 2**20
"""As much again stays free at the margin. That is half a minute of the highest rate, at 50 KiB for each start."""


def compute_usable_bytes(size_bytes: int, quota_bytes: int) -> float:
    """Return by how much a search may grow the database."""
    return FREE_QUOTA_SHARE * (quota_bytes - size_bytes)


def build_size_gate(size_bytes: int, quota_bytes: int) -> Gate:
    return Gate(DB_SIZE_SIGNAL, Comparison.ABOVE, size_bytes + compute_usable_bytes(size_bytes, quota_bytes))


def add_size_margin(ramp: RampRange, size_bytes: int, quota_bytes: int) -> RampRange:
    return replace(ramp, margins=(*remove_size_margin(ramp).margins, build_size_gate(size_bytes, quota_bytes)))


def remove_size_margin(ramp: RampRange) -> RampRange:
    return replace(ramp, margins=tuple(gate for gate in ramp.margins if gate.signal != DB_SIZE_SIGNAL))
