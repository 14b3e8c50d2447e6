-- Describes the extension's objects, one line per fact and without OIDs, so that
-- two installations can be compared.
SET jit = off;
CREATE TEMP VIEW member AS
SELECT classid, objid, objsubid, pg_describe_object(classid, objid, objsubid) AS name
FROM pg_depend
WHERE refclassid = 'pg_extension'::regclass AND deptype = 'e'
  AND refobjid = (SELECT oid FROM pg_extension WHERE extname = 'idem_inbox');
CREATE TEMP VIEW relation AS
SELECT c.*, m.name FROM member m JOIN pg_class c ON c.oid = m.objid AND m.classid = 'pg_class'::regclass;

SELECT regexp_replace(fact, '\s+', ' ', 'g') FROM (
SELECT concat_ws(' | ', name, 'comment', obj_description(objid, classid::regclass::name)) FROM member
UNION ALL
SELECT concat_ws(' | ', name, 'initial privileges', initprivs::text)
FROM member m JOIN pg_init_privs p ON p.objoid = m.objid AND p.classoid = m.classid
UNION ALL
SELECT DISTINCT concat_ws(' | ', name, 'depends on', pg_describe_object(d.refclassid, d.refobjid, d.refobjsubid))
FROM member m JOIN pg_depend d USING (classid, objid) WHERE d.deptype <> 'e'
UNION ALL
SELECT concat_ws(' | ', m.name, pg_get_functiondef(objid), proacl::text) FROM member m JOIN pg_proc ON objid = pg_proc.oid
WHERE classid = 'pg_proc'::regclass
UNION ALL
SELECT concat_ws(' | ', name, relkind::text, relacl::text, reloptions::text, relrowsecurity::text, relreplident::text,
	CASE WHEN relkind = 'v' THEN pg_get_viewdef(oid) END, obj_description(oid, 'pg_class')) FROM relation
UNION ALL
SELECT concat_ws(' | ', r.name, rank() OVER (PARTITION BY attrelid ORDER BY attnum), attname, attidentity::text, format_type(atttypid, atttypmod), attcollation::regcollation::text, attnotnull::text, attstorage::text,
	attstattarget::text, attacl::text, pg_get_expr(adbin, adrelid), col_description(attrelid, attnum))
FROM relation r JOIN pg_attribute a ON attrelid = r.oid AND attnum > 0 AND NOT attisdropped
LEFT JOIN pg_attrdef ON adrelid = attrelid AND adnum = attnum
UNION ALL
SELECT concat_ws(' | ', r.name, pg_get_indexdef(indexrelid)) FROM relation r JOIN pg_index ON indrelid = r.oid
UNION ALL
SELECT concat_ws(' | ', r.name, conname, pg_get_constraintdef(k.oid)) FROM relation r JOIN pg_constraint k ON conrelid = r.oid
UNION ALL
SELECT concat_ws(' | ', r.name, tgenabled::text, pg_get_triggerdef(t.oid)) FROM relation r JOIN pg_trigger t ON tgrelid = r.oid
UNION ALL
SELECT concat_ws(' | ', m.name, typtype::text, typlen::text, typstorage::text, typalign::text, typcategory::text, typacl::text,
	typinput::text, typoutput::text, typreceive::text, typsend::text, typdelim::text,
	CASE typtype WHEN 'd' THEN format_type(typbasetype, typtypmod) END,
	(SELECT string_agg(pg_get_constraintdef(oid), ',' ORDER BY conname) FROM pg_constraint WHERE contypid = t.oid),
	(SELECT string_agg(enumlabel, ',' ORDER BY enumsortorder) FROM pg_enum WHERE enumtypid = t.oid))
FROM member m JOIN pg_type t ON objid = t.oid WHERE classid = 'pg_type'::regclass
UNION ALL
SELECT concat_ws(' | ', m.name, oprcode::text, oprrest::text, oprjoin::text, oprcanmerge::text, oprcanhash::text,
	oprcom::regoperator::text, oprnegate::regoperator::text)
FROM member m JOIN pg_operator o ON objid = o.oid WHERE classid = 'pg_operator'::regclass
UNION ALL
SELECT concat_ws(' | ', m.name, castfunc::regprocedure::text, castcontext::text, castmethod::text)
FROM member m JOIN pg_cast k ON objid = k.oid WHERE classid = 'pg_cast'::regclass
UNION ALL
SELECT concat_ws(' | ', m.name, opcdefault::text, opcintype::regtype::text, opckeytype::regtype::text)
FROM member m JOIN pg_opclass o ON objid = o.oid WHERE classid = 'pg_opclass'::regclass
UNION ALL
SELECT concat_ws(' | ', m.name, amopstrategy::text, amopopr::regoperator::text)
FROM member m JOIN pg_amop ON objid = amopfamily WHERE classid = 'pg_opfamily'::regclass
UNION ALL
SELECT concat_ws(' | ', m.name, amprocnum::text, amproc::text)
FROM member m JOIN pg_amproc ON objid = amprocfamily WHERE classid = 'pg_opfamily'::regclass
UNION ALL
SELECT concat_ws(' | ', 'kept by a dump', x.relation::regclass::text, x.condition)
FROM pg_extension, unnest(extconfig, extcondition) x(relation, condition) WHERE extname = 'idem_inbox'
) facts(fact) ORDER BY fact COLLATE "C";
