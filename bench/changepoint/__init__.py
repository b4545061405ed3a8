"""False alarm rate and detection delay of change-point detection, on seeded series.

`make bench-changepoint` writes the tables in docs/benchmarks.md. See bench/README.md.
"""
