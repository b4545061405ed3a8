"""Records and errors of the load image commands."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum

from stressor.base import wire
from stressor.base.errors import ExitCode, StressorError

DEFAULT_RATE_BYTES = 20 * 2**20
"""Uncompressed bytes per second."""
DEFAULT_PULL_LIMIT_S = 300

TOOLS, OPTIONAL_TOOL = ("fio", "stress-ng", "iperf3"), "vegeta"
"""Must match the list in query.sh."""
VEGETA_VERSION = "v12.13.0"
"""The image compiles it with Debian 13's Go 1.24. v12.13.1 needs Go 1.26."""


class ImageError(StressorError):
    """A builder failed, or an image could not be delivered."""

    exit_code = ExitCode.FAILED


class ImportAborted(ImageError):
    """`stressor abort` reached the node during an import, or before its turn."""


@dataclass(frozen=True, slots=True)
class RuntimeState:
    """What a node's container runtime reports about one image.

    `image_id` is empty if the runtime does not have the image. Sizes describe the filesystem of the image store, and
    are None if unknown. `tool_versions` maps each load tool to the first line of its `--version`, and is empty unless
    the tools were run. `last_abort` is the time of the node's last abort of all runs, if any.
    """

    architecture: str
    image_id: str
    free_bytes: int | None = None
    total_bytes: int | None = None
    tool_versions: Mapping[str, str] = field(default_factory=dict)
    last_abort: str = ""
    image_architectures: tuple[str, ...] = ()
    """Those that the image declares. Empty if they are unknown."""
    start_error: str = ""
    """The runtime's last error while it ran the tools."""

    @property
    def has_other_architecture(self) -> bool:
        """The kernel's refusal of a program counts too, because an image's label may be wrong."""
        is_declared_other = bool(self.image_architectures) and self.architecture not in self.image_architectures
        return is_declared_other or "exec format error" in self.start_error.lower()


@dataclass(frozen=True, slots=True)
class RuntimeUnknown:
    """The runtime could not be queried, so it may or may not have the image."""

    reason: str
    is_unreachable: bool = False


class LoadStatus(StrEnum):
    """The outcome of an import on one node."""

    LOADED = "loaded"
    PRESENT = "present"
    FAILED = "failed"
    STOPPED = "stopped"
    """An etcd gate fired or went stale, or an operator aborted."""
    SKIPPED = "skipped"
    """Not tried, because an earlier node failed."""


@wire.names()
@dataclass(frozen=True, slots=True)
class LoadResult:
    """One node's result of `image load`."""

    host: str
    status: LoadStatus
    detail: str

    @property
    def has_image(self) -> bool:
        return self.status in (LoadStatus.LOADED, LoadStatus.PRESENT)
