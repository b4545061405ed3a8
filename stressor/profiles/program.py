from stressor.profiles.names import escape_unprintable
from stressor.profiles.wire import decompress_profile, iter_fields

_MAPPING_FIELD, _STRING_FIELD, _FILENAME_FIELD = 3, 6, 5
"""Field numbers in profile.proto. A mapping names its file by a string index."""


def read_program_name(packed: bytes) -> str:
    """Return the base name of the profiled binary (the first mapping), or empty if unknown.

    Call it after `decode_profile`, which raises the same errors.
    """
    data, name_index, strings = decompress_profile(packed), None, 0
    for number, value, end in iter_fields(data, 0, len(data)):
        if end is None:
            continue
        if number == _MAPPING_FIELD and name_index is None:
            inner = iter_fields(data, value, end)
            name_index = next(
                (index for field_number, index, stop in inner if field_number == _FILENAME_FIELD and stop is None), 0
            )
        elif number == _STRING_FIELD:
            # Go writes all strings after the mappings.
            if strings == name_index:
                path = data[value:end].decode("utf-8", "replace")
                return escape_unprintable(path.rpartition("/")[2])
            strings += 1
    return ""
