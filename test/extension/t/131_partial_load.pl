# A load into an inbox that has consumers: only a contradiction refuses, and
# only the consumers concerned.
#
# Subject: backup
# Depth: full

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemLoadTest qw(dump_tables empty_sql outcome_function pass_days_sql);
use IdemTest qw(bare_claims no_worker);
use List::Util qw(shuffle);
use Test::More;

my $node = IdemTest::new_node('main', conf => ['autovacuum = off']);
my $maintain = "SELECT idem_maintain() \\gset\n";
my $problem = 'SELECT problem FROM idem_load_problem();';
my $health = q{SELECT status, detail FROM idem_health() WHERE "check" = 'ring';};
my $errors;

# Like pg_restore, this goes on after an error.
sub target
{
	my @statements = @_;
	my $out;

	(undef, $out, $errors) = $node->psql('postgres', join("\n", @statements), on_error_stop => 0);
	return $out;
}

# SQL that empties the inbox and registers consumers, as migrations would.
sub migrated
{
	my @consumers = @_;

	return empty_sql(), map { "SELECT idem_register('$_') \\gset" } @consumers;
}

# SQL that prints what each consumer makes of the message, and stores nothing.
sub deliver
{
	my @consumers = @_;

	return 'BEGIN; SELECT ' . join(', ', map { "outcome(\$\$idem_claim('m', '$_')\$\$)" } @consumers) . '; ROLLBACK;';
}

sub all_but
{
	my ($dump, @omitted) = @_;
	my %tables = %$dump;

	delete @tables{ map { "idem_$_" } @omitted };
	return @tables{ sort keys %tables };
}

# Consumers 1 to 3 have the message; the third is gone.
$node->safe_psql('postgres', outcome_function());
$node->safe_psql('postgres', 'CREATE DATABASE source');
$node->safe_psql('source', qq{
	CREATE EXTENSION idem_inbox;
	SELECT idem_register('c'), idem_register('long', retention => '10 years', renew => true), idem_register('gone');
	SELECT idem_claim('m', name) FROM idem_consumer;
	SELECT idem_pack(); CALL idem_unregister('gone'); $maintain});
my $dump = dump_tables($node, 'source');

srand 1;
foreach my $option (qw(--data-only --disable-triggers --inserts))
{
	my $whole = dump_tables($node, 'source', $option);
	my @loads = map { join $maintain, empty_sql(), @{$whole}{ shuffle sort keys %$whole } } 1 .. 3;

	is(target(map { $_ . deliver(qw(c long gone)) } @loads), join("\n", ('duplicate|duplicate|claimed') x 3),
		"$option: a whole dump in any order, with maintenance in between");
}

foreach my $source ([ 'current', $dump ], [ 'no triggers', dump_tables($node, 'source', '--disable-triggers') ])
{
	my ($name, $tables) = @$source;

	is(target(migrated('other'), all_but($tables), deliver(qw(other c long new))),
		'55000|55000|55000|claimed', "$name: an id in use refuses its holder and the missing consumers");
	is(target(migrated(qw(long c)), all_but($tables), deliver(qw(c long))),
		'55000|55000', "$name: consumers registered in another order");
	is(target(migrated(qw(c long new)), all_but($tables), deliver(qw(c long new)), $problem),
		qq{duplicate|duplicate|55000\nconsumer "new" shares its id 3 with the records of a removed consumer},
		"$name: nobody inherits the records of a removed consumer");
	is( target(migrated(qw(c long)), all_but($tables), q{SELECT idem_register('long') \gset}, $maintain,
			deliver(qw(c long)), q{SELECT retention, renew FROM idem_consumer WHERE name = 'long'}),
		"duplicate|duplicate\n10 years|t", "$name: the same consumers are served, and get the longer retention");
}
is(target(pass_days_sql(15, 15, 15), deliver(qw(c long))), 'claimed|duplicate', 'which is applied');
is( target(migrated(qw(c long)), all_but($dump), q{SELECT idem_register('long', retention => '20 days') \gset},
		$maintain, 'SELECT max(retention) FROM idem_consumer'),
	'20 days', 'a retention set after the load is deliberate');
is(target(migrated(qw(c long)), all_but($dump), 'SELECT idem_accept_load();', $maintain, 'SELECT max(retention) FROM idem_consumer'),
	"f\n10 years", 'accepting the load does not lose its retention');

