"""Display of function names and shares."""

import pytest

from stressor.measure.profiling.pprof import escape_unprintable, format_share, shorten_function_name


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("k8s.io/kubernetes/pkg/kubelet/pleg.(*GenericPLEG).Relist", "pleg.(*GenericPLEG).Relist"),
        ("slices.SortFunc[go.shape.struct { a encoding/json.v; b int }]", "slices.SortFunc[...]"),
        ("k8s.io/x/cache.(*Store[k8s.io/y.Pod]).Get", "cache.(*Store[...]).Get"),
        ("runtime.main", "runtime.main"),
        ("odd/", "odd/"),
    ],
)
def test_a_short_name_has_no_path_and_no_type_arguments(name: str, expected: str) -> None:
    assert shorten_function_name(name) == expected


@pytest.mark.timeout(2)
def test_many_brackets_are_handled_in_linear_time() -> None:
    """A search from each bracket to the end would take a minute."""
    assert shorten_function_name("[" * 200_000) == "[" * 200_000


def test_letters_are_kept_and_invisible_characters_escaped() -> None:
    assert escape_unprintable("größe.π\x1b\u202e\ufffe") == "größe.π\\x1b\\x202e\\xfffe"


@pytest.mark.parametrize(
    ("share", "expected"),
    [
        (0, "0"),
        (0.15186, "15.2"),
        (-0.0005, "-0.05"),
        # One sample of 10 ms in three minutes, and in three hours.
        (5.5556e-5, "0.006"),
        (9.2593e-7, "0"),
        (9.994, "999"),
        (16, "1600"),
        (1e9, "1e+11"),
    ],
)
def test_a_share_has_three_digits_or_those_before_the_point(share: float, expected: str) -> None:
    assert format_share(share) == expected
