# idem_erase() leaves nothing of its messages in a dump, and everything of the others.
#
# Subject: inbox
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemPortable;
use IdemTest qw(bare_claims);
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', extension => 0, preload => 1,
	conf => [ 'autovacuum = off', 'idem_inbox.worker = off' ]);
$node->safe_psql('postgres', 'CREATE ROLE ops; CREATE ROLE stranger; CREATE DATABASE extension; CREATE DATABASE portable');
$node->safe_psql('extension', 'CREATE EXTENSION idem_inbox');
IdemPortable::install($node, 'portable');
my $edition;

# The rows, then any SQLSTATE.
sub as
{
	my ($role, $sql) = @_;
	my (undef, $rows, $errors) = $node->psql($edition, "\\set VERBOSITY sqlstate\nSET ROLE $role; $sql");

	return join ' ', grep { $_ ne '' } split(/\n/, $rows), $errors =~ /ERROR:  (\w+)/g;
}

# The tables in whose dump a word appears, also inside a bytea.
sub tables_with
{
	my ($word) = @_;
	my $hex = unpack 'H*', $word;
	my ($dump) = run_command([ 'pg_dump', '--data-only', $node->connstr($edition) ]);

	return join ' ', map { /^COPY public\.idem_(\w+)/ } grep { /$word|$hex/ } split /^(?=COPY )/m, $dump;
}

# Stores something of every kind under ids that start with a name.
sub store
{
	my ($name, $consumer) = @_;

	$node->safe_psql($edition, <<'SQL' =~ s/NAME/$name/gr =~ s/CONSUMER/$consumer/gr);
SET ROLE ops;
SELECT idem_claim('NAME-packed', 'CONSUMER', 'a'), idem_complete('NAME-packed', 'CONSUMER', '"NAME"');
SELECT idem_claim('NAME-forgotten', 'CONSUMER'), idem_claim('NAME-again', 'CONSUMER');
SELECT idem_begin('NAME-abandoned', 'CONSUMER'), idem_abandon('NAME-abandoned', 'CONSUMER');
SELECT idem_dead('NAME-dead', 'CONSUMER', 'NAME is unknown', '"NAME"');
SELECT idem_fail('NAME-failed', 'CONSUMER', 'down', 'NAME', '{"to": "NAME"}'), idem_fail('NAME-bodiless', 'CONSUMER', 'NAME', NULL);
SELECT idem_pack();
SELECT idem_settle('NAME-forgotten', 'CONSUMER', 'letter', 'dismiss'), idem_forget('NAME-forgotten', 'CONSUMER'), idem_forget('NAME-again', 'CONSUMER');
SELECT idem_claim('NAME-again', 'CONSUMER'), idem_claim('NAME-row', 'CONSUMER'), idem_claim('NAME-packed', 'CONSUMER', 'b');
BEGIN; SELECT idem_claim('NAME-row-failing', 'CONSUMER'); ROLLBACK;
SQL
	return;
}

sub ids
{
	my ($name) = @_;

	return "'{" . join(',', map { "$name-$_" } qw(packed forgotten again abandoned dead failed bodiless row row row-failing unknown)) . "}'";
}