# Nothing expires while a lock keeps maintenance from finding out which retention applies.
my $holder = $node->background_psql('postgres');
foreach my $lock ('LOCK idem_consumer IN SHARE MODE', 'ALTER INDEX idem_manifest_id SET TABLESPACE pg_default',
	'LOCK idem_stream')
{
	foreach my $case ([ 'a longer retention', [ migrated(qw(c long)), all_but($dump) ], '' ],
		[ 'a missing consumer', [ migrated('c'), all_but($dump, 'consumer') ], "DELETE FROM idem_consumer; $dump->{idem_consumer}" ])
	{
		my ($name, $load, $rest) = @$case;

		target(@$load, q{SELECT idem_age('30 days')});
		$holder->query_safe("BEGIN; $lock");
		is(target(q{SET lock_timeout = '1s';}, 'SELECT idem_maintain();' x 3), "waiting\nwaiting\nwaiting",
			"$name: maintenance takes no step during $lock");
		$holder->query_safe('ROLLBACK');
		is(target($rest, $maintain x 3, deliver(qw(c long))), 'claimed|duplicate', 'and applies each retention afterwards');
	}
}
target(migrated('other'), all_but($dump), $maintain, 'SELECT idem_accept_load()');
$holder->query_safe('BEGIN; LOCK idem_stream');
is(target('SELECT idem_maintain()'), 'waiting', 'a pause lasts until maintenance can look again');
$holder->quit;

# A refusal, and the ways out of it
my $session = $node->background_psql('postgres');
target(migrated('other'));
is($session->query_safe(deliver('other')), 'claimed', 'a session is open');
target(all_but($dump));
is($session->query_safe(deliver('other')), '55000', 'it is refused after the load');
target(q{SELECT idem_claim_position('s', 1, 'other', after => -1)});
like($errors, qr/consumer "other" shares its id 1 with the records of consumer "c".*HINT: .*SELECT public\.idem_accept_load/s,
	'the error says why');
like(target(pass_days_sql(), 'SELECT max(paused) FROM idem_generation'), qr/shares its id 1/, 'maintenance pauses');
like(target($health), qr/^error\|.*shares its id 1/, 'idem_health() reports it');

target('CREATE ROLE app; GRANT EXECUTE ON FUNCTION idem_accept_load TO app; SET ROLE app; SELECT idem_accept_load()');
like($errors, qr/must be owner of extension/, 'only the owner may accept it');
is(target(q{BEGIN; SELECT idem_accept_load(), idem_seen('x', 'other'); ROLLBACK;}, deliver('other')),
	"t|f\n55000", 'an acceptance can be rolled back');
is(target('SELECT idem_accept_load(); SELECT idem_accept_load();', $problem, $health),
	"t\nf\n\nok|No restore is incomplete or in conflict.", 'it is accepted once');
is($session->query_safe(deliver(qw(other c long))), 'duplicate|claimed|claimed', 'ids decide from then on');
$session->quit;
is(target(pass_days_sql(), deliver(qw(other c long)), 'SELECT count(paused) FROM idem_generation'),
	"duplicate|claimed|claimed\n0", 'also after maintenance');
is(target(empty_sql(), all_but(dump_tables($node, 'postgres')), deliver(qw(other c long))),
	'duplicate|claimed|claimed', 'and in a dump');

is( target(migrated('other'), all_but($dump), 'UPDATE idem_consumer SET consumer_id = 9;',
		$dump->{idem_consumer}, deliver(qw(other c long))),
	'claimed|duplicate|duplicate', 'renumbering the holder and loading the consumers resolves it');

# Tables that were left out
is(target(empty_sql(), all_but($dump, 'consumer'), deliver(qw(c new)), $dump->{idem_consumer}, deliver('c')),
	"55000|claimed\nduplicate", 'without idem_consumer, its consumers are refused until it is loaded');
is( target(empty_sql(), $dump->{idem_manifest}, q{SELECT idem_claim('x', 'new');}, all_but($dump, 'manifest'), deliver(qw(c new))),
	"claimed\nduplicate|claimed", 'a new consumer does not take an id whose rows have yet to be loaded');
is(target(empty_sql(), all_but($dump, 'manifest'), deliver('c'), $problem), "duplicate\n", 'the manifest is optional');
foreach my $case ([ $dump->{idem_manifest}, qr/consumer "c" is missing/ ],
	[ join('', all_but($dump, qw(consumer manifest))), qr/there are records/ ])
{
	my ($load, $finding) = @$case;

	target(empty_sql(), 'SELECT idem_accept_load()');
	like(target($load, $maintain, q{SELECT idem_seen('m', 'c');}, $health), qr/^f\nwarning\|.*$finding/,
		"a suspicion is only reported: $finding");
	like(target('SELECT idem_accept_load();', $maintain, $health), qr/^f\nok\|/, 'until it is accepted');
}

# A script may empty each table just before it loads it.
foreach my $empty ('TRUNCATE', 'DELETE FROM')
{
	my @tables = sort keys %$dump;

	is( target(migrated('other'), q{SELECT idem_claim('x', 'other') \gset},
			(map { "$empty $_; $dump->{$_}" } @$_), deliver(qw(c long other))),
		'duplicate|duplicate|claimed', "$empty and load, beginning with $_->[0]")
	  foreach [@tables], [ reverse @tables ];
}

$node->stop;
done_testing();
