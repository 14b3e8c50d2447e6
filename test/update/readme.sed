# A hint may recommend something newer; "..." matches any text.
s/^HINT: .*/HINT: .../
# idem_generation keeps its columns, but lists today's tables.
/^ *idem_generation_[23] +\| spare/,/rows\)$/d
s/^ *idem_generation_1 +\| current +\| +\| *$/ idem_record | current | expire | ...\n(1 row)/
