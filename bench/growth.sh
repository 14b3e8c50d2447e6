#!/bin/bash
# Fails if a call's cost grows too fast with its input, or has doubled since the last release.
#
# It covers each call and view that takes or returns a list of ids, a body or JSON, in both editions.
# callgrind counts the instructions for an ordinary input and for one ten times as large, so the
# machine's load does not matter.  The counts include the commit, and the printing of the result.
# It also checks the memory and the processor time of refusals, and that of Python's handle().
#
#     ONLY='idem_dead.*numbers'   only the rows whose edition, call and input match this pattern
#     SCALE=3                     inputs that are three times as large, except in depth
#     BASELINE=COMMIT             compares with that commit instead of the last release
#
# Packages: python3-psycopg
# Baseline: yes

exec python3 -B "$(dirname "$0")/growth/main.py"
