"""Read from a kubelet's events whether it had to pull an image, and how long that took."""

import re
from enum import StrEnum

PULLING, PULLED = "Pulling", "Pulled"
"""Kubelet event reasons. Pulled is also emitted for an image that was already present."""
_PRESENT = "already present on machine"
_GO_DURATION = r"(\d{1,9}(?:\.\d{1,9})?)(h|ms|m|s|µs|ns)"
_PULL_DURATION = re.compile(rf'Successfully pulled image "[^"]*" in ((?:{_GO_DURATION})+)')
_UNITS_S = {"h": 3600.0, "m": 60.0, "s": 1.0, "ms": 1e-3, "µs": 1e-6, "ns": 1e-9}


class ImageState(StrEnum):
    """The state of the image on a node when the pods arrived."""

    PRESENT = "there"
    PULLED = "pulled"
    UNKNOWN = "unknown"


def classify_pulled_event(message: str) -> ImageState:
    """Classify the message of a Pulled event."""
    if _PRESENT in message:
        return ImageState.PRESENT
    return ImageState.PULLED if message.startswith("Successfully pulled") else ImageState.UNKNOWN


def parse_pull_duration_s(message: str) -> float | None:
    """Return the duration of the pull, without queueing time, or None if the message has none."""
    match = _PULL_DURATION.match(message)
    if match is None:
        return None
    return sum(float(number) * _UNITS_S[unit] for number, unit in re.findall(_GO_DURATION, match[1]))
