from stressor.profiles.names import printable
from stressor.profiles.wire import fields, unpacked

_MAPPING, _STRING, _FILE = 3, 6, 5
"""Field numbers in profile.proto. A mapping names its file by a string index."""


def program(packed: bytes) -> str:
    """Return the base name of the profiled binary (the first mapping), or empty if unknown.

    Call it after `decode_profile`, which raises the same errors.
    """
    data, wanted, strings = unpacked(packed), None, 0
    for number, value, end in fields(data, 0, len(data)):
        if end is None:
            continue
        if number == _MAPPING and wanted is None:
            inner = fields(data, value, end)
            wanted = next((at for which, at, stop in inner if which == _FILE and stop is None), 0)
        elif number == _STRING:
            # Go writes all strings after the mappings.
            if strings == wanted:
                path = data[value:end].decode("utf-8", "replace")
                return printable(path.rpartition("/")[2])
            strings += 1
    return ""
