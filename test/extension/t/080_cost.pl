# What a claim costs does not creep up: instructions of the processor, counted
# by callgrind, and bytes of WAL, both beside INSERT ... ON CONFLICT in the same
# run, so that neither the machine nor the server's minor version matters.
#
# The limits are what was measured when they were set, and 15 % more.  If a
# change is worth its cost, set them anew and say why.
#
# Subject: claim
# Depth: all
# Tags: host no-sanitizer
# Packages: valgrind

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(bare_claims no_worker);
use List::Util qw(pairmap pairvalues);
use PostgreSQL::Test::Utils;
use Test::More;

# ours to theirs
my %measured = (
	'instructions for a new message' => 0.562,
	'instructions for a duplicate' => 0.419,
	'instructions for a batch of 1,000' => 0.790,
	'WAL for a new message' => 0.615);
my $margin = 1.15;

my $node = IdemTest::new_node('main',
	conf => [ 'autovacuum = off', 'max_wal_size = 1GB' ]);
$node->safe_psql(
	'postgres', q{
	CREATE TABLE plain_inbox (
		message_id	text,
		consumer	text,
		received_at	timestamptz NOT NULL DEFAULT now(),
		PRIMARY KEY (message_id, consumer)
	);
	CREATE INDEX ON plain_inbox (received_at);
	SELECT idem_register('inventory.reserve-stock');
	-- a growing id of a UUID's length, in time's order
	CREATE FUNCTION id(i int) RETURNS text IMMUTABLE LANGUAGE sql AS
		$$SELECT '0192f0c1-7b1e-7cc2-9d5e-' || lpad(to_hex(i), 12, '0')$$});

my $claim = q{PERFORM idem_claim(id(i), 'inventory.reserve-stock')};
my $insert = q{INSERT INTO plain_inbox VALUES (id(i), 'inventory.reserve-stock')
	ON CONFLICT DO NOTHING};
my $claim_batch = q{PERFORM count(*) FROM idem_claim_many(
	ARRAY(SELECT id(i * 1000 + j) FROM generate_series(1, 1000) j), 'inventory.reserve-stock')};
my $insert_batch = q{INSERT INTO plain_inbox
	SELECT id(i * 1000 + j), 'inventory.reserve-stock' FROM generate_series(1, 1000) j
	ON CONFLICT DO NOTHING};

# what the loops themselves take
my $nothing = q{PERFORM id(i)};
my $nothing_batch = q{PERFORM ARRAY(SELECT id(i * 1000 + j) FROM generate_series(1, 1000) j)};

sub loop
{
	my ($statement, $from, $to) = @_;
	return "DO \$\$ BEGIN FOR i IN $from .. $to LOOP $statement; END LOOP; END \$\$"
	  =~ s/\s+/ /gr;
}

# Instructions that a single-user server takes for each of these lines of SQL.
# One server runs them all, because starting it under valgrind takes longest.
sub instructions
{
	my @lines = @_;
	my $out = $node->basedir . '/callgrind.out';
	my $stderr;

	# pg_backend_pid() ends a part of the profile; the first part is the start.
	IPC::Run::run(
		[
			'valgrind', '--tool=callgrind', "--callgrind-out-file=$out",
			'--dump-before=pg_backend_pid', 'postgres', '--single', '-D', $node->data_dir,
			'-c', 'idem_inbox.require_finish=off', 'postgres'
		],
		'<' => \join('', map { "$_\nSELECT pg_backend_pid()\n" } 'SELECT', @lines),
		'>' => \my $stdout,
		'2>' => \$stderr) or die $stderr;
	die $stderr if $stderr =~ /^\S* ?(ERROR|FATAL|WARNING)/m;
	return map { (slurp_file("$out.$_") =~ /^(?:summary|totals): (\d+)/m)[0] // die "no total in $out.$_" }
	  2 .. @lines + 1;
}

# Takes NAME => [STATEMENT, FIRST NUMBER, CALLS] pairs, and returns the instructions
# per call by name.  After a warm-up, each runs twice as many calls and then that
# many; the difference leaves out planning.
sub instructions_each
{
	my @pairs = @_;
	my @counts = instructions(map {
		my ($statement, $from, $calls) = @$_;

		map { loop($statement, $from + $_->[0] * $calls, $from + $_->[1] * $calls - 1) } [ 0, 1 ], [ 1, 3 ], [ 3, 4 ];
	} pairvalues @pairs);

	return pairmap {
		my (undef, $double, $single) = splice @counts, 0, 3;

		$a => ($double - $single) / $b->[2];
	} @pairs;
}

sub compare
{
	my ($name, $ours, $theirs, $unit) = @_;
	my $ratio = $ours / $theirs;

	note sprintf '%s: %.0f %s, by hand %.0f', $name, $ours, $unit, $theirs;
	cmp_ok($ratio, '<=', $margin * $measured{$name},
		sprintf('%s: %.3f of what INSERT takes, %.2f is allowed',
			$name, $ratio, $margin * $measured{$name}));
	return;
}

# WAL, when each page has been logged since the checkpoint or is new.
sub wal_each
{
	my ($statement, $calls) = @_;
	my $lsn = 'SELECT pg_current_wal_insert_lsn()';

	$node->safe_psql('postgres', 'CHECKPOINT; ' . loop($statement, 1, 10));
	my $before = $node->safe_psql('postgres', $lsn);
	$node->safe_psql('postgres', loop($statement, 11, 10 + $calls));
	return $node->safe_psql('postgres',
		"SELECT pg_wal_lsn_diff(($lsn), '$before') / $calls");
}
compare('WAL for a new message', wal_each($claim, 20_000),
	wal_each($insert, 20_000), 'bytes');

$node->stop;

# Each message that is new comes after all others, as ids in time's order do.
my %each = instructions_each(
	loop => [ $nothing, 100_000, 1_000 ],
	claim => [ $claim, 100_000, 1_000 ],
	insert => [ $insert, 100_000, 1_000 ],
	claim_again => [ $claim, 100_000, 1_000 ],
	insert_again => [ $insert, 100_000, 1_000 ],
	loop_batch => [ $nothing_batch, 5_000, 2 ],
	claim_batch => [ $claim_batch, 5_000, 2 ],
	insert_batch => [ $insert_batch, 5_000, 2 ]);
compare('instructions for a new message',
	$each{claim} - $each{loop}, $each{insert} - $each{loop}, 'instructions');
compare('instructions for a duplicate',
	$each{claim_again} - $each{loop}, $each{insert_again} - $each{loop}, 'instructions');
compare('instructions for a batch of 1,000',
	$each{claim_batch} - $each{loop_batch}, $each{insert_batch} - $each{loop_batch}, 'instructions');

done_testing();
