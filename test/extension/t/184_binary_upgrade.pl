# pg_upgrade registers the extension before it creates the tables.  Afterwards the inbox has its
# records, and a missing table is still an error.  test/upgrade/binary_upgrade.pl has the releases.
#
# Subject: update
# Depth: quick
# Tags: host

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

$old->safe_psql('postgres', "$copies; SELECT idem_pack()");
$old->safe_psql('postgres', 'CREATE DATABASE guarded');
$old->safe_psql('guarded', q{CREATE EXTENSION idem_inbox; SELECT idem_setup('{orders}'), idem_set_min_retention('30 days')});
IdemTest::binary_upgrade($old, $new);

is($new->safe_psql('guarded', q{SELECT min_retention, status FROM idem_generation, idem_health() WHERE "check" = 'triggers'}),
	'30 days|ok', 'the minimum retention and the triggers are kept');

is($new->safe_psql('postgres', $copies), 'duplicate', 'the records are there');
like(($new->psql('postgres', "BEGIN; ALTER TABLE idem_outbox RENAME TO retired; $copies"))[2],
	qr/ERROR:  relation "idem_outbox" of extension/, 'a missing table is an error');

$new->stop;
done_testing();
