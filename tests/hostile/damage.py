"""Seeded corruption of recorded output. Random bytes fail in a parser's first line; nearly valid input reaches its
last."""

import json
import random
import re
from collections.abc import Iterator
from typing import Any

WORDS = (
    *("", "-1", "0", "NaN", "nan", ".nan", ".inf", "+Inf", "-Infinity", "1e999", "1e308", "²", "٣"),
    *("9" * 400, "9" * 5000, "0x", "0b_", "null", "true", "[]", "{}", "[" * 3000, '"', "'", "\\"),
    *(
        "\0",
        "\n",
        "\x1b[2J",
        "\u2028",
        "\ufffd",
        "$(id)",
        "../..",
        "&a",
        "*a",
        "!!int x",
        "- ",
        ": ",
    ),
)
VALUES: tuple[object, ...] = (
    *(None, True, -1, 0, 1.5, 1e308, 10**400, float("nan"), float("inf")),
    *("", "x", "²", "-1", "9" * 5000, "\x1b[2J\n", [], [None], [[]], ["x"], {}, {"": None}),
)


def damaged(text: str, rng: random.Random) -> str:
    """Change one or two things in `text`. JSON mostly stays valid JSON."""
    for _ in range(rng.randint(1, 2)):
        try:
            document = json.loads(text) if rng.random() < 0.8 else None
        except (ValueError, RecursionError):
            document = None
        text = json.dumps(with_other_value(document, rng)) if document else _as_text(text, rng)
    return text


def with_other_value(document: Any, rng: random.Random) -> Any:
    """Remove or replace one value of `document` in place, and return it."""
    if places := list(_places(document)):
        holder, key = rng.choice(places)
        if rng.random() < 0.15:
            del holder[key]
        else:
            holder[key] = rng.choice(VALUES)
    return document


def _places(value: Any) -> Iterator[tuple[Any, Any]]:
    if isinstance(value, dict | list):
        for key in value if isinstance(value, dict) else range(len(value)):
            yield value, key
            yield from _places(value[key])


def _as_text(text: str, rng: random.Random) -> str:
    pattern = rng.choice((r"\d[\d.e+-]*", r"\d[\d.e+-]*", r"[\w./-]+", r"\S+", r".*\n"))
    found = list(re.finditer(pattern, text))
    if not found or rng.random() < 0.1:
        return text[: rng.randint(0, len(text))]
    one = rng.choice(found)
    other = rng.choice((*WORDS, one[0] * 2, rng.choice(found)[0]))
    return text[: one.start()] + other + text[one.end() :]
