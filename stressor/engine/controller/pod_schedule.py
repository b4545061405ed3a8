"""When, where and in what sizes the Jobs of a step with paced pods are created.

The controller grants them by this schedule, the launcher builds them from it, and the namespace's quota counts them.
"""

import math
from collections.abc import Mapping
from dataclasses import dataclass

_ROUNDING_DIGITS = 6


@dataclass(frozen=True, slots=True, kw_only=True)
class PodSchedule:
    """`jobs` Jobs, numbered from 0, go to `nodes` in turn. They have `pods_per_job` pods on average.

    The entry point refuses to start a pod more than `start_within_s` after its Job's grant has expired.

    A fill has `fill_s`. It gets grants for up to that long, and leaves one unused while its node is busy. A Job has the
    number of its grant. The pods stay until they are drained. Unless it `is_held`, the fill itself is what the step
    measures, and the drain follows at once. With `window_s`, it does not end before that time, and may end with fewer
    pods than `jobs`. Without `drain_jobs_per_s`, the drain has the limit of the fill. A fill that `is_timed` measures
    how many pods a node starts in a second.
    With `requests_by_node`, a fill gives each node a pod for each of its entries: cores and bytes.
    """

    nodes: tuple[str, ...]
    jobs: int
    jobs_per_s: float
    pods_per_job: float = 1.0
    start_within_s: float
    fill_s: float | None = None
    is_held: bool = True
    is_timed: bool = False
    window_s: float | None = None
    drain_jobs_per_s: float | None = None
    requests_by_node: Mapping[str, tuple[tuple[float, int], ...]] | None = None

    @property
    def is_fill(self) -> bool:
        return self.fill_s is not None

    @property
    def grants(self) -> int:
        """The most Jobs that are granted. No more than `jobs` of them are created."""
        if self.fill_s is None:
            return self.jobs
        return max(self.jobs, math.floor(self.fill_s * self.jobs_per_s))

    @property
    def length_s(self) -> float:
        return self.jobs / self.jobs_per_s

    def count_due_jobs(self, elapsed_s: float) -> int:
        """Return how many Jobs are due `elapsed_s` after the first."""
        return min(self.grants, math.floor(round(elapsed_s * self.jobs_per_s, _ROUNDING_DIGITS)) + 1)

    def get_node(self, number: int) -> str:
        return self.nodes[number % len(self.nodes)]

    def count_job_pods(self, number: int) -> int:
        """Return the size of one Job. Those of one round are equal, so that every node gets the same load."""
        earlier_rounds = number // len(self.nodes)
        return self._count_node_pods(earlier_rounds + 1) - self._count_node_pods(earlier_rounds)

    def count_pods(self) -> int:
        """Return the pods of all Jobs."""
        rounds, extra_jobs = divmod(self.jobs, len(self.nodes))
        other_nodes = len(self.nodes) - extra_jobs
        return extra_jobs * self._count_node_pods(rounds + 1) + other_nodes * self._count_node_pods(rounds)

    def _count_node_pods(self, rounds: int) -> int:
        return round_up(rounds * self.pods_per_job)


def round_up(number: float) -> int:
    """Like `math.ceil`, but ignore the error of a float product."""
    return math.ceil(round(number, _ROUNDING_DIGITS))
