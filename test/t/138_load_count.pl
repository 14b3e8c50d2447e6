# Loaded rows are counted exactly, however the load is run.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../lib";
use IdemLoadTest qw(dump_tables empty_sql outcome_function pass_days_sql);
use IdemTest;
use Test::More;

my $node = IdemTest::new_node('main',
	conf => [ 'autovacuum = off', 'max_prepared_transactions = 1', q{idem_inbox.naptime = '1h'} ]);
my $calls = q{SELECT outcome($$idem_claim('m', 'c')$$), outcome($$idem_claim_position('s', 5, 'c')$$);};
my $problem = 'SELECT problem FROM idem_load_problem();';
my $maintain = pass_days_sql();
my $later = q{UPDATE idem_manifest SET since = since - interval '2 days' WHERE adopted;} . $maintain;
my $empty = empty_sql();
my $errors;

# Like pg_restore, this goes on after an error.
sub target
{
	my @statements = @_;
	my $out;

	(undef, $out, $errors) = $node->psql('target', join("\n", @statements), on_error_stop => 0);
	return $out;
}

sub all_but
{
	my ($dump, @omitted) = @_;
	my %tables = %$dump;

	delete @tables{ map { "idem_$_" } @omitted };
	return @tables{ sort keys %tables };
}

$node->safe_psql('postgres', outcome_function() . qq{
	CREATE DATABASE target TEMPLATE postgres;
	CREATE DATABASE old;
	SELECT idem_claim('other', 'c'), idem_claim_position('other', 1, 'c'); $calls});
my $dump = dump_tables($node, 'postgres');
my $inserts = dump_tables($node, 'postgres', qw(--inserts --on-conflict-do-nothing));
my $records = $dump->{idem_generation_1};
is_deeply(dump_tables($node, 'postgres'), $dump, 'two dumps of the same data are identical');

# Transactions
is(target($empty, 'BEGIN;', all_but($_), $calls, 'COMMIT;', $calls),
	"duplicate|duplicate\nduplicate|duplicate", 'a load and claims in one transaction')
  foreach $dump, $inserts;
is(target($empty, 'BEGIN;', all_but($dump, 'generation_1'), "SAVEPOINT s; $records ROLLBACK TO s; $calls COMMIT; $calls"),
	"55000|55000\n55000|55000", 'rows that were rolled back do not count');
is(target("BEGIN; SELECT idem_accept_load(); $calls ROLLBACK; $calls"),
	"t\nclaimed|duplicate\n55000|55000", 'nor does an acceptance');
is(target("BEGIN; $records PREPARE TRANSACTION 'p'; $calls COMMIT PREPARED 'p'; $calls"),
	"55000|55000\nduplicate|duplicate", 'a prepared load counts when it commits');
is(target($empty, '\set ON_ERROR_ROLLBACK on', 'BEGIN;', all_but($inserts), "SAVEPOINT s; $problem ROLLBACK TO s; COMMIT; $calls"),
	"\nduplicate|duplicate", 'counts survive released savepoints and a check that rolls back');
is(target($empty, 'BEGIN;', $records, "DROP EXTENSION idem_inbox; CREATE EXTENSION idem_inbox; COMMIT; $calls"),
	'claimed|claimed', 'they do not survive the extension');

