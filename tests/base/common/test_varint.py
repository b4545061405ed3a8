"""The variable-length integers of protocol buffers."""

import pytest

from stressor.base.common.varint import parse_varint


@pytest.mark.parametrize(("encoded", "value"), [(b"\x01", 1), (b"\x96\x01", 150), (b"\xff" * 9 + b"\x01", 2**64 - 1)])
def test_number_is_returned_with_the_offset_after_it(encoded, value):
    data = b"\x08" + encoded + b"\x10"
    assert parse_varint(data, 1, len(data)) == (value, 1 + len(encoded))


@pytest.mark.parametrize(("data", "end"), [(b"\x96\x01", 1), (b"\xff" * 10 + b"\x01", 11)], ids=["cut", "too long"])
def test_unterminated_number_is_an_error(data, end):
    with pytest.raises(ValueError, match="unterminated number"):
        parse_varint(data, 0, end)
