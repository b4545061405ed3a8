"""Load the shell scripts that a package ships for running on hosts."""

from functools import cache
from importlib.resources import files

LIST_MOUNTS = """\
list_mounts() {
    grep -E "$1" /proc/self/mounts 2>/dev/null </dev/null || cat /proc/self/mounts
}
"""
"""`list_mounts PATTERN` prints at least the matching mounts: all of them if none matches or grep is missing.

A shell must not `read` the table itself. bash seeks after each line, and the kernel then generates it from its start.
"""


@cache
def load_scripts(package: str, *names: str) -> str:
    """Return the files `NAME.sh` of `package` concatenated, without comment lines."""
    folder = files(package)
    texts = (folder.joinpath(f"{name}.sh").read_text(encoding="utf-8") for name in names)
    lines = (line for text in texts for line in text.splitlines())
    return "\n".join(line for line in lines if not line.lstrip().startswith("#"))
