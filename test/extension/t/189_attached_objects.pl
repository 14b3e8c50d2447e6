# idem_health() names the foreign keys and the added columns that do harm, and no others.
#
# Subject: health
# Depth: full

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemPortable;
use IdemTest qw(bare_claims no_worker);
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', extension => 0);
my $edition;

sub sql
{
	my ($query) = @_;

	return $node->safe_psql($edition, $query);
}

sub findings
{
	my ($column) = @_;

	return sql(qq{SET ROLE pg_monitor; SELECT $column FROM idem_health() WHERE status <> 'ok' AND "check" <> 'maintenance'});
}

# Takes the messages to the end of their life, and says what went wrong.  It changes nothing.
sub harm_of_key
{
	my ($status, $counts) = $node->psql($edition, q{
		BEGIN;
		SELECT idem_pack() \gset
		SELECT count(*) > 0 FROM "My note";
		SELECT idem_sent(array_agg(id)) FROM idem_outbox \gset
		SELECT idem_age('40 days') \gset
		SELECT count(idem_maintain()) FROM generate_series(1, 4) \gset
		SELECT count(*) FROM idem_inbox;
		ROLLBACK});

	return $status != 0 ? 'fails' : { "t\n0" => 'none', "f\n0" => 'deletes' }->{$counts};
}

sub dump_restores
{
	my ($dump) = run_command([ 'pg_dump', $node->connstr($edition) ]);

	$node->safe_psql('postgres', 'DROP DATABASE IF EXISTS restored; CREATE DATABASE restored');
	my (undef, undef, $errors) = $node->psql('restored', $dump, on_error_stop => 0);
	return $errors !~ /ERROR/ && $node->safe_psql('restored', q{SELECT idem_claim('m', 'c')}) eq 'duplicate';
}

# The referenced table and columns, ON DELETE, and the harm in each edition.
my @keys = (
	[ 'record', 'consumer_id, message_id', 'NO ACTION', extension => 'fails', portable => 'fails' ],
	[ 'record', 'consumer_id, message_id', 'CASCADE', extension => 'fails', portable => 'none' ],
	[ 'resolution', 'resolved_at, consumer, message_id', 'NO ACTION', extension => 'fails', portable => 'fails' ],
	[ 'resolution', 'resolved_at, consumer, message_id', 'CASCADE', extension => 'none', portable => 'none' ],
	[ 'letter', 'consumer_id, message_id, superseded', 'RESTRICT', extension => 'fails', portable => 'fails' ],
	[ 'letter', 'consumer_id, message_id, superseded', 'SET NULL', extension => 'none', portable => 'none' ],
	[ 'outbox', 'id', 'NO ACTION', extension => 'fails', portable => 'fails' ],
	[ 'outbox', 'id', 'CASCADE', extension => 'none', portable => 'none' ],
	[ 'consumer', 'consumer_id', 'NO ACTION', extension => 'none', portable => 'none' ],
	[ 'stream', 'consumer_id, stream', 'NO ACTION', extension => 'none', portable => 'none' ]);

foreach (qw(extension portable))
{
	$edition = $_;
	$node->safe_psql('postgres', "CREATE DATABASE $edition");
	$edition eq 'portable' ? IdemPortable::install($node, $edition) : sql('CREATE EXTENSION idem_inbox');
	sql(q{
		SELECT idem_claim('m', 'c'), idem_send('queue', 'x');
		SELECT idem_claim_position('s', 0, 'c');
		SELECT idem_fail('failed', 'c', 'bug', 'x');
		SELECT idem_settle('failed', 'c', 'letter', 'dismiss')});
	is(findings('detail'), '', "$edition: a fresh installation has no finding");

	foreach my $key (@keys)
	{
		my ($table, $columns, $action, %harm) = @$key;
		my $name = "$edition: a key to idem_$table with $action";

		# idem_age() changes the key of idem_resolution.
		sql(qq{
			CREATE TABLE "My note" AS SELECT $columns FROM idem_$table;
			ALTER TABLE "My note" ADD CONSTRAINT "My key" FOREIGN KEY ($columns)
			REFERENCES idem_$table ON UPDATE CASCADE ON DELETE $action});
		is(harm_of_key(), $harm{$edition}, "$name, harm: $harm{$edition}");
		if ($harm{$edition} ne 'none')
		{
			like(findings('detail'), qr/^Foreign key "My key" of table public."My note" references idem_$table,/, "$name is named");
			sql(findings('hint'));
			is(harm_of_key(), 'none', 'the hint ends the harm');
		}
		is(findings('detail'), '', 'without harm, there is no finding');
		sql('DROP TABLE "My note"');
	}

	sql(q{
		CREATE TABLE sent (id uuid NOT NULL REFERENCES idem_outbox ON DELETE SET NULL) PARTITION BY LIST (id);
		CREATE TABLE sent_rest PARTITION OF sent DEFAULT});
	is(findings('hint'), 'ALTER TABLE public.sent DROP CONSTRAINT sent_id_fkey;',
		"$edition: a key that cannot become NULL is named, once for all partitions");
	sql('DROP TABLE sent');

	sql('ALTER TABLE idem_record ADD "My tenant" text; ALTER TABLE idem_consumer ADD team text');
	if ($edition eq 'extension')
	{
		sql('ALTER TABLE idem_record ADD doubled int GENERATED ALWAYS AS (2 * consumer_id) STORED');
		ok(!dump_restores(), 'added columns break the restore');
		is_deeply([ sort(findings('detail') =~ /^Column (.*) is not/mg) ],
			[ '"My tenant" of public.idem_record', 'team of public.idem_consumer' ], 'they are named, unless they are generated');
		sql(findings('hint'));

		sql('ALTER TABLE idem_record RENAME fingerprint TO digest');
		like(findings('hint'), qr/\A-- .* restore the original name.\z/, 'a renamed column is not to be dropped');
		sql('ALTER TABLE idem_record RENAME digest TO fingerprint');
	}
	is(findings('detail'), '', "$edition: the remaining columns get no warning");
	ok(dump_restores(), "$edition: and the dump can be restored");
}

$node->stop;
done_testing();
