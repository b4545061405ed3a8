"""Export as folded stacks and for speedscope."""

import json

from stressor.measure.profiling.diff import format_folded_stacks, render_speedscope
from stressor.measure.profiling.pprof import decode_profile
from tests.support import pprof_builder
from tests.support.pprof_fixtures import load_recorded_profile

PROFILE = decode_profile(pprof_builder.build_profile_bytes({("main", "a"): 5, ("main", "a", "b"): 3, ("gc",): 2}))


def test_a_folded_stack_has_a_line_with_its_samples() -> None:
    """Go names contain semicolons and spaces if a type argument is a struct."""
    assert list(format_folded_stacks(PROFILE)) == ["gc 2", "main;a 5", "main;a;b 3"]
    hostile = decode_profile(pprof_builder.build_profile_bytes({("main", "f[struct { x int; y int }]", "a\nb"): 1}))
    assert list(format_folded_stacks(hostile)) == ["main;f[struct { x int, y int }];a\\x0ab 1"]


def test_speedscope_gets_a_view_for_each_profile_and_shared_frames() -> None:
    """The outermost frame is first, as in speedscope's sample two-sampled.speedscope.json.

    A file from two recorded profiles passed the schema of speedscope 1.25.0, which displayed both.
    """
    document = json.loads(render_speedscope({"one": PROFILE, "two": PROFILE}, "stressor 1"))
    assert document["$schema"] == "https://www.speedscope.app/file-format-schema.json"
    assert document["shared"]["frames"] == [{"name": name} for name in ("gc", "main", "a", "b")]
    ns = pprof_builder.PERIOD_NS
    view = {"type": "sampled", "unit": "nanoseconds", "startValue": 0, "endValue": 10 * ns}
    stacks = {"samples": [[0], [1, 2], [1, 2, 3]], "weights": [2 * ns, 5 * ns, 3 * ns]}
    assert document["profiles"] == [{"name": name, **view, **stacks} for name in ("one", "two")]


def test_both_exports_keep_all_samples_of_a_real_profile() -> None:
    real = load_recorded_profile("mix")
    assert sum(int(line.rpartition(" ")[2]) for line in format_folded_stacks(real)) == 777
    view = json.loads(render_speedscope({"mix": real}, ""))["profiles"][0]
    assert sum(view["weights"]) == view["endValue"] == 7_770_000_000
