"""Generate docs/reference/commands.md from the click commands."""

from scripts import ROOT
from stressor.main import stressor
from stressor.manual import walk_commands

PAGE = ROOT / "docs" / "reference" / "commands.md"
HEAD = "# Commands\n\nThe `--help` text of each command. `make docs` generates this page.\n"


def render_reference() -> str:
    helps = (f"\n## {c.command_path}\n\n```text\n{c.get_help()}\n```\n" for c in walk_commands(stressor))
    return HEAD + "".join(helps)


if __name__ == "__main__":
    print(render_reference(), end="")
