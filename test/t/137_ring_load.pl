# Loaded records are found, and kept for a full retention, wherever the ring stands.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../lib";
use IdemLoadTest qw(claim_sql dump_tables empty_sql pass_days_sql);
use IdemTest;
use Test::More;

my $node = IdemTest::new_node('main', conf => ['autovacuum = off']);
my $register = q{
	SET idem_inbox.retention = '90d';
	SELECT idem_register('c'), idem_register('long', retention => '10 years') \gset} . "\n";
my $redeliver = claim_sql('kept', 'long') . claim_sql('sealed', 'c') . claim_sql('current', 'c');
my $duplicates = join "\n", ('duplicate') x 3;

# Like pg_restore, this goes on after an error.
sub run
{
	my @statements = @_;

	return ($node->psql('postgres', join("\n", @statements), on_error_stop => 0))[1];
}

run($register, claim_sql('kept', 'long'), pass_days_sql(90), claim_sql('sealed', 'c'), pass_days_sql(90),
	claim_sql('current', 'c'), pass_days_sql(10));
my $dump = dump_tables($node, 'postgres');
my $no_triggers = dump_tables($node, 'postgres', '--disable-triggers');

foreach my $turns (0 .. 2)
{
	foreach my $tables ($dump, $no_triggers)
	{
		run(empty_sql(), $register, pass_days_sql((90) x $turns, 89), claim_sql('own', 'c'));
		is(run(@{$tables}{ sort keys %$tables }, pass_days_sql(2, 85), $redeliver, claim_sql('own', 'c')),
			"$duplicates\nduplicate", "a merge after $turns rotations keeps both sides");
	}
}

# Without triggers the row of the ring is rejected.
is(run(empty_sql(), pass_days_sql(), @{$no_triggers}{ sort keys %$no_triggers }, $redeliver),
	$duplicates, 'records in spare generations are found at once');
is(run(pass_days_sql(30, 30, 29), $redeliver), $duplicates, "and for the source's retention");
is(run(pass_days_sql((90) x 4), 'SELECT DISTINCT consumer FROM idem_inbox'), 'long', 'then they expire');

# A placeholder whose record was forgotten, dumped during a rotation.
run(empty_sql(), 'INSERT INTO idem_ring (next_open) VALUES (true);', claim_sql('m', 'c'), q{SELECT idem_forget('m-1', 'c')});
$dump = dump_tables($node, 'postgres');
delete $dump->{idem_ring};
is( run(empty_sql(), pass_days_sql(), @{$dump}{ sort keys %$dump }, pass_days_sql(0),
		q{SELECT idem_claim('m-1', 'c'), idem_claim('m-2', 'c')}),
	'claimed|duplicate', 'loaded placeholders block no claim');

$node->stop;
done_testing();
