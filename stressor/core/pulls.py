import re
from enum import StrEnum

TOPIC = "image"
PULLING, PULLED = "Pulling", "Pulled"
"""Kubelet event reasons. Pulled is also emitted for an image that was already present."""
_PRESENT = "already present on machine"
_SPAN = r"(\d{1,9}(?:\.\d{1,9})?)(h|ms|m|s|µs|ns)"
_TOOK = re.compile(rf'Successfully pulled image "[^"]*" in ((?:{_SPAN})+)')
_UNITS_S = {"h": 3600.0, "m": 60.0, "s": 1.0, "ms": 1e-3, "µs": 1e-6, "ns": 1e-9}


class Image(StrEnum):
    """The state of the image on a node when the pods arrived."""

    THERE = "there"
    PULLED = "pulled"
    UNKNOWN = "unknown"


def image_by(message: str) -> Image:
    """Classify the message of a Pulled event."""
    if _PRESENT in message:
        return Image.THERE
    return Image.PULLED if message.startswith("Successfully pulled") else Image.UNKNOWN


def pull_s(message: str) -> float | None:
    """Return the duration of the pull, without queueing time, or None if the message has none."""
    found = _TOOK.match(message)
    if found is None:
        return None
    return sum(float(number) * _UNITS_S[unit] for number, unit in re.findall(_SPAN, found[1]))
