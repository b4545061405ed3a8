from dataclasses import dataclass

from stressor import wire
from stressor.core.member import MemberCounters

FULL_RATIO = 0.95
"""Fraction of the quota at which etcd's critical alert fires (contrib/mixin, etcdDatabaseQuotaLowSpace). At the quota,
all writes are rejected."""
FRAGMENTED_RATIO = 0.5
"""In-use fraction below which etcd recommends defragmentation (contrib/mixin, etcdDatabaseHighFragmentationRatio)."""
FRAGMENTED_MIN_BYTES = 100 * 2**20
"""Minimum bytes in use for that recommendation: a small db is not worth pausing a member."""
FREE_SPACE_FACTOR = 1.2
"""Required free space as a multiple of the bytes to write. The db grows meanwhile, and etcd exits on a full disk."""
_MIB = 2**20


@wire.names("size in_use quota")
@dataclass(frozen=True, slots=True)
class DbUsage:
    """Database size, bytes in use and quota. A `quota` of 0 or less means none (--quota-backend-bytes=-1)."""

    size: int | None = None
    in_use: int | None = None
    quota: int | None = None

    @property
    def filled_ratio(self) -> float | None:
        """Size as a fraction of the quota; None if unknown or unlimited."""
        if self.size is None or self.quota is None or self.quota <= 0:
            return None
        return self.size / self.quota

    @property
    def used_ratio(self) -> float | None:
        """The fraction of the file that is in use. Defragmentation releases the rest."""
        return None if self.in_use is None or not self.size else self.in_use / self.size

    @property
    def is_nearly_full(self) -> bool:
        """Whether the db is known to be close to its quota."""
        return self.filled_ratio is not None and self.filled_ratio > FULL_RATIO

    @property
    def is_fragmented(self) -> bool:
        """Whether the db is known to be worth defragmenting."""
        used = self.used_ratio
        large = self.in_use is not None and self.in_use > FRAGMENTED_MIN_BYTES
        return large and used is not None and used < FRAGMENTED_RATIO


def get_db_usage(counters: MemberCounters | None) -> DbUsage:
    if counters is None:
        return DbUsage()
    return DbUsage(counters.db_size_bytes, counters.db_in_use_bytes, counters.quota_bytes)


def format_db_usage(usage: DbUsage) -> str:
    """Return one line, such as `db 120.0 MiB, 45% in use; 6% of its quota of 2048 MiB`."""
    if usage.size is None:
        return "db size unknown"
    used = "use unknown" if usage.used_ratio is None else f"{usage.used_ratio:.0%} in use"
    return f"db {usage.size / _MIB:.1f} MiB, {used}; {_format_quota(usage)}"


def _format_quota(usage: DbUsage) -> str:
    if usage.quota is None:
        return "quota unknown"
    if usage.filled_ratio is None:
        return "no quota"
    return f"{usage.filled_ratio:.0%} of its quota of {usage.quota / _MIB:.0f} MiB"
