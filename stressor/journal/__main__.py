"""The child that writes for a run: to the descriptor whose number it is given."""

import sys

from stressor.journal.writing import write_for_others

if __name__ == "__main__":
    write_for_others(int(sys.argv[1]))
