"""Decode the event stream of a pod watch."""

import json

from stressor.access.kube import parse
from stressor.access.kube.model import PodFacts
from stressor.access.kube.shape import RESPONSE_SHAPE, validate_shape
from stressor.base.errors import KubeError

MAX_EVENT_BYTES = 4 * 1024 * 1024
"""etcd stores no object above 1.5 MiB by default."""


class PodEventDecoder:
    """Turns the chunks of a watch response into pods. A chunk may hold several events, or part of one.

    Events without the bytes `containing` are skipped, which costs far less than decoding them.
    """

    def __init__(self, containing: bytes = b"") -> None:
        self._containing = containing
        self._partial = b""

    def decode_chunk(self, chunk: bytes) -> list[PodFacts]:
        """Return the pod of each event that `chunk` completes. Raises KubeError for an error or a malformed event."""
        *lines, self._partial = (self._partial + chunk).split(b"\n")
        if len(self._partial) > MAX_EVENT_BYTES:
            raise KubeError(f"watch pods: an event is larger than {MAX_EVENT_BYTES} bytes")
        return [pod for line in lines if line.strip() and self._containing in line and (pod := _parse_event(line))]


def _parse_event(line: bytes) -> PodFacts | None:
    try:
        event = validate_shape(json.loads(line), {"type": str}, "the event")
        if event.get("type") == "ERROR":
            status = validate_shape(event.get("object"), {"message": str}, "object")
            raise KubeError(f"watch pods: {status.get('message', 'the API server reported an error')}")
        pod = validate_shape(event.get("object"), RESPONSE_SHAPE, "object")
    except (ValueError, RecursionError) as error:
        raise KubeError(f"watch pods: an event is malformed: {error}") from error
    return None if event.get("type") == "BOOKMARK" else parse.parse_pod(pod)
