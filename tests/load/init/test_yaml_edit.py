"""An inserted entry leaves the rest of a YAML file as it was."""

import pytest

from stressor.load.init.yaml_edit import insert_entries


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (
            "a:\n    b:  # why\n        # x\n        x: 1\n",
            "a:\n    b:  # why\n        c: v\n        # x\n        x: 1\n",
        ),
        ("a:\n  b:\nz: 1\n", "a:\n  b:\n    c: v\nz: 1\n"),
        ("a:", "a:\n  b:\n    c: v\n"),
        ("z: 1", "z: 1\na:\n  b:\n    c: v\n"),
        ("a:\r\n  x: 1\r\n", "a:\r\n  b:\r\n    c: v\r\n  x: 1\r\n"),
        ("a:\n  b:\n    x: !vault secret\n", "a:\n  b:\n    c: v\n    x: !vault secret\n"),
        ("a: {b: {}}\n", "a: {b: {c: v}}\n"),
        ("a: {x: 1}\n", "a: {b: {c: v}, x: 1}\n"),
    ],
)
def test_entry_is_added_in_the_style_of_its_parent(text, expected):
    assert insert_entries(text, ("a", "b"), {"c": "v"}) == expected


@pytest.mark.parametrize(
    "text", ["a:\n  b:\n    c: mine\n", "a: text\n", "a: |\n  text\n", "a: ~\n", "z: 1\n...\n", "a: {b: , x: 1}\n"]
)
def test_layout_that_would_change_other_values_is_refused(text):
    assert insert_entries(text, ("a", "b"), {"c": "v"}) is None
