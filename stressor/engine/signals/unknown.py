"""Samples without a value. Missing data is reported with its reason, never as zero (I4)."""

from collections.abc import Iterable

from stressor.base.model.signals import Sample, SignalSpec


def build_unknown_samples(specs: Iterable[SignalSpec], source: str, at_s: float, detail: str) -> tuple[Sample, ...]:
    return tuple(Sample(at_s, spec.name, source, None, None, detail) for spec in specs)
