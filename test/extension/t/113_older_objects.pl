# Until ALTER EXTENSION UPDATE, the new library runs with an older version's SQL objects.
# One database goes through the versions, and each call is made on those that have it.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest;
use Test::More;

my $node = IdemTest::new_node('main', extension => 0);

# Each check is rolled back.  Returns the output, followed by the SQLSTATE of an error.
sub outcome
{
	my ($sql) = @_;
	my (undef, $out, $error) = $node->psql('postgres', "\\set VERBOSITY sqlstate\nBEGIN; $sql");

	return $out . ($error =~ /ERROR:  (\w+)/ ? $1 : $error);
}

my $claim = q{SELECT FROM idem_claim('m', 'c');};
my $send = q{SELECT FROM idem_send('first', ''); SELECT FROM idem_send('second', '');};
my $positions = q{
	SELECT FROM idem_claim_position('s', 1, 'c'); SELECT FROM idem_send('first', '');
	SELECT FROM idem_claim_position('s', 2, 'c'); SELECT FROM idem_send('second', '', NULL, 's@2');};
my $send_first = q{SELECT idem_sent(ARRAY(SELECT id FROM idem_outbox WHERE destination = 'first'));};

# The first take holds the second message back, and the deletion of the first has to wake it.
my $take = q{SELECT string_agg(destination, ' ') FROM idem_unsent_take('c', older_than => '0');};
my $wake = q{SELECT FROM idem_unsent_take('c', 1, '0');} . "$take $send_first $take";

# The first and the last minor version, the statements, and their outcome
my @checks = (
	[ 0, 9, q{SELECT idem_claim('m', 'new', max_wait => '0')}, 'claimed' ],
	[ 0, 2, q{SELECT idem_dead('m', 'c', 'bug'); SELECT count(*) FROM idem_inbox WHERE lease_until = 'infinity'}, "t\n0" ],
	[ 2, 9, "$claim $send $send_first", 1 ],
	[ 2, 9, "$positions $send_first", 1 ],
	[ 2, 2, "$claim SELECT idem_send('first', NULL)", '22004' ],
	[ 2, 2, qq{$claim $send SELECT idem_resolve('m', 'c', 'dismiss'); SELECT count(*) FROM idem_outbox}, "f\n2" ],
	[ 3, 9, "$claim $send $wake", "\n1\nsecond" ],
	[ 3, 9, "$positions $wake", "\n1\nsecond" ],
	[ 3, 3, q{CREATE ROLE other; ALTER TABLE idem_consumer OWNER TO other; SELECT idem_fail('m', 'c', 'down', 'x')}, 't' ],
	[ 4, 9, q{SELECT idem_receive('m', 'c', 'x'); SELECT message_id FROM idem_retry_next('c')}, "t\nm" ],
	map { [ 2, 9, qq{$claim SELECT FROM idem_send('first', '', '{"\$idem_send": {"$_": "k"}}'); $send_first}, 1 ] }
	  qw(ordering_key id_name));

$node->safe_psql('postgres', q{CREATE EXTENSION idem_inbox VERSION '1.0'; SELECT idem_register('c')});
foreach my $minor (0 .. 9)
{
	$node->safe_psql('postgres', "ALTER EXTENSION idem_inbox UPDATE TO '1.$minor'");
	foreach my $check (grep { $_->[0] <= $minor && $minor <= $_->[1] } @checks)
	{
		my (undef, undef, $sql, $expected) = @$check;

		is(outcome($sql), $expected, "1.$minor: " . $sql =~ s/\s+/ /gr);
	}
}

# The indexes of 1.0 have an access method that stores nothing, and so counts no rows.
$node->safe_psql('postgres', 'CREATE DATABASE reindexed');
is( $node->safe_psql('reindexed', q{
		CREATE EXTENSION idem_inbox VERSION '1.0';
		SELECT FROM generate_series(1, 800) i, idem_claim(i::text, 'c');
		ANALYZE idem_generation_1;
		REINDEX INDEX idem_generation_1_text;
		SELECT reltuples FROM pg_class WHERE relname = 'idem_generation_1'}),
	800, "1.0: REINDEX keeps the planner's estimate of a table's rows");

$node->stop;
done_testing();
