"""Check whether a planned network phase measures enough to reach a verdict."""

from collections import defaultdict
from collections.abc import Iterator

from stressor.measure.workloads.base.evidence_gaps import EvidenceGap, PlannedEvidence
from stressor.measure.workloads.network import analysis, spec


def find_evidence_gaps(planned: PlannedEvidence) -> Iterator[EvidenceGap]:
    """Steps that differ only in `path` are compared in adjacent pairs."""
    paths_by_load = defaultdict(list)
    for params in planned.list_step_params():
        load = {**spec.DEFAULTS, **params}
        path = load.pop("path")
        paths_by_load[frozenset(load.items())].append(path)
    for paths in paths_by_load.values():
        pairs = sum(first != second for first, second in zip(paths[::2], paths[1::2], strict=False))
        if len(set(paths)) > 1 and pairs < analysis.MIN_PAIRS:
            yield EvidenceGap(
                f"a load has too few pairs of pod and host steps ({pairs}, minimum {analysis.MIN_PAIRS}): "
                "order its steps host, pod, pod, host"
            )
