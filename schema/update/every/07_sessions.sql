--
-- The library keeps the extension's version until one of its relations changes.  This
-- statement counts as such a change, also if the update is rolled back, and no consumer waits for it.
--
ALTER TABLE idem_manifest ALTER stamp RESET (n_distinct);
