"""False alarm rate and detection delay of change-point detection, on seeded series.

`make bench-changepoint` writes the tables in docs/changepoint.md. See bench/README.md.
"""
