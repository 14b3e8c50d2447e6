# A hint may recommend something newer; "..." matches any text.
s/^HINT: .*/HINT: .../
# The statement that idem_attention suggests acted on all entries of a message, and
# could delete unsent ones.  It now settles just its own.
s/^(resolve +\| SELECT public\.)idem_resolve.*/\1idem_settle(.../
# idem_generation keeps its columns, but lists today's tables.
/^ *idem_generation_[23] +\| spare/,/rows\)$/d
s/^ *idem_generation_1 +\| current +\| +\| *$/ idem_record | current | expire | ...\n(1 row)/
# CREATE EXTENSION warns that these servers have no worker.
/^CREATE EXTENSION .*idem_inbox.*;$/{
i SET client_min_messages = error;
a RESET client_min_messages;
}
# The guard's DETAIL names the function that the manual teaches.
s/^(DETAIL: .* without )idem_finish(\(\) after it)/\1idem_complete\2/
