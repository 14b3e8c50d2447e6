# The update corrects what the release in $RELEASE_DIR has stored wrongly.  Run by test/upgrade/run.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../support", $FindBin::RealBin;
use IdemExamples qw(example);
use IdemRelease qw(release_node switch_to_this_build);
use IdemTest;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = release_node('autovacuum = off');
my $update = 'ALTER EXTENSION idem_inbox UPDATE;';
my $recompute = example('docs/operations/older-versions.md', 'causes') =~ s/\binbox\.//gr;

# Before 1.7, maintenance stored the sum of the segments' records even if one segment had lost its row.
my $packed = q{
	SELECT count(idem_claim(i, 'whole')) FROM generate_series(1, 800) i; SELECT idem_pack();
	SELECT count(idem_claim(i, 'damaged')) FROM generate_series(1, 800) i; SELECT idem_pack();};
my $lose_segment = q{
	DELETE FROM idem_history_segment WHERE segment_id = (SELECT max(segment_id) FROM idem_history_segment);
	SELECT idem_age('1 day'); SELECT idem_maintain(); SELECT idem_maintain();};
my $copy = q{BEGIN; SELECT idem_claim(1, 'damaged'); ROLLBACK;};

# For each version: a name, what the release runs, and then each script for this build with its output.
my %cases = (
	'1.1' => [
		[ 'stale entries of the manifest', q{
			SELECT idem_register('d', '1 year'), idem_claim('m', 'c'), idem_claim('m', 'd');
			DELETE FROM idem_consumer WHERE name = 'c';
			UPDATE idem_consumer SET retention = '1 day'},
			qq{$update SELECT idem_claim('m', 'c'), idem_claim('m', 'd'), problem FROM idem_load_problem();
			   SELECT idem_maintain() \\gset
			   SELECT string_agg(concat_ws(' ', kind, consumer_id, name, retention), ', ' ORDER BY consumer_id)
			   FROM idem_manifest WHERE relation = 'idem_consumer'} => qr/\Aclaimed\|duplicate\|\nstate 1 d 1 day, removed 2 c, state 3 c\z/ ] ],
	'1.2' => [
		[ 'identical decisions', q{
			SELECT idem_register('c');
			SELECT idem_resolve('m', 'c', 'dismiss') FROM generate_series(1, 3)},
			"$update SELECT count(DISTINCT resolved_at) FROM idem_resolution" => qr/\A3\z/ ] ],
	'1.4' => [
		[ 'a cause that covers several problems', q{
			SELECT FROM generate_series(501, 504) i, idem_fail(i, 'c', 'status code ' || i, 'x');
			SELECT FROM idem_settle(501, 'c', 'letter', 'dismiss');
			CALL idem_erase('c', ARRAY[504]);
			DO $$ BEGIN ASSERT (SELECT cause FROM idem_causes) = 'status code *'; END $$},
			qq{$update SELECT idem_undo_dismissal(consumer, dismissed_at) FROM idem_dismissals;
			   SELECT string_agg(cause, ', ' ORDER BY cause) FROM idem_causes} => qr/\A1\nstatus code 501, status code 502, status code 503\z/ ],
		[ 'too many causes to recompute', q{SELECT count(idem_fail(i, 'c', 'status code 500', 'x')) FROM generate_series(1, 10001) i},
			"$update SELECT cause, messages FROM idem_causes" => qr/\Astatus code \*\|10001.*WARNING: +too many failures.*"Causes" in docs\/operations\/failures.md/s,
			"$recompute SELECT cause, messages FROM idem_causes" => qr/\Astatus code 500\|10001\z/ ] ],
	'1.5' => [
		[ 'a cause without its root', q{
			SELECT FROM unnest(ARRAY['A', 'B']) root, idem_fail(root, 'c', E'status 500\nCaused by: ' || root, 'x');
			DO $$ BEGIN ASSERT (SELECT cause FROM idem_causes) = 'status 500'; END $$},
			"$update SELECT cause FROM idem_causes ORDER BY 1" => qr/\AA; in status 500\nB; in status 500\z/ ] ],
	'1.6' => [
		[ 'a whole history', $packed, "$update SELECT packed_records FROM idem_ring; $copy" => qr/\A1600\nduplicate\z/ ],
		[ 'a lost segment', "$packed $lose_segment DO \$\$ BEGIN ASSERT (SELECT packed_records FROM idem_ring) = 800; END \$\$",
			$update => qr/WARNING:  a segment .* is missing.*idem_accept_load/s,
			$copy => qr/ERROR: .*"idem_history_segment" is incomplete/s,
			"SELECT idem_maintain(); $copy" => qr/ERROR: .*"idem_history_segment" is incomplete/s,
			"SELECT idem_accept_load(); $copy" => qr/\At\nclaimed\z/ ] ]);
my @cases = @{ $cases{ $ENV{RELEASE_VERSION} } };

foreach my $case (@cases)
{
	$node->safe_psql('postgres', qq{CREATE DATABASE "$case->[0]"});
	$node->safe_psql($case->[0], "CREATE EXTENSION idem_inbox; $case->[1]");
}
switch_to_this_build($node);
foreach my $case (@cases)
{
	my ($name, undef, @steps) = @$case;

	while (my ($script, $expected) = splice @steps, 0, 2)
	{
		like(join('', ($node->psql($name, $script))[ 1, 2 ]), $expected, $name);
	}
}

$node->stop;
done_testing();
