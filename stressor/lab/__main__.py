"""`python -m stressor.lab`: the lab's subcommands without the rest of the CLI."""

from stressor.lab.cli import lab

if __name__ == "__main__":
    lab(prog_name="stressor lab")
