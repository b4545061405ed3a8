"""Tables of measurements as people, spreadsheets and other tools save them (docs/nightly.md).

`parse.parse_table` turns text into rows. `numbers` and `times` convert whole columns, because one
cell often does not show whether it has a decimal comma, or whether the day comes first.
"""
