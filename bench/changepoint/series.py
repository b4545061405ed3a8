"""Seeded histories with known change points."""

import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from random import Random

LEVEL = 100.0


@dataclass(frozen=True, slots=True)
class Kind:
    """A stable metric. `draw` gives the next value from the last; `precision` is its resolution."""

    words: str
    draw: Callable[[Random, float], float]
    precision: float = 0.0


def _scattered(chance: Random, _: float) -> float:
    return LEVEL * (1 + chance.gauss(0, 0.05))


def _skewed(chance: Random, _: float) -> float:
    return LEVEL * math.exp(chance.gauss(0, 0.25))


def _odd(chance: Random, last: float) -> float:
    return _scattered(chance, last) * (1.5 if chance.random() < 1 / 30 else 1)


def _drifting(chance: Random, last: float) -> float:
    """AR(1) with 0.6, and 5 % of scatter in all."""
    return LEVEL + 0.6 * (last - LEVEL) + chance.gauss(0, 0.05 * LEVEL * 0.8)


def _whole_seconds(chance: Random, _: float) -> float:
    return 1000 * round(chance.gauss(2.3, 0.15))


KINDS: Mapping[str, Kind] = {
    "normal": Kind("normal, scatter 5 %", _scattered),
    "lognormal": Kind("lognormal, sigma 0.25", _skewed),
    "odd": Kind("normal, one night in 30 half as much again", _odd),
    "seconds": Kind("2.3 s ± 0.15 s, in whole seconds", _whole_seconds, 1000.0),
    "ar1": Kind("each night takes 0.6 from the last (AR(1)), scatter 5 %", _drifting),
}


def quiet(kind: str, seed: int, nights: int) -> list[float]:
    chance, found = Random(f"{kind} {seed}"), [LEVEL]
    for _ in range(nights):
        found.append(KINDS[kind].draw(chance, found[-1]))
    return found[1:]


def stepped(seed: int, before: int, after: int, step: float, scatter: float) -> list[float]:
    """`before` nights at one level, then `after` nights at one that is `step` (a share) higher."""
    chance = Random(f"step {seed} {step} {scatter}")
    levels = [LEVEL] * before + [LEVEL * (1 + step)] * after
    return [level + chance.gauss(0, scatter * LEVEL) for level in levels]


def mended(seed: int, nights: int) -> list[float]:
    """Generate a history in which 1 % of runs start a 20 or 40 % regression that is fixed weeks later."""
    chance, factor, found = Random(f"mended {seed}"), 1.0, list[float]()
    for _ in range(nights):
        if factor == 1.0 and chance.random() < 0.01:
            factor = chance.choice((1.2, 1.4))
        elif factor != 1.0 and chance.random() < 0.05:
            factor = 1.0
        found.append(LEVEL * factor * (1 + chance.gauss(0, 0.05)))
    return found
