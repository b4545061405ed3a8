"""The journal's writer process. Its argument is the file descriptor to write to."""

import sys

from stressor.journal.writing import write_for_others

if __name__ == "__main__":
    write_for_others(int(sys.argv[1]))
