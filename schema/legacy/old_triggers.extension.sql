--
-- Sessions must notice when a publisher of an older version starts to fill one
-- of its tables.  The rows of the first block are enough for that.
--
DO $$
DECLARE
	suffix pg_catalog.text;
BEGIN
	FOREACH suffix IN ARRAY ARRAY['generation_1', 'generation_2', 'generation_3', 'kept']
	LOOP
		EXECUTE pg_catalog.format('
			CREATE TRIGGER idem_invalidate_row AFTER INSERT ON idem_%1$s
				FOR EACH ROW WHEN (NEW.ctid OPERATOR(pg_catalog.<) ''(1,0)'')
				EXECUTE FUNCTION idem_invalidate();
			ALTER TABLE idem_%1$s ENABLE REPLICA TRIGGER idem_invalidate_row', suffix);
	END LOOP;
END
$$;
