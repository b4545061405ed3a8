"""Result files for `stressor changepoints PATH` (docs/result-files.md).

`collector` reads the files and `parse` recognizes each one's format. One module per format turns it into records, from
which `history` builds runs and series. `ambiguity` and `problems` find the reasons why such a history must not pass.
"""
