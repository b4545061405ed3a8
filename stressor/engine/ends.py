from dataclasses import replace

from stressor.common.verdict import merge_verdicts
from stressor.kube.model import PodFacts
from stressor.model import LoadResult, Verdict

_NORMAL_EXIT_REASONS = frozenset({"", "Completed", "Error"})
"""Reasons of a container whose program exited, successfully or not."""


def apply_termination_causes(result: LoadResult, pod: PodFacts) -> LoadResult:
    """Make the result UNKNOWN at best if the pod was terminated externally, and list the cause first."""
    reasons = list_termination_causes(pod)
    if not reasons:
        return result
    verdict = merge_verdicts((result.verdict, Verdict.UNKNOWN))
    return replace(result, verdict=verdict, problems=(*reasons, *result.problems))


def list_termination_causes(pod: PodFacts) -> tuple[str, ...]:
    """Return the API's reasons for an external termination, such as OOMKilled or Evicted.

    containerd also reports OOMKilled for a container that outlived the killed process and exited with 0.
    """
    container_reasons = (
        () if pod.reason in _NORMAL_EXIT_REASONS or pod.ended_by.startswith(pod.reason) else (pod.reason,)
    )
    return tuple(filter(None, (*container_reasons, pod.ended_by)))
