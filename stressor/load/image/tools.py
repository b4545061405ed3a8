"""Read the versions of the image's load tools on a node, once per image ID."""

import json
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from stressor.base.common.fs import write_atomically
from stressor.load.image.model import TOOLS, RuntimeState, RuntimeUnknown
from stressor.load.image.runtime import NodeRuntime

CACHE_FILE = "image-tools.json"
MAX_CACHED_IMAGES = 20


def read_tool_versions(
    runtime: NodeRuntime, image: str, state_dir: Path, *, may_start_container: bool
) -> RuntimeState | RuntimeUnknown:
    """Query the runtime for the image, with `tool_versions` from the cache or else from a short-lived container."""
    path = state_dir / CACHE_FILE
    cache = _read_cache(path)
    state = runtime.query_image(image, read_tools=may_start_container, known_ids=tuple(cache))
    if isinstance(state, RuntimeUnknown):
        return state
    if state.image_id in cache:
        return replace(state, tool_versions=cache[state.image_id])
    # A tool without output may have timed out, so only complete answers are kept.
    if all(state.tool_versions.get(tool) for tool in (*TOOLS, *state.tool_versions)):
        entries = [*cache.items(), (state.image_id, state.tool_versions)][-MAX_CACHED_IMAGES:]
        with suppress(OSError):
            write_atomically(path, json.dumps(dict(entries)).encode())
    return state


def _read_cache(path: Path) -> dict[str, Mapping[str, str]]:
    """A missing or damaged cache is empty."""
    try:
        entries = json.loads(path.read_bytes()).items()
        return {image_id: {tool: str(versions[tool]) for tool in (*TOOLS, *versions)} for image_id, versions in entries}
    except OSError, ValueError, AttributeError, LookupError, TypeError:
        return {}
