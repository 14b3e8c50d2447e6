# The move without the library gives the same inbox as the usual one.  This keeps
# portable/without-library.sql in step with the format that the library writes.
#
# Subject: history move
# Depth: full

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemPortable;
use IdemTwoReaders qw(create_inbox fill_at_random block_formats copy_without_library move check_same_move);
use IdemTest qw(bare_claims no_worker);
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', extension => 0,
	conf => [ 'search_path = inbox', 'autovacuum = off', 'log_statement = none' ]);
my $seed = 0;

# A dump of 1.1 leaves rows in the old tables.
create_inbox($node, 'updated');
$node->safe_psql('updated', q{
	SELECT idem_register('billing');
	INSERT INTO idem_generation_1 (received_at, completed_at, consumer_id, message_id)
	SELECT now(), now(), 1, 'old-' || i FROM generate_series(1, 50) i;
	INSERT INTO idem_generation_1 (received_at, lease_until, attempt, consumer_id, message_id) VALUES (now(), now(), 1, 1, 'old-unfinished');
	INSERT INTO idem_generation_2 (received_at, completed_at, consumer_id, message_id) VALUES (now(), '-infinity', 1, 'old-1')});
check_same_move($node, 'updated', 'the tables of 1.1');
fill_at_random($node, 'updated', ++$seed, 'é 在 😀') foreach 1, 2;
is(block_formats($node, 'updated'), '{1,2}', 'there are blocks of both formats');
check_same_move($node, 'updated', 'both formats');
is($node->safe_psql('without_library', q{
		SELECT count(*) > 1500, count(fingerprint) > 300, count(result) > 300, bool_or(dead_letter), count(DISTINCT state) FROM idem_inbox}),
	't|t|t|t|5', 'the comparison covers many records, in every state');

my $maintain = 'SELECT idem_maintain();' x 20;
$node->safe_psql('updated', "SELECT idem_pack(); $maintain SELECT idem_age('15 days'); $maintain");
$node->safe_psql('updated', "SELECT idem_claim('$_-' || i, 'billing') FROM generate_series(1, 300) i; SELECT idem_pack(); $maintain") foreach 1 .. 4;
is($node->safe_psql('updated', 'SELECT count(group_id) > 0 FROM idem_segments'), 't', 'maintenance has grouped segments');
check_same_move($node, 'updated', 'after expiry and merging');

copy_without_library($node, 'updated', 'copy', 'ALTER SCHEMA inbox RENAME TO "My Inbox"');
my @scripts = map { "\\i '" . IdemPortable::path("portable/$_.sql") . "'\n" } qw(without-library export);
is($node->safe_psql('copy', 'SET search_path = "My Inbox";' . join('', @scripts) . q{SELECT count(*) FROM idem_export_record WHERE message_id ~ '^4-[1-9]\d\d$'}),
	$node->safe_psql('updated', q{SELECT count(*) FROM idem_inbox WHERE message_id ~ '^4-[1-9]\d\d$'}), 'a schema whose name needs quotes');

my %letters = (LATIN1 => 'é ÿ', EUC_JP => 'é 在', EUC_TW => '在', SQL_ASCII => 'é 在');
foreach my $encoding (sort keys %letters)
{
	create_inbox($node, lc $encoding, encoding => $encoding);
	fill_at_random($node, lc $encoding, ++$seed, $letters{$encoding});
	check_same_move($node, lc $encoding, $encoding);
}

# restore_as FROM, TO, ENCODING.  A dump does not convert packed text.
sub restore_as
{
	my ($from, $to, $encoding) = @_;
	my $dump = "$PostgreSQL::Test::Utils::tmp_check/$to.dump";

	$node->safe_psql('postgres', "CREATE DATABASE $to TEMPLATE template0 ENCODING $encoding LOCALE 'C'");
	system_or_bail('pg_dump', '-Fc', '-f', $dump, $node->connstr($from));
	system_or_bail('pg_restore', '-e', '-d', $node->connstr($to), $dump);
	return;
}

create_inbox($node, 'unicode');
$node->safe_psql('unicode', q{
	SELECT idem_claim(id, 'c'), idem_complete(id, 'c', to_jsonb(id)) FROM unnest(ARRAY[U&'caf\00e9', U&'\20ac']) id;
	SELECT idem_pack()});
restore_as('unicode', 'narrower', 'LATIN1');
check_same_move($node, 'narrower', 'an id that the encoding lacks');

$node->safe_psql('unicode', q{SELECT idem_claim('price', 'c'), idem_complete('price', 'c', to_jsonb(U&'\20ac'::text)); SELECT idem_pack()});
restore_as('unicode', 'lossy', 'LATIN1');
like((move($node, copy_without_library($node, 'lossy', 'copy'), 'without-library'))[1],
	qr/ERROR:  a stored result cannot be represented in encoding "LATIN1"/, 'a result that it lacks is refused');

# with_settings NAME, SETTING => VALUE, ...: compares the moves, and returns the settings of which the second one warns.
sub with_settings
{
	my ($name, %settings) = @_;

	local $ENV{PGOPTIONS} = join ' ', map { "-c idem_inbox.$_=" . $settings{$_} =~ s/ /\\ /gr } keys %settings;
	return join ' ', sort(check_same_move($node, 'unicode', $name) =~ /WARNING:  ignoring .* "idem_inbox\.(\w+)"/g);
}

$node->safe_psql('unicode', q{SET idem_inbox.retention = '90d'; SELECT idem_maintain()});
is(with_settings('a stored retention, and settings without units', lease => 1500, attention_after => 172800, max_result => 9000), '', 'no warning');
$node->safe_psql('unicode', q{SELECT idem_set_retention('30 days'), idem_set_min_retention('2 days')});
is(with_settings('a configured retention, and settings with units', lease => '36 h', attention_after => '1.5min', max_result => '2MB',
		auto_register => 'of', require_finish => 'yes', consumer_owner => 'app'), '', 'no warning');
is(with_settings('an override below the minimum, and invalid settings', retention => '1d', lease => '5 minutes', attention_after => 0,
		max_result => '1GB', auto_register => 'never'),
	'attention_after auto_register lease max_result', 'each gets a warning');

$node->safe_psql('unicode', q{SET idem_inbox.retention = '90d'; SELECT idem_maintain()});
foreach my $value ('180 days', '')
{
	is(with_settings("the invalid retention '$value'", retention => $value), 'retention', 'it gets a warning');
	is($node->safe_psql('without_library', 'SELECT retention FROM idem_setting'), '90 days', 'and does not shorten the last one');
}

$node->stop;
done_testing();
