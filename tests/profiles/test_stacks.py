"""Export as folded stacks and for speedscope."""

import json

from stressor.profiles.decode import decode
from stressor.profiles.stacks import folded, speedscope
from tests.profiles import made
from tests.profiles.recorded import recorded

PROFILE = decode(made.profile({("main", "a"): 5, ("main", "a", "b"): 3, ("gc",): 2}))


def test_a_folded_stack_has_a_line_with_its_samples() -> None:
    """Go names contain semicolons and spaces if a type argument is a struct."""
    assert list(folded(PROFILE)) == ["gc 2", "main;a 5", "main;a;b 3"]
    hostile = decode(made.profile({("main", "f[struct { x int; y int }]", "a\nb"): 1}))
    assert list(folded(hostile)) == ["main;f[struct { x int, y int }];a\\x0ab 1"]


def test_speedscope_gets_a_view_for_each_profile_and_shared_frames() -> None:
    """The outermost frame is first, as in speedscope's sample two-sampled.speedscope.json.

    A file from two recorded profiles passed the schema of speedscope 1.25.0, which displayed both.
    """
    document = json.loads(speedscope({"one": PROFILE, "two": PROFILE}, "stressor 1"))
    assert document["$schema"] == "https://www.speedscope.app/file-format-schema.json"
    assert document["shared"]["frames"] == [{"name": name} for name in ("gc", "main", "a", "b")]
    ns = made.PERIOD_NS
    view = {"type": "sampled", "unit": "nanoseconds", "startValue": 0, "endValue": 10 * ns}
    stacks = {"samples": [[0], [1, 2], [1, 2, 3]], "weights": [2 * ns, 5 * ns, 3 * ns]}
    assert document["profiles"] == [{"name": name, **view, **stacks} for name in ("one", "two")]


def test_all_of_a_real_profile_is_in_either() -> None:
    real = recorded("mix")
    assert sum(int(line.rpartition(" ")[2]) for line in folded(real)) == 777
    view = json.loads(speedscope({"mix": real}, ""))["profiles"][0]
    assert sum(view["weights"]) == view["endValue"] == 7_770_000_000
