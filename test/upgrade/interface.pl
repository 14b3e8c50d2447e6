# In each edition, this build has the public functions, views, columns, settings and grants of
# the last release, which is in $RELEASE_DIR, but for the differences listed here.  Run by test/upgrade/run.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../support", $FindBin::RealBin;
use IdemPortable;
use IdemRelease qw(switch_to_this_build);
use IdemTest;
use PostgreSQL::Test::Utils;
use Test::More;

# The facts that the version in progress removes (-) and adds (+) on purpose.
my %differences = (extension => <<'EXTENSION', portable => <<'PORTABLE');
EXTENSION
- function idem_resolve message_id anycompatible, consumer text, action text boolean f v f u t
- function idem_retry_next consumer text, how_many integer DEFAULT 10, OUT message_id text, OUT body bytea, OUT headers jsonb, OUT payload jsonb, OUT failures integer, OUT reason text SETOF record f v f u t
- function idem_unsent message_id anycompatible, consumer text, OUT id uuid, OUT destination text, OUT body bytea, OUT headers jsonb, OUT message_id text, OUT stored_at timestamp with time zone SETOF record f v f u t
- function idem_unsent_next consumer text, how_many integer DEFAULT 100, older_than interval DEFAULT '00:01:00'::interval, OUT id uuid, OUT destination text, OUT body bytea, OUT headers jsonb, OUT message_id text, OUT stored_at timestamp with time zone SETOF record f v f u t
- grant EXECUTE on idem_resolve(anycompatible,text,text) to a_application f
- grant EXECUTE on idem_resolve(anycompatible,text,text) to a_operator f
- grant EXECUTE on idem_resolve(anycompatible,text,text) to postgres f
- grant EXECUTE on idem_resolve(anycompatible,text,text) to set_up f
- grant EXECUTE on idem_retry_next(text,integer) to a_application f
- grant EXECUTE on idem_retry_next(text,integer) to a_consumer f
- grant EXECUTE on idem_retry_next(text,integer) to postgres f
- grant EXECUTE on idem_retry_next(text,integer) to set_up f
- grant EXECUTE on idem_unsent(anycompatible,text) to a_application f
- grant EXECUTE on idem_unsent(anycompatible,text) to a_consumer f
- grant EXECUTE on idem_unsent(anycompatible,text) to postgres f
- grant EXECUTE on idem_unsent(anycompatible,text) to set_up f
- grant EXECUTE on idem_unsent_next(text,integer,interval) to a_application f
- grant EXECUTE on idem_unsent_next(text,integer,interval) to a_consumer f
- grant EXECUTE on idem_unsent_next(text,integer,interval) to postgres f
- grant EXECUTE on idem_unsent_next(text,integer,interval) to set_up f
PORTABLE

my @kinds = qw(application consumer operator monitor backup replication test);
my $node = IdemTest::new_node('main', preload => 1, extension => 0,
	conf => [ slurp_file("$ENV{RELEASE_DIR}/load.conf"), 'search_path = inbox', 'idem_inbox.worker = off', 'log_statement = none' ]);

my $facts = q{
	WITH routine AS (
		SELECT * FROM pg_proc WHERE pronamespace = 'inbox'::regnamespace AND proname !~ '^_'
	), relation AS (
		SELECT * FROM pg_class WHERE relnamespace = 'inbox'::regnamespace AND relname !~ '^_' AND relkind <> 'i'
	), attribute AS (
		SELECT relname, a.* FROM relation r JOIN pg_attribute a ON attrelid = r.oid AND attnum > 0 AND NOT attisdropped
	), acl(object, items) AS (
		SELECT oid::regprocedure::text, coalesce(proacl, acldefault('f', proowner)) FROM routine
		UNION ALL SELECT relname, relacl FROM relation
		UNION ALL SELECT relname || '.' || attname, attacl FROM attribute
		UNION ALL SELECT nspname, nspacl FROM pg_namespace WHERE nspname ~ 'inbox'
	)
	SELECT concat_ws(' ', 'function', proname, pg_get_function_arguments(oid), pg_get_function_result(oid),
					 prokind, provolatile, proisstrict, proparallel, prosecdef) FROM routine
	UNION ALL
	SELECT concat_ws(' ', 'relation', relname, relkind) FROM relation
	UNION ALL
	SELECT concat_ws(' ', 'column', relname, attnum, attname, format_type(atttypid, atttypmod)) FROM attribute
	UNION ALL
	SELECT concat_ws(' ', 'label', enumtypid::regtype, enumsortorder, enumlabel) FROM pg_enum
	UNION ALL
	SELECT concat_ws(' ', 'setting', name, vartype, unit, boot_val, min_val, max_val, enumvals, context)
	FROM pg_settings WHERE starts_with(name, 'idem_inbox.') AND EXISTS (SELECT FROM pg_extension WHERE extname = 'idem_inbox')
	UNION ALL
	SELECT concat_ws(' ', 'grant', privilege_type, 'on', object, 'to', grantee::regrole, is_grantable) FROM acl, aclexplode(items)};

# describe DATABASE, SCRIPT: the facts of a new inbox, with a role of each kind.
sub describe
{
	my ($database, $script) = @_;

	$node->safe_psql('postgres', "CREATE DATABASE $database");
	$node->safe_psql($database, "CREATE SCHEMA inbox; $script");
	$node->safe_psql($database,
		(join '', map {"SELECT idem_grant('a_$_', '$_');"} @kinds) . q{SELECT idem_setup('{c}', 'set_up', guards => false)});
	return { map { $_ => 1 } split /\n/, $node->safe_psql($database, $facts) };
}

$node->safe_psql('postgres', join '', map {"CREATE ROLE $_;"} 'set_up', map {"a_$_"} @kinds);
my %released = (
	extension => describe('released_extension', 'CREATE EXTENSION idem_inbox'),
	portable => describe('released_portable', slurp_file("$ENV{RELEASE_DIR}/src/portable/idem_inbox.sql")));

switch_to_this_build($node);
my %today = (
	extension => describe('extension', 'CREATE EXTENSION idem_inbox'),
	portable => describe('portable', IdemPortable::script()));

foreach my $edition (sort keys %today)
{
	my ($before, $now) = ($released{$edition}, $today{$edition});
	my %sorts = map { /^(\w+)/ => 1 } keys %$before;
	my @found = ((map {"- $_"} grep { !$now->{$_} } keys %$before), map {"+ $_"} grep { !$before->{$_} } keys %$now);

	is(join(' ', sort keys %sorts), 'column function grant label relation' . ($edition eq 'extension' ? ' setting' : ''),
		"$edition: the release has facts of each sort");
	IdemTest::same_lines(join("\n", @found), $differences{$edition}, "$edition: exactly the listed facts differ");
}

$node->stop;
done_testing();
