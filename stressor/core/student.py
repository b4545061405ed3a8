"""Statistical inference without scipy: Student's t, exact sign-flip tests, batching and seeded randomness."""

import math


def compute_t_p_value(t: float, df: int) -> float:
    """Return the two-sided p of `t` for integer degrees of freedom.

    Abramowitz & Stegun, Handbook of Mathematical Functions, 26.7.3 (odd df) and 26.7.4 (even).
    """
    angle = math.atan(abs(t) / math.sqrt(df))
    odd = df % 2
    square = math.cos(angle) ** 2
    term, total = math.cos(angle) if odd else 1.0, 0.0
    for power in range(odd, df - 1, 2):
        more = total + term
        if more == total:
            # Terms decrease, so later ones cannot change the sum either.
            break
        total = more
        term *= square * (power + 1) / (power + 2)
    central = math.sin(angle) * total
    return 1 - (2 / math.pi * (angle + central) if odd else central)


def find_critical_t(confidence: float, df: int) -> float:
    """Find the two-sided critical t by bisection: 2.2 for a confidence of 0.95 and 11 degrees of freedom."""
    low, high = 0.0, 1.0
    while compute_t_p_value(high, df) > 1 - confidence:
        high *= 2
    for _ in range(60):
        middle = (low + high) / 2
        low, high = (middle, high) if compute_t_p_value(middle, df) > 1 - confidence else (low, middle)
    return high
