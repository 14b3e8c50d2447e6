---- The check "retention" of idem_health()

CREATE OR REPLACE FUNCTION @schema@._idem_health_retention(OUT status text, OUT detail text, OUT hint text)
RETURNS SETOF record LANGUAGE sql AS $$
	SELECT CASE WHEN keep >= '1 hour' THEN 'ok' ELSE 'warning' END,
		   CASE WHEN keep IS NULL THEN 'The table idem_setting is empty, so nothing expires. Other settings, such as auto_register, are lost too.'
				WHEN keep < '1 hour' THEN format('The retention is only %s.', keep)
				ELSE format('The retention is %s.%s', keep, ' The minimum is ' || minimum || '.') END,
		   CASE WHEN keep IS NULL OR keep < '1 hour'
				THEN 'SELECT @schema@.idem_set_retention(''14 days''); -- or as long as a message can be redelivered' END ||
		   CASE WHEN keep IS NULL THEN '; also repeat your call of idem_setup()'
				ELSE '' END
	FROM (SELECT max(retention), max(min_retention) FROM @schema@.idem_setting) s(keep, minimum)
$$;