# Rows, not just tables
is(target($empty, (map { s/^.*\tother\t.*\n//mr } all_but($dump)), $problem),
	'1 of 2 rows of table idem_generation_1 were not loaded', 'one missing row');
is( target($empty, q{SELECT idem_claim_position('other', 0, 'c') \gset}, all_but($inserts), $problem),
	'1 of 2 rows of table idem_stream were not loaded', 'one position skipped by ON CONFLICT');
is( target($empty, 'CREATE INDEX twin ON idem_generation_1 USING idem_text ((message_id::text), consumer_id);',
		all_but($dump), "DROP INDEX twin; $calls"),
	'duplicate|duplicate', 'a second index does not count them again');
is(target($maintain, $records =~ s/\t(m|other)\t/\tstray-$1\t/gr, $calls),
	'55000|55000', 'records that follow a complete restore are not part of it');
is(target($empty, all_but($dump), $maintain, all_but($dump, 'manifest'), $calls),
	'55000|55000', 'nor do its counts vouch for a later load that fails');
is(target($empty, 'BEGIN;', all_but($dump, 'manifest'), $records =~ s/\t(m|other)\t/\tstray-$1\t/gr, "COMMIT; $calls"),
	'55000|55000', 'a table copied twice in one transaction');
is(target($empty, (map { s/^.*\tdumped\tidem_kept\t.*\n//mr } all_but($dump)), $problem),
	'idem_manifest has no row count for table idem_kept', 'an incomplete manifest');
is(target($empty, "INSERT INTO idem_stream VALUES (5, now(), 1, 's'); $calls"),
	'55000|55000', 'rows without any consumer, even if they were not counted');

# A COPY that loads the library, as in a parallel restore
target($empty);
target($_) foreach all_but(dump_tables($node, 'postgres', '--disable-triggers'), 'manifest');
is(target($calls), 'duplicate|duplicate', 'each table in a session of its own');

# What is a load, and what is not
is(target($empty, all_but(dump_tables($node, 'postgres', qw(--inserts --enable-row-security))), $calls),
	'duplicate|duplicate', 'a dump that leaves row security on');
is( target($empty, all_but($dump), qq{
		SET row_security = off; SET check_function_bodies = off;
		INSERT INTO idem_consumer (consumer_id, name, owner) VALUES (9, 'new', user); $calls}),
	'duplicate|duplicate', 'a migration with the settings of a dump');
is( target(q{
		LOAD 'idem_inbox';
		CREATE ROLE outsider;
		CREATE TABLE parent AS SELECT 1 AS id;
		ALTER TABLE parent ADD PRIMARY KEY (id), OWNER TO outsider;
		CREATE SCHEMA app CREATE TABLE idem_kept (id int REFERENCES parent);},
		"COPY app.idem_kept FROM stdin;\n1\n\\.", 'TABLE app.idem_kept; DROP SCHEMA app CASCADE; DROP TABLE parent'),
	'1', 'a COPY into an unrelated table of the same name');
is(target($empty, q{SELECT idem_register('c') \gset}, $_, all_but($dump), $calls),
	'duplicate|duplicate', 'a consumer that was removed without records is no conflict')
  foreach q{DO $$ BEGIN CALL idem_unregister('c'); END $$;}, "DELETE FROM idem_consumer; $maintain";
is(target("INSERT INTO idem_manifest (stamp, kind, relation, hops) VALUES (0, 'future', 'idem_kept', 0); $calls"),
	'duplicate|duplicate', 'entries of a later version are ignored');

target($empty, all_but($dump), q{BEGIN; LOCK idem_kept; PREPARE TRANSACTION 'lock'});
is(target(q{SELECT idem_maintain(); ROLLBACK PREPARED 'lock'; SELECT idem_maintain()}),
	"waiting\nnothing", 'maintenance does not queue for a lock to adopt a load');

target('DELETE FROM idem_consumer');
is(target($empty, all_but(dump_tables($node, 'target')), $calls),
	'claimed|claimed', 'a consumer deleted just before the dump is not missed');

# Copies of a copy
foreach my $case ([ [], 'duplicate|duplicate' ], [ ['generation_1'], '55000|55000' ],
	[ ['manifest'], 'duplicate|duplicate' ], [ [qw(manifest stream)], 'duplicate|55000' ])
{
	my ($omitted, $expected) = @$case;
	my @got = target($empty, all_but($dump, @$omitted), $calls);

	push @got, target($empty, all_but(dump_tables($node, 'target')), $_, $calls) foreach '', $maintain, $later;
	push @got, target($empty, all_but($dump, @$omitted), $maintain, $later, $later, $calls);
	is_deeply(\@got, [ ($expected) x 5 ], "without (@$omitted): the verdict survives dumps and time");
}
is(target(q{SELECT outcome($$idem_position('s', 'c')$$), outcome($$idem_rewind('s', 0, 'c')$$);}),
	'55000|55000', 'missing positions are not reported as NULL');
is(target("SELECT idem_accept_load(); $calls"), "t\nduplicate|claimed", 'until their loss is accepted');
is(target($empty, all_but($dump), $maintain, $later, 'SELECT DISTINCT kind FROM idem_manifest'),
	'state', 'the counts of a finished load are dropped');

# The same message in different generations
foreach my $load ($dump, $inserts)
{
	is(target($empty, pass_days_sql(15), q{SELECT idem_begin('m', 'c') \gset}, all_but($load), $calls),
		'55000|55000', 'a merge cannot give a message two records');
	like($errors, qr/cannot load a record that the inbox already has\n.*idem_generation_2/, 'the load fails');
}

target($empty, pass_days_sql(15), q{SELECT idem_claim('m', 'c');},
	$records =~ s/^([^\t\n]+)\t[^\t]+/$1\t-infinity/gmr);
is($errors, '', 'a placeholder is not a second record');

$node->safe_psql('postgres', q{SELECT idem_register('idle', retention => '400 days', renew => true)});
foreach my $begin ('', 'BEGIN;')
{
	target($empty, pass_days_sql(15), q{SELECT idem_begin('m', 'c');},
		$begin, all_but(dump_tables($node, 'postgres', qw(--inserts --on-conflict-do-nothing))));
	like($errors, qr/cannot load a record/, "also if it brings a new consumer $begin");
}

# The time before a merge does not count toward the age of its records.
is( target($empty, q{SELECT idem_register('c') \gset}, pass_days_sql(15),
		q{UPDATE idem_ring SET counted_at = counted_at - interval '2 hours';}, all_but($dump, 'ring'),
		$maintain, q{SELECT previous_sealed, previous_age < '1 hour' FROM idem_ring}),
	't|t', 'a merge restarts the age of the sealed generation');

# Policies in a rejected idem_consumer
my $policies = dump_tables($node, 'postgres');
is(target($empty, q{SELECT idem_register('c') \gset}, all_but($policies), $problem),
	'consumer "idle" with id 2 is missing from table idem_consumer', 'a consumer without records is missed too');
foreach my $case ([ 'retention = NULL', qr/shorter retention/ ], [ 'renew = false', qr/does not renew/ ])
{
	my ($change, $reason) = @$case;

	like(target($empty, $policies->{idem_consumer}, "TRUNCATE idem_manifest; UPDATE idem_consumer SET $change;",
			all_but($policies), $problem), $reason, "an older copy with $change");
	is(target("UPDATE idem_consumer SET retention = '60 days'; $calls"),
		'duplicate|duplicate', 'a policy set after the load is deliberate');
}
$node->safe_psql('postgres', q{CALL idem_unregister('idle'); ALTER TABLE idem_consumer ALTER consumer_id RESTART});

$node->safe_psql('postgres', q{ALTER DATABASE postgres SET idem_inbox.retention = '90d'});
is(target($empty, all_but(dump_tables($node, 'postgres')), 'SELECT DISTINCT retention FROM idem_generation'),
	'90 days', 'a dump has the retention that was set since the last maintenance');

# Records of a consumer that was unregistered under version 1.0
$node->safe_psql('old', q{
	CREATE EXTENSION idem_inbox VERSION '1.0';
	SELECT idem_claim('m', 'gone');
	CALL idem_unregister('gone')});
my $orphans = dump_tables($node, 'old');
is(target($empty, all_but($orphans), $problem, $maintain, $later, $calls),
	"\nclaimed|claimed", 'they are restored without a refusal');
$node->safe_psql('old', q{SELECT idem_register('second')});
$orphans = dump_tables($node, 'old');
target($empty, all_but($orphans));
is(target($empty, q{SELECT idem_register('c') \gset}, all_but($_), $calls),
	'55000|55000', 'no consumer with their id inherits them')
  foreach $orphans, dump_tables($node, 'target');

# Names and columns that the dump condition has to cope with
$node->safe_psql($_, 'ALTER TABLE idem_manifest ADD word text') foreach qw(postgres target);
my $register = q{SELECT idem_claim('m', rpad(E'|{"a ''b\\\\\n}', 1024, E'\x01"'));};
$node->safe_psql('postgres', $register);
is( target($empty, q{SELECT idem_register('c') \gset}, $register, 'DELETE FROM idem_generation_1;',
		all_but(dump_tables($node, 'postgres')), $register),
	"claimed\nduplicate", 'consumers are matched by any name');

$node->stop;
done_testing();
