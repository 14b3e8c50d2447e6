--
-- The library reads heap pages directly, so its tables cannot follow another default, such as
-- one that encrypts.  Updates leave this warning out, because the choice has been made by then.
--
DO $$
DECLARE
	method pg_catalog.text := pg_catalog.current_setting('default_table_access_method');
BEGIN
	IF method OPERATOR(pg_catalog.<>) 'heap' THEN
		RAISE WARNING 'the tables of extension "idem_inbox" use the access method heap, not the default "%"', method
		USING DETAIL = 'If the default encrypts tables, that does not cover the inbox''s ids, results and stored messages.',
			  HINT = 'Do not convert the tables, which would stop all claims. Encrypt the volume, or use the portable edition, which follows the default.';
	END IF;
END
$$;
