from dataclasses import replace

from stressor.core.verdict import merge
from stressor.kube.base import PodFacts
from stressor.model import LoadResult, Verdict

_BY_ITSELF = frozenset({"", "Completed", "Error"})
"""Reasons of a container whose program exited, successfully or not."""


def judged(result: LoadResult, pod: PodFacts) -> LoadResult:
    """Make the result UNKNOWN at best if the pod was terminated externally, and list the cause first."""
    why = causes(pod)
    if not why:
        return result
    verdict = merge((result.verdict, Verdict.UNKNOWN))
    return replace(result, verdict=verdict, problems=(*why, *result.problems))


def causes(pod: PodFacts) -> tuple[str, ...]:
    """Return the API's reasons for an external termination, such as OOMKilled or Evicted.

    containerd also reports OOMKilled for a container that outlived the killed process and exited with 0.
    """
    own = () if pod.reason in _BY_ITSELF or pod.ended_by.startswith(pod.reason) else (pod.reason,)
    return tuple(filter(None, (*own, pod.ended_by)))
