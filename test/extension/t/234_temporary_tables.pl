# Every call works while its caller has a temporary table named after each type and relation
# of PostgreSQL and of the inbox.  A function that runs as the inbox's owner would use those
# tables and their row types, unless its search_path puts pg_temp last.
#
# Subject: privileges interface
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemConsumerCalls;
use IdemPortable;
use Test::More;

# The calls that IdemConsumerCalls leaves out, with their answers.  The inbox's owner makes them.
my @inbox_calls = (
	[ 'idem_accept_load()', 'f' ],
	[ "idem_age('1 day')", '' ],
	[ 'idem_auto_register(true)', 't' ],
	[ 'idem_autostart_worker(false)', '' ],
	[ 'count(*) FROM idem_check()', '0' ],
	[ "idem_grant('app', 'monitor')", '' ],
	[ "count(*) FROM idem_health() WHERE status = 'error' AND \"check\" <> 'maintenance'", '0' ],
	[ 'problem FROM idem_load_problem()', 'NULL' ],
	[ 'idem_maintain() IS NOT NULL', 't' ],
	[ 'idem_pack() IS NOT NULL', 't' ],
	[ 'idem_reset()', '' ],
	[ "idem_set_min_retention('20 days')", '' ],
	[ "idem_set_retention('30 days')", '' ],
	[ "idem_setup('{mine,another}', 'app', guards => true)", 'NULL' ],
	[ 'idem_use_citus()', 'ERROR:  42704', commits => 1 ]);

# Some work is left until the commit, which the other calls never reach.
my @transactions = (
	[ "idem_deliver('due', 'newer', 'newer', origin => 'stored'), idem_send('queue', 'x') IS NOT NULL, idem_done()", 'claimed|t|t' ],
	[ "message_id FROM idem_take('newer')", 'held' ],
	[ "idem_claim_retry('parked', 'newer'), idem_complete()", 'claimed|t' ],
	[ "idem_enqueue('newer', 'keyed', 'x', ordering_key => 'key') IS NOT NULL", 't' ],
	[ "count(*) FROM idem_unsent_lease('newer', destinations => '{keyed}')", '1' ]);

# The tables have no columns, so that a query which reads one by mistake fails.
my $create_tables = <<'SQL';
SELECT string_agg(format('CREATE TEMP TABLE %I ();', name), '')
FROM (SELECT typname, typnamespace FROM pg_type WHERE typcategory <> 'A'
	  UNION SELECT relname, relnamespace FROM pg_class WHERE relkind = 'S') objects(name, namespace)
WHERE namespace = 'pg_catalog'::regnamespace OR name ~ '^_?idem_'
SQL

# Those written in C can switch to the owner without being SECURITY DEFINER.  idem_health() calls its checks.
my $subjects = <<'SQL';
SELECT DISTINCT proname FROM pg_proc
WHERE proname ~ '^idem_(?!health_)' AND prorettype::regtype::text !~ 'trigger'
  AND (prosecdef OR provolatile = 'v' AND obj_description(oid, 'pg_proc') !~ '^internal')
  AND obj_description(oid, 'pg_proc') !~ '^internal: removed'
SQL

my $node = IdemConsumerCalls::new_node();

foreach my $database (@IdemConsumerCalls::databases)
{
	my %is_subject = map { $_ => 1 } split /\n/, $node->safe_psql($database, $subjects);
	my %exists = map { $_ => 1 } split /\n/, $node->safe_psql($database, q{SELECT proname FROM pg_proc WHERE proname ~ '^idem_'});
	my @consumer_calls = IdemConsumerCalls::calls($node, $database);
	my @owner_calls = grep { $exists{ $_->{function} } } map { IdemConsumerCalls::parse_row(@$_) } @inbox_calls;
	my @commits = map { IdemConsumerCalls::parse_row(@$_, commits => 1) } @transactions;

	delete @is_subject{ map { $_->{function} } @consumer_calls, @owner_calls };
	is(join(' ', sort keys %is_subject), '', "$database: every function that can run as the owner has a row in \@inbox_calls or IdemConsumerCalls.pm");

	my @trials = ((map { [ $_, 'SET ROLE app' ] } @commits, @consumer_calls), map { [ $_, 'RESET ROLE' ] } @owner_calls);
	my @statements = map { IdemConsumerCalls::script(@$_, $_->[0]{commits} ? () : 'SET CONSTRAINTS ALL IMMEDIATE;') } @trials;

	# The test's own casts would find the tables too.
	s/::text\b/::pg_catalog.text/g foreach @statements;
	my ($created, $shadowed, @answers) = map { tr/\n/ /r } IdemPortable::answers($node, $database,
		'SET ROLE app; BEGIN;' . $node->safe_psql($database, $create_tables) . 'COMMIT; RESET ROLE;',
		"\\t on\nSELECT 'x'::text;", @statements);

	is("$created$shadowed", 'ERROR:  22P02', "$database: the tables hide the built-in types");
	is_deeply([ splice @answers, 0, 2 ], [ $_->{answer}, '' ], "$database: $_->{sql}") foreach map { $_->[0] } @trials;
}

$node->stop;
done_testing();
