"""A fake clock that tests advance manually."""

from dataclasses import dataclass


@dataclass(slots=True)
class ManualClock:
    """A clock that moves only when `advance` is called."""

    at_s: float = 0.0
    epoch_s: float = 1_700_000_000.0

    def now_s(self) -> float:
        return self.at_s

    def unix_s(self) -> float:
        return self.epoch_s + self.at_s

    def advance(self, span_s: float) -> None:
        self.at_s += span_s
