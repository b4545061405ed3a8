"""Parse the output of `query.sh`, and decide whether an import fits on the node."""

import re
from dataclasses import replace

from stressor.base.common.framing import parse_facts
from stressor.load.image.model import OPTIONAL_TOOL, TOOLS, RuntimeState, RuntimeUnknown

MIB = 1024 * 1024
MIN_FREE_RATIO = 0.15
"""Below this, a kubelet with default settings deletes unused images and evicts pods."""
_COPIES = 2
"""containerd stores each layer twice: as a blob, and unpacked."""
_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64", "armv7l": "arm"}
"""Where `uname -m` and image platforms use different names."""


def parse_runtime_state(text: str) -> RuntimeState | RuntimeUnknown:
    """Parse the script's output. Incomplete output is unknown, never a missing image."""
    facts = parse_facts("image", text)
    if facts is None:
        return RuntimeUnknown("the query of the container runtime was cut off")
    machine, image_id = facts.get_last("machine"), facts.get_last("id") or ""
    if not machine or not facts.get_all("id"):
        return RuntimeUnknown(facts.get_last("error") or "the container runtime gave no answer")
    versions = {tool: line for tool in (*TOOLS, OPTIONAL_TOOL) for line in facts.get_all(tool)}
    free_bytes, total_bytes = _parse_kib(facts.get_last("free_kib")), _parse_kib(facts.get_last("total_kib"))
    last_abort = facts.get_last("last_abort") or ""
    state = RuntimeState(normalize_architecture(machine), image_id, free_bytes, total_bytes, versions, last_abort)
    architectures = tuple(re.findall(r"linux/(\w+)", facts.get_last("platforms") or ""))
    return replace(state, image_architectures=architectures, start_error=facts.get_last("start_error") or "")


def normalize_architecture(machine: str) -> str:
    """Convert the output of `uname -m` to the architecture of an image platform."""
    return _ARCHITECTURES.get(machine, machine)


def _parse_kib(text: str | None) -> int | None:
    return int(text) * 1024 if text and text.isdecimal() else None


def describe_space_shortage(state: RuntimeState, image_bytes: int) -> str:
    """Return why an image of this uncompressed size must not be imported, or "" if it fits."""
    if state.free_bytes is None or state.total_bytes is None:
        return "the free space of the image store is unknown: check `df` on the node"
    needed_bytes = _COPIES * image_bytes + MIN_FREE_RATIO * state.total_bytes
    if state.free_bytes >= needed_bytes:
        return ""
    return (
        f"the image store has {state.free_bytes / MIB:.0f} MiB free and needs {needed_bytes / MIB:.0f} MiB "
        f"(the image, and {MIN_FREE_RATIO:.0%} of the disk for the kubelet): free up space, "
        "for example with `crictl rmi --prune`"
    )
