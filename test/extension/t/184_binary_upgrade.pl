# pg_upgrade registers the extension before it creates the tables.  Afterwards an
# inbox of any version has its records, and a missing table is still an error.
#
# Tags: slow host

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(bare_claims no_worker);
use Test::More;

my $old = IdemTest::new_node('old', preload => 1);
my $new = IdemTest::new_node('new', preload => 1, start => 0);
my $copies = q{
	SELECT string_agg(DISTINCT idem_claim(n, 'orders')::text, ' ') FROM generate_series(1, 20) n};

$old->safe_psql('postgres', "$copies; SELECT idem_pack(); CREATE DATABASE outdated");
$old->safe_psql('outdated', "CREATE EXTENSION idem_inbox VERSION '1.1'; $copies");
$old->safe_psql('postgres', 'CREATE DATABASE guarded');
$old->safe_psql('guarded', q{CREATE EXTENSION idem_inbox; SELECT idem_setup('{orders}'), idem_set_min_retention('30 days')});
IdemTest::binary_upgrade($old, $new);

is($new->safe_psql('guarded', q{SELECT min_retention, status FROM idem_generation, idem_health() WHERE "check" = 'triggers'}),
	'30 days|ok', 'the minimum retention and the guards are kept');

foreach ([ postgres => 'idem_outbox' ], [ outdated => 'idem_stream' ])
{
	my ($database, $table) = @$_;

	is($new->safe_psql($database, $copies), 'duplicate', "$database: the records are there");
	like(($new->psql($database, "BEGIN; ALTER TABLE $table RENAME TO retired; $copies"))[2],
		qr/ERROR:  relation "$table" of extension/, "$database: $table is expected");
}
is($new->safe_psql('outdated', "ALTER EXTENSION idem_inbox UPDATE; $copies"), 'duplicate', 'an update follows');

$new->stop;
done_testing();
