"""How full the db of an etcd member is: its size, what of it is in use, and the quota at which etcd
takes no more writes. Unknown stays unknown (I4)."""

from dataclasses import dataclass

from stressor import wire
from stressor.core.member import Counters

FULL_RATIO = 0.95
"""Of the quota. etcd's own alert (contrib/mixin, etcdDatabaseQuotaLowSpace, critical) begins there;
at the quota itself all writes are refused until somebody acts."""
SPARSE_RATIO = 0.5
"""In use, of the whole file. Below it etcd's own alert asks for a defragmentation (contrib/mixin,
etcdDatabaseHighFragmentationRatio) ..."""
SPARSE_LEAST_BYTES = 100 * 2**20
"""... where more than this is in use: a small db is not worth a pause of its member."""
SPARE_RATIO = 1.2
"""Free space for so many times what is written: the db grows meanwhile, and etcd ends on a full
disk."""
_MIB = 2**20


@wire.names("size in_use quota")
@dataclass(frozen=True, slots=True)
class Room:
    """In bytes. `quota` 0 or less: etcd was told to have none (--quota-backend-bytes=-1)."""

    size: int | None = None
    in_use: int | None = None
    quota: int | None = None

    @property
    def filled_ratio(self) -> float | None:
        """Of the quota; None where it is not known, or there is none."""
        if self.size is None or self.quota is None or self.quota <= 0:
            return None
        return self.size / self.quota

    @property
    def used_ratio(self) -> float | None:
        """What is in use of the file: the rest is what a defragmentation gives back."""
        return None if self.in_use is None or not self.size else self.in_use / self.size

    @property
    def full(self) -> bool:
        """Known to be about to refuse writes."""
        return self.filled_ratio is not None and self.filled_ratio > FULL_RATIO

    @property
    def sparse(self) -> bool:
        """Known to be worth a defragmentation."""
        used = self.used_ratio
        large = self.in_use is not None and self.in_use > SPARSE_LEAST_BYTES
        return large and used is not None and used < SPARSE_RATIO


def room_of(counters: Counters | None) -> Room:
    """As a scrape of its metrics has it."""
    if counters is None:
        return Room()
    return Room(counters.db_size_bytes, counters.db_in_use_bytes, counters.quota_bytes)


def told(room: Room) -> str:
    """One line, such as `db 120.0 MiB, 45 % in use; 6 % of its quota of 2048 MiB`."""
    if room.size is None:
        return "the size of its db is unknown"
    used = "use unknown" if room.used_ratio is None else f"{room.used_ratio:.0%} in use"
    return f"db {room.size / _MIB:.1f} MiB, {used}; {_quota(room)}"


def _quota(room: Room) -> str:
    if room.quota is None:
        return "quota unknown"
    if room.filled_ratio is None:
        return "no quota"
    return f"{room.filled_ratio:.0%} of its quota of {room.quota / _MIB:.0f} MiB"
