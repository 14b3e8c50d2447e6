# The messages that the four calls of the release in $RELEASE_DIR have stored arrive whole in each
# edition, in place and by dump, and are processed once.  Run by test/upgrade/run.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../support", $FindBin::RealBin;
use IdemRelease qw(as check_each_path);
use IdemTest;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', extension => 0, init => { extra => ['--encoding=UTF8'] },
	conf => [ slurp_file("$ENV{RELEASE_DIR}/load.conf"), 'log_statement = none' ]);

my $contents = q{SELECT jsonb_strip_nulls(to_jsonb(l)) FROM idem_letter l};

# Prints the next due message, and processes it.
my $retry = <<'SQL';
SELECT * FROM idem_take('c') \gset
BEGIN;
SELECT :'message_id', encode(:'body', 'escape'), :'headers', :failures,
	   idem_deliver(:'message_id'::bytea, 'c', :'body', :'headers', origin => 'stored');
SELECT idem_done();
COMMIT;
SQL

sub check
{
	my ($database) = @_;
	my $app = sub { return as($node, 'app', $database, "@_") };
	my $replay = sub { return as($node, 'operator', $database, "SELECT idem_replay('c', ARRAY['@_'])") };

	is($app->(q{SELECT idem_deliver('done'::bytea, 'c', 'body'), idem_deliver('done'::bytea, 'c', 'other')}),
		'duplicate|mismatch', "$database: a processed message keeps its fingerprint");
	is($app->($retry, q{SELECT count(*) FROM idem_take('c')}),
		'again|\000\377|{"n": 1}|0|claimed t 0', "$database: only the redelivered message is due");
	is($app->(q{BEGIN; SELECT idem_deliver('taken'::bytea, 'c', 'body', origin => 'stored'); SELECT idem_done(); COMMIT}),
		'claimed t', "$database: a loop finishes what it has taken");

	is($app->(q{SELECT idem_deliver('third'::bytea, 'c', 'three', '{}', 'k')}), 'stored', "$database: the key is held");
	$replay->('first');
	is($app->(($retry) x 3),
		'first|one|{"type": "order"}|1|claimed t second|two|{}|0|claimed t third|three|{}|0|claimed t',
		"$database: its messages follow in order");

	$replay->('invalid');
	is($app->($retry), 'invalid|bad|{}|1|claimed t', "$database: a parked message can be replayed");
	$replay->('odd');
	is($app->($retry), 'odd|odd|{"nul": "a\\\\u0000b"}|1|claimed t', "$database: a header with NUL comes back escaped");

	is($node->safe_psql($database, q{SELECT state FROM idem_attention WHERE reason <> 'mismatch'}),
		'parked', "$database: the message without an id still waits for an operator");
	return;
}

check_each_path($node, slurp_file("$FindBin::RealBin/deliveries.sql"), $contents, \&check);

$node->stop;
done_testing();
