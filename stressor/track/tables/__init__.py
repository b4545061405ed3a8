"""Tables of measurements as people, spreadsheets and other tools save them (docs/result-files.md).

`parse.parse_table` turns text into rows. `numbers` and `times` convert whole columns, because one
cell often does not show whether it has a decimal comma, or whether the day comes first.
`records` turns the rows of a history into records, which `series` and `runs` group.
"""
