"""docs/cli.md, from the commands themselves: `make docs` writes it."""

from stressor.main import stressor
from stressor.manual import walk_commands

HEAD = "# Commands\n\nWhat `--help` prints for each command. `make docs` writes this page.\n"


def render_reference() -> str:
    helps = (f"\n## {c.command_path}\n\n```text\n{c.get_help()}\n```\n" for c in walk_commands(stressor))
    return HEAD + "".join(helps)


if __name__ == "__main__":
    print(render_reference(), end="")
