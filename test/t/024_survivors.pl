# Moving records that outlive their generation costs the same beside a long
# transaction as without one: each step looks at a bounded number of rows, and
# one that only waits looks at next to none.  Counted in pages and index entries,
# which do not depend on the machine.
#
# Tags: slow

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../lib";
use IdemTest;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', conf => [ 'autovacuum = off', 'shared_buffers = 256MB' ]);

# step: one step, in a transaction of its own; what it did, the pages that it
# looked at, and the entries of the sealed generation's indexes, dead ones, too.
sub step
{
	return split /\|/, $node->safe_psql('postgres', q{
		CREATE TEMP TABLE done (step text);
		CREATE TEMP TABLE cost (plan jsonb, entries int);
		UPDATE idem_ring SET current_age = '1 hour', previous_age = '1 year';
		DO $$
		DECLARE
			plan jsonb;
		BEGIN
			-- Keep a new session's catalog lookups out of the count.
			PERFORM idem_load_problem(), idem_filter_rows();
			EXECUTE 'EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) INSERT INTO done SELECT idem_maintain()' INTO plan;
			INSERT INTO cost VALUES (plan -> 0 -> 'Plan',
				pg_stat_get_xact_tuples_returned('idem_generation_1_pkey'::regclass) +
				pg_stat_get_xact_tuples_returned('idem_generation_1_unfinished'::regclass));
		END $$;
		SELECT step, (plan ->> 'Shared Hit Blocks')::int + (plan ->> 'Shared Read Blocks')::int, entries
		FROM done, cost});
}

# move RECORDS, BEGIN, SNAPSHOT: seals a generation of so many records that
# outlive it, and moves them, beside a held snapshot; returns the pages of each step that moved, and of
# some that waited.
sub move
{
	my ($records, $begin, $snapshot) = @_;
	my $reader = $node->background_psql('postgres');
	my (@moved, @waited, @looked, $did, $pages, $entries);

	$node->safe_psql('postgres', qq{
		DROP EXTENSION IF EXISTS idem_inbox;
		CREATE EXTENSION idem_inbox;
		SELECT idem_register('ledger', retention => '1 year');
		$begin;
		SELECT idem_maintain();
		UPDATE idem_ring SET current_age = '1 year'});
	foreach my $expected (qw(opened sealed))
	{
		is($node->safe_psql('postgres', 'SELECT idem_maintain()'), $expected, $expected);
	}
	is((step())[0], 'opened', 'claims are told to look where records are kept');
	$reader->query_safe('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM pg_am')
	  if $snapshot;
	while (($did, $pages, $entries) = step() and $did eq 'moved')
	{
		push @moved, $pages;
		push @looked, $entries;
	}
	if ($snapshot)
	{
		foreach (1 .. 3)
		{
			is($did, 'waiting', 'it waits for the snapshot');
			push @waited, $pages;
			($did, $pages) = step();
		}
		$reader->query_safe('COMMIT');
		($did) = step();
	}
	is($did, 'emptied', 'and then it is emptied');
	is($node->safe_psql('postgres', 'SELECT count(*) FROM idem_inbox'), $records, 'every record is there');
	$reader->quit;
	return (\@moved, \@waited, \@looked);
}

sub sum
{
	my $sum = 0;

	$sum += $_ foreach @_;
	return $sum;
}

sub max
{
	return (sort { $b <=> $a } @_)[0];
}

foreach my $kind (
	[ 'kept longer', "SELECT count(*) FROM idem_claim_many(ARRAY(SELECT 'm-' || i FROM generate_series(1, %d) i), 'ledger')" ],
	[ 'unfinished', "SELECT count(idem_begin('m-' || i, 'ledger')) FROM generate_series(1, %d) i" ])
{
	my ($name, $begin) = @$kind;
	my ($alone, undef, $alone_looked) = move(20_000, sprintf($begin, 20_000), 0);
	my ($few, $few_waited) = move(5_000, sprintf($begin, 5_000), 1);
	my ($many, $many_waited, $looked) = move(20_000, sprintf($begin, 20_000), 1);

	diag(sprintf '%s: pages (entries) without a snapshot %d (%d), with one %d (%d); steps up to %d (%d); waiting %s',
		$name, sum(@$alone), sum(@$alone_looked), sum(@$many), sum(@$looked),
		max(@$many), max(@$looked), "@$many_waited");
	cmp_ok(sum(@$looked), '<=', 2 * sum(@$alone_looked), "$name: so many entries");
	cmp_ok(max(@$looked), '<=', 11_000, "$name: a step looks at a bounded number");
	cmp_ok(sum(@$many), '<=', 2 * sum(@$alone), "$name: a held snapshot costs at most as much again");
	cmp_ok(max(@$many), '<=', 2 * max(@$few), "$name: a step costs the same, however many were moved before");
	cmp_ok(max(@$many_waited), '<=', max(@$few_waited) + 10, "$name: so does one that waits");
	cmp_ok(max(@$many_waited), '<=', 300, "$name: and that is next to nothing");
}

$node->stop;
done_testing();
