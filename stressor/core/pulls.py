"""Whether a node had to pull an image, and how long that took, by its kubelet's events."""

import re
from enum import StrEnum

TOPIC = "image"
"""Of facts. docs/journal.md says what is in them."""
PULLING, PULLED = "Pulling", "Pulled"
"""Reasons of a kubelet's events. It says Pulled of an image that was there, too."""
_PRESENT = "already present on machine"
_SPAN = r"(\d{1,9}(?:\.\d{1,9})?)(h|ms|m|s|µs|ns)"
_TOOK = re.compile(rf'Successfully pulled image "[^"]*" in ((?:{_SPAN})+)')
_UNITS_S = {"h": 3600.0, "m": 60.0, "s": 1.0, "ms": 1e-3, "µs": 1e-6, "ns": 1e-9}


class Image(StrEnum):
    """What the image was to a node when pods came."""

    THERE = "there"
    PULLED = "pulled"
    UNKNOWN = "unknown"


def image_by(message: str) -> Image:
    """By the message of an event Pulled."""
    if _PRESENT in message:
        return Image.THERE
    return Image.PULLED if message.startswith("Successfully pulled") else Image.UNKNOWN


def pull_s(message: str) -> float | None:
    """How long the pull itself took, without its wait for other pulls. None: it does not say."""
    found = _TOOK.match(message)
    if found is None:
        return None
    return sum(float(number) * _UNITS_S[unit] for number, unit in re.findall(_SPAN, found[1]))
