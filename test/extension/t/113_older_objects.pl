# The library refuses SQL objects before the last release with one error, whose hint works.
# test/upgrade/objects.pl does this on each release's own build.
#
# Subject: update
# Depth: quick
# Tags: smoke

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest;
use Test::More;

my $node = IdemTest::new_node('main', extension => 0);
my $claim = q{SELECT idem_claim('m', 'c'), idem_complete()};

$node->safe_psql('postgres', q{CREATE EXTENSION idem_inbox VERSION '1.0'});
my $session = $node->background_psql('postgres', on_error_stop => 0);

# The rows, or else the SQLSTATE and the message.
sub answer
{
	my ($sql) = @_;
	my $rows = $session->query("\\set VERBOSITY terse\n$sql;\n\\if :ERROR\n\\echo :SQLSTATE :LAST_ERROR_MESSAGE\n\\endif\n");

	$session->{stderr} = '';
	return $rows;
}

my $refusal = '55000 extension "idem_inbox" must be updated in this database';
is(answer("SELECT $_"), $refusal, "$_ is refused")
  foreach q{idem_claim('m', 'c')}, q{idem_claim_many(ARRAY['m'], 'c')}, q{idem_begin('m', 'c')}, q{idem_seen('m', 'c')},
  q{idem_dead('m', 'c', 'why')}, q{idem_forget('m', 'c')}, q{idem_register('c')}, 'idem_maintain()', '* FROM idem_check()';

my ($update) = ($node->psql('postgres', $claim =~ s/,[^,]*$//r))[2] =~ /version 1\.0, .*\nHINT:  Run (.*) as a superuser/;
is(answer("BEGIN; $update; $claim"), 'claimed|t', 'the hint works');
is(answer("ROLLBACK; SELECT idem_claim('m', 'c')"), $refusal, 'after a rollback, the objects are refused again');

$node->safe_psql('postgres', $update);
is(answer($claim), 'claimed|t', "a refused session is served after another one's update");

# Version 1.1 has indexes of its own kinds, which must accept the rows of a restore or a subscription.
$node->safe_psql('postgres', q{DROP EXTENSION idem_inbox; CREATE EXTENSION idem_inbox VERSION '1.1'});
is(answer('SELECT * FROM idem_index_rows()'), $refusal, 'the list of indexes is refused too');
$node->safe_psql('postgres', q{
	SET session_replication_role = replica;
	INSERT INTO idem_consumer (consumer_id, name, owner) VALUES (1, 'c', user);
	INSERT INTO idem_generation_1 (received_at, completed_at, consumer_id, message_id) VALUES (now(), now(), 1, 'm')});
is(answer("$update; SELECT idem_claim('m', 'c')"), 'duplicate', 'a row that arrives before the update is known after it');

$session->quit;
$node->stop;
done_testing();
