"""Reading the profiled program's name from a profile."""

import pytest

from stressor.errors import ProfileError
from stressor.profiles.program import program
from tests.profiles import made
from tests.profiles.recorded import FIXTURES


def test_the_program_is_named_by_its_file() -> None:
    """It was recorded in /tmp/goprof."""
    assert program((FIXTURES / "before.pb.gz").read_bytes()) == "work"


def mapped(*files: int) -> bytes:
    """Build a profile whose mappings have these file name string indexes."""
    mappings = (made.span(3, made.number(1, at) + made.number(5, f)) for at, f in enumerate(files))
    return b"".join((made.HEAD, *mappings, made.strings((*made.KINDS, "/usr/bin/kubelet", "vdso"))))


def test_who_does_not_say_has_no_name() -> None:
    assert program(mapped(5, 6)) == "kubelet"
    assert program(made.raw({("main",): 1})) == program(mapped(0, 5)) == program(mapped(99)) == ""


def test_what_is_no_profile_is_refused() -> None:
    with pytest.raises(ProfileError):
        program(b"403 Forbidden")
