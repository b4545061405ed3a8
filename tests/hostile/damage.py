"""Seeded corruption of recorded output. Random bytes fail in a parser's first line; nearly valid input reaches its
last."""

import json
import random
import re
from collections.abc import Iterator
from typing import Any

HOSTILE_TOKENS = (
    *("", "-1", "0", "NaN", "nan", ".nan", ".inf", "+Inf", "-Infinity", "1e999", "1e308", "²", "٣"),
    *("9" * 400, "9" * 5000, "0x", "0b_", "null", "true", "[]", "{}", "[" * 3000, '"', "'", "\\"),
    *("\0", "\n", "\x1b[2J", "\u2028", "\ufffd", "$(id)", "../..", "&a", "*a", "!!int x", "- ", ": "),
)
HOSTILE_VALUES: tuple[object, ...] = (
    *(None, True, -1, 0, 1.5, 1e308, 10**400, float("nan"), float("inf")),
    *("", "x", "²", "-1", "9" * 5000, "\x1b[2J\n", [], [None], [[]], ["x"], {}, {"": None}),
)


def corrupt_text(text: str, rng: random.Random) -> str:
    """Change one or two things in `text`. JSON mostly stays valid JSON."""
    for _ in range(rng.randint(1, 2)):
        try:
            document = json.loads(text) if rng.random() < 0.8 else None
        except ValueError, RecursionError:
            document = None
        text = json.dumps(corrupt_one_value(document, rng)) if document else _corrupt_one_token(text, rng)
    return text


def corrupt_one_value(document: Any, rng: random.Random) -> Any:
    """Remove or replace one value of `document` in place, and return it."""
    if locations := list(_list_locations(document)):
        container, key = rng.choice(locations)
        if rng.random() < 0.15:
            del container[key]
        else:
            container[key] = rng.choice(HOSTILE_VALUES)
    return document


def _list_locations(value: Any) -> Iterator[tuple[Any, Any]]:
    if isinstance(value, dict | list):
        for key in value if isinstance(value, dict) else range(len(value)):
            yield value, key
            yield from _list_locations(value[key])


def _corrupt_one_token(text: str, rng: random.Random) -> str:
    pattern = rng.choice((r"\d[\d.e+-]*", r"\d[\d.e+-]*", r"[\w./-]+", r"\S+", r".*\n"))
    matches = list(re.finditer(pattern, text))
    if not matches or rng.random() < 0.1:
        return text[: rng.randint(0, len(text))]
    match = rng.choice(matches)
    replacement = rng.choice((*HOSTILE_TOKENS, match[0] * 2, rng.choice(matches)[0]))
    return text[: match.start()] + replacement + text[match.end() :]
