"""Reading the profiled program's name from a profile."""

import pytest

from stressor.base.errors import ProfileError
from stressor.measure.profiling.pprof import read_program_name
from tests.support import pprof_builder
from tests.support.pprof_fixtures import FIXTURES


def test_the_program_is_named_by_its_file() -> None:
    """It was recorded in /tmp/goprof."""
    assert read_program_name((FIXTURES / "before.pb.gz").read_bytes()) == "work"


def build_with_mappings(*files: int) -> bytes:
    """Build a profile whose mappings have these file name string indexes."""
    mappings = (
        pprof_builder.encode_bytes(3, pprof_builder.encode_number(1, index) + pprof_builder.encode_number(5, f))
        for index, f in enumerate(files)
    )
    return b"".join(
        (
            pprof_builder.SAMPLE_TYPES,
            *mappings,
            pprof_builder.encode_strings((*pprof_builder.BASE_STRINGS, "/usr/bin/kubelet", "vdso")),
        )
    )


def test_name_is_empty_without_a_valid_first_mapping() -> None:
    assert read_program_name(build_with_mappings(5, 6)) == "kubelet"
    assert (
        read_program_name(pprof_builder.build_raw_profile({("main",): 1}))
        == read_program_name(build_with_mappings(0, 5))
        == read_program_name(build_with_mappings(99))
        == ""
    )


def test_invalid_profile_is_refused() -> None:
    with pytest.raises(ProfileError):
        read_program_name(b"403 Forbidden")
