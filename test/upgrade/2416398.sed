# The steps that UPGRADING.md gives for programs written for this release.
/^CREATE EXTENSION idem_inbox;$/a\
CREATE EXTENSION idem_inbox_compat;\
ALTER ROLE ALL SET search_path = idem_compat, public;\
SET search_path = idem_compat, public;