foreach (qw(extension portable))
{
	$edition = $_;
	$node->safe_psql($edition, q{
		SELECT idem_grant('ops', 'operator'), idem_grant('ops', 'consumer'), idem_grant('stranger', 'operator');
		SELECT idem_register('c', owner => 'ops'), idem_register('d', owner => 'ops');
		SELECT count(*) FROM idem_claim_many(ARRAY(SELECT generate_series(1, 2000)), 'c');
		SELECT count(*) FROM idem_claim_many(ARRAY(SELECT generate_series(1, 2000)), 'd')});
	store(@$_) foreach [ 'xenia', 'c' ], [ 'yusuf', 'c' ], [ 'yusuf', 'd' ], [ 'zelda', 'c' ];
	like(tables_with('zelda'), $edition eq 'extension' ? qr/history_block.*record resolution/ : qr/record resolution/,
		"$edition: the dump has the data");

	my $others = q{SELECT md5(string_agg(i::text, '' ORDER BY i::text)) FROM idem_inbox i WHERE message_id !~ 'zelda'};
	my $before = as('ops', $others);
	my $reader = $node->background_psql($edition);
	is($reader->query_safe(q{SELECT idem_seen('zelda-packed', 'c')}), 't', 'another session has read history');

	is(as('ops', "BEGIN; CALL idem_erase('c', everything => true); ROLLBACK; $others"), $before, 'a rollback undoes it');
	is(as('ops', "CALL idem_erase('c', @{[ ids('zelda') ]}); $others"), $before, 'erasing some messages leaves the others');
	is(tables_with('zelda'), '', 'and no trace of them');
	is($reader->query_safe(q{BEGIN; SELECT idem_claim('zelda-packed', 'c'), idem_claim('xenia-packed', 'c'); ROLLBACK}),
		'claimed|duplicate', 'they can be processed again');
	is(as('ops', q{SELECT consumer, message_id, changed, role FROM idem_resolution WHERE action = 'erase'}),
		'c|records: 6|t|ops', 'only their number is logged');
	is(as('ops', q{CALL idem_erase('d', ARRAY[1, 2]); CALL idem_erase('d', '{}'); SELECT idem_seen(2, 'd'), idem_seen(3, 'd'), idem_seen(2, 'c')}),
		'f|t|t', 'ids may be numbers, and an empty array erases nothing');

	is(as('ops', "CALL idem_erase($_->[0])"), $_->[1], "idem_erase($_->[0]) is refused")
	  foreach [ q{'c'}, '22023' ], [ q{'c', NULL, NULL}, '22023' ], [ q{'c', '{1}', true}, '22023' ],
	  [ q{'c', '{NULL}'}, '22004' ], [ q{NULL, '{1}'}, '22004' ], [ q{'nobody', '{1}'}, '42704' ];
	is(as('stranger', q{CALL idem_erase('c', everything => true)}), '42501', "as is another role's consumer");

	foreach my $open ([ q{idem_begin('open', 'c')}, q{idem_abandon('open', 'c')} ],
		[ q{idem_claim('open', 'c'), idem_send('topic', 'xenia')}, q{idem_sent(ARRAY(SELECT id FROM idem_outbox))} ])
	{
		as('ops', "SELECT $open->[0]");
		is(as('ops', "CALL idem_erase('c', $_)"), '55000', "refused after $open->[0]") foreach q{'{open}'}, 'everything => true';
		is(as('ops', q{CALL idem_erase('c', '{1}'); SELECT idem_seen(1, 'c'), idem_seen(2, 'c')}), 'f|t', 'but not for other messages');
		as('ops', "SELECT $open->[1]");
	}

	# An attempt that begins while the call waits for its row is not erased.
	$reader->query_safe(q{BEGIN; SELECT idem_begin('raced', 'c'), idem_abandon('raced', 'c'); COMMIT; BEGIN; SELECT idem_begin('raced', 'c')});
	my $eraser = $node->background_psql($edition, on_error_stop => 0);
	$eraser->query_until(qr/started/, "\\echo started\nCALL idem_erase('c', '{raced}');\n");
	IdemTest::poll($node, q{SELECT count(*) = 1 FROM pg_locks WHERE NOT granted});
	$reader->query_safe('COMMIT');
	is($eraser->query('\echo :LAST_ERROR_SQLSTATE'), '55000', 'a row that changed meanwhile is checked again');

	# The table has these records in the opposite order to that of a batch.
	as('ops', "SELECT idem_fail('$_', 'c', 'bad', 'x'), idem_settle('$_', 'c', 'letter', 'replay')") foreach qw(batch-2 batch-1);
	$reader->query_safe(q{BEGIN; SELECT idem_claim('batch-1', 'c')});
	$eraser->query_until(qr/started/, "SET enable_indexscan = off;\n\\echo started\nCALL idem_erase('c', '{batch-2, batch-1}');\n");
	IdemTest::poll($node, q{SELECT count(*) = 1 FROM pg_locks WHERE NOT granted});
	is($reader->query_safe(q{SELECT idem_claim('batch-2', 'c'); COMMIT}), 'claimed', 'a batch of failed messages goes on');
	is($eraser->query('\echo :SQLSTATE'), '00000', 'and the erasure does not deadlock with it');
	$_->quit foreach $reader, $eraser;

	store('xenia-later', 'c');
	as('ops', q{SELECT idem_abandon('raced', 'c', 2), idem_claim_position('xenia', 1, 'c', after => -1), idem_claim_position('s', 1, 'd', after => -1)});
	is(as('ops', q{CALL idem_erase('c', '{xenia}'); SELECT stream FROM idem_streams ORDER BY 1}),
		's xenia', 'erasing an id leaves a stream of that name');
	is(as('ops', q{CALL idem_erase('c', everything => true); SELECT consumer, count(*) FROM idem_inbox GROUP BY 1; SELECT stream FROM idem_streams}),
		'd|2004 s', 'erasing everything leaves the other consumer');
	is(tables_with('xenia'), '', 'and no trace');
	is(as('ops', q{SELECT idem_claim('yusuf-packed', 'd'), idem_result('yusuf-packed', 'd'), idem_claim('yusuf-packed', 'c')}),
		'duplicate|"yusuf"|claimed', 'even of an id that both had');
}

$edition = 'extension';
is(as('ops', 'SELECT count(*) FROM idem_check(); SELECT DISTINCT consumer FROM idem_failing'), '0 d',
	'history is sound, and the list of failing messages has lost the ids');

$node->stop;
done_testing();
