REVOKE ALL ON FUNCTION idem_setup(text[], name, bool) FROM PUBLIC;
