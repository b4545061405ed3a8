"""Load the shell scripts that a package ships for running on hosts."""

from functools import cache
from importlib.resources import files


@cache
def load_scripts(package: str, *names: str) -> str:
    """Return the files `NAME.sh` of `package` concatenated, without comment lines."""
    folder = files(package)
    texts = (folder.joinpath(f"{name}.sh").read_text(encoding="utf-8") for name in names)
    lines = (line for text in texts for line in text.splitlines())
    return "\n".join(line for line in lines if not line.lstrip().startswith("#"))
