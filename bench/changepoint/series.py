"""Seeded histories with known change points."""

import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from random import Random

LEVEL = 100.0


@dataclass(frozen=True, slots=True)
class NoiseModel:
    """A stable metric. `draw` gives the next value from the last; `precision` is its resolution."""

    description: str
    draw: Callable[[Random, float], float]
    precision: float = 0.0


def _draw_normal(rng: Random, _: float) -> float:
    return LEVEL * (1 + rng.gauss(0, 0.05))


def _draw_lognormal(rng: Random, _: float) -> float:
    return LEVEL * math.exp(rng.gauss(0, 0.25))


def _draw_with_outliers(rng: Random, last: float) -> float:
    return _draw_normal(rng, last) * (1.5 if rng.random() < 1 / 30 else 1)


def _draw_ar1(rng: Random, last: float) -> float:
    """AR(1) with 0.6, and 5 % of scatter in all."""
    return LEVEL + 0.6 * (last - LEVEL) + rng.gauss(0, 0.05 * LEVEL * 0.8)


def _draw_whole_seconds(rng: Random, _: float) -> float:
    return 1000 * round(rng.gauss(2.3, 0.15))


KINDS: Mapping[str, NoiseModel] = {
    "normal": NoiseModel("Normal, 5%", _draw_normal),
    "lognormal": NoiseModel("Lognormal, sigma 0.25", _draw_lognormal),
    "odd": NoiseModel("Normal, one night in 30 is 50% higher", _draw_with_outliers),
    "seconds": NoiseModel("2.3 s ± 0.15 s, rounded to seconds", _draw_whole_seconds, 1000.0),
    "ar1": NoiseModel("Drifting: AR(1) with 0.6, 5%", _draw_ar1),
}


def generate_stable(kind: str, seed: int, nights: int) -> list[float]:
    rng, values = Random(f"{kind} {seed}"), [LEVEL]
    for _ in range(nights):
        values.append(KINDS[kind].draw(rng, values[-1]))
    return values[1:]


def generate_step(seed: int, before: int, after: int, step: float, scatter: float) -> list[float]:
    """`before` nights at one level, then `after` nights at one that is `step` (a share) higher."""
    rng = Random(f"step {seed} {step} {scatter}")
    levels = [LEVEL] * before + [LEVEL * (1 + step)] * after
    return [level + rng.gauss(0, scatter * LEVEL) for level in levels]


def generate_with_regressions(seed: int, nights: int) -> list[float]:
    """Generate a history in which 1 % of runs start a 20 or 40 % regression that is fixed weeks later."""
    rng, factor, values = Random(f"mended {seed}"), 1.0, list[float]()
    for _ in range(nights):
        if factor == 1.0 and rng.random() < 0.01:
            factor = rng.choice((1.2, 1.4))
        elif factor != 1.0 and rng.random() < 0.05:
            factor = 1.0
        values.append(LEVEL * factor * (1 + rng.gauss(0, 0.05)))
    return values
