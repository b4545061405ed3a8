"""Sample each etcd member briefly before load starts."""

import time
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from stressor.base.model.signals import Sample
from stressor.engine.signals.sampler import EtcdReader
from stressor.load.preflight.checks.etcd import is_window_healthy

WINDOW_S = 2.0
"""An idle cluster writes about once per second (leases)."""
MAX_WINDOWS = 3
"""Retries keep an idle member from looking hung, and one slow fsync from looking like a slow disk."""
MAX_CONCURRENT_SCRAPES = 32

Scrape = Callable[[float], bytes]


@dataclass(frozen=True, slots=True)
class BaselineSampler:
    """Samples etcd members. `sleep` and `now_s` are the caller's clock."""

    slow_above_s: float
    sleep: Callable[[float], None] = time.sleep
    now_s: Callable[[], float] = time.monotonic

    def read(
        self, scrapes: Mapping[str, Scrape], slow_above_by_member_s: Mapping[str, float] = frozendict()
    ) -> dict[str, tuple[tuple[Sample, ...], ...]]:
        """Sample all members concurrently, each until its first healthy window.

        If a scrape raises StressorError, that window's samples have no value and carry the reason.
        `slow_above_by_member_s` overrides `slow_above_s`.
        """
        with ThreadPoolExecutor(max_workers=MAX_CONCURRENT_SCRAPES) as pool:
            readers = (
                EtcdReader(name, scrape, slow_above_by_member_s.get(name, self.slow_above_s))
                for name, scrape in scrapes.items()
            )
            windows = pool.map(self._sample_member, readers)
            return dict(zip(scrapes, windows, strict=True))

    def _sample_member(self, reader: EtcdReader) -> tuple[tuple[Sample, ...], ...]:
        reader.read(self.now_s())
        windows: list[tuple[Sample, ...]] = []
        while len(windows) < MAX_WINDOWS and not (windows and is_window_healthy(windows[-1])):
            self.sleep(WINDOW_S)
            had_answered = reader.has_answered
            samples = reader.read(self.now_s())
            # The first answer only begins a window. Through a jump host, the login can outlast several scrapes.
            is_first_answer = reader.has_answered and not had_answered
            if not is_first_answer:
                windows.append(samples)
        return tuple(windows)
