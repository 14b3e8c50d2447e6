# The move without the library refuses an inbox that it cannot read whole, and then changes nothing.
#
# Subject: move
# Depth: full

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemPortable;
use IdemTwoReaders qw(create_inbox fill_at_random copy_without_library move check_same_move);
use IdemTest qw(bare_claims no_worker);
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', extension => 0,
	conf => [ 'search_path = inbox', 'autovacuum = off', 'log_statement = none' ]);
my $reader = slurp_file(IdemPortable::path('portable/without-library.sql'));
my $state = q{
	SELECT string_agg(relname, ' ' ORDER BY relname) FROM pg_class WHERE relnamespace = 'inbox'::regnamespace;
	SELECT count(*) FROM pg_cast;
	SELECT count(*) FROM idem_record;
	SELECT md5(string_agg(data, '' ORDER BY data)) FROM idem_history_block};

create_inbox($node, 'intact');
fill_at_random($node, 'intact', 1, 'é');

sub check_refusal
{
	my ($name, $damage, $cause) = @_;

	copy_without_library($node, 'intact', 'copy', $damage);
	my $before = $node->safe_psql('copy', $state);
	like((move($node, 'copy', 'without-library'))[1], qr/ERROR:  .*$cause.*\nDETAIL: .*\nHINT: .*idem_accept_load.*\n\z/, "$name: the move is refused");
	is($node->safe_psql('copy', $state), $before, "$name: nothing changes");
	return;
}

my $segment = 'segment_id = (SELECT min(segment_id) FROM idem_history_segment)';

# The condition for the first segment's block at this position.
sub block
{
	my ($order, $offset) = @_;

	return "ctid = (SELECT ctid FROM idem_history_block WHERE $segment ORDER BY last_hash $order LIMIT 1 OFFSET $offset)";
}

# SQL that replaces a block with these bytes and their correct checksum, as a faulty writer would.
sub written
{
	my ($format, $body) = @_;

	return qq{$reader
		UPDATE idem_history_block
		SET data = '\\x0$format'::bytea || pg_temp.idem_checksum(int8send(segment_id) || int8send(first_hash) || int8send(last_hash) || body) || body
		FROM decode('$body', 'hex') body WHERE } . block('ASC', 0);
}

my $first = block('ASC', 0);
my $flip = "UPDATE idem_history_block SET data = set_bit(data, 999, 1 - get_bit(data, 999)) WHERE $first";
my $without_triggers = 'ALTER TABLE idem_consumer DISABLE TRIGGER ALL';
my $hash = 'ff' x 8;
cmp_ok($node->safe_psql('intact', "SELECT count(*) FROM idem_history_block WHERE $segment"), '>', 2, 'the segment has a middle block');

check_refusal(@$_) foreach (
	[ 'a changed bit', $flip, 'its checksum is wrong' ],
	[ 'a later format', "UPDATE idem_history_block SET data = set_byte(data, 0, 3) WHERE $first", 'its format 3 is unknown' ],
	[ 'the other format', "UPDATE idem_history_block SET data = set_byte(data, 0, 3 - get_byte(data, 0)) WHERE $first", 'cannot read a block' ],
	[ 'an empty block', "UPDATE idem_history_block SET data = '' WHERE $first", 'it is cut off' ],
	[ 'an endless number', written(1, '01' . 'ff' x 11), 'a number is too long' ],
	[ 'an id that shares too much', written(1, '00 05 02 0161 00'), 'an id is malformed' ],
	[ 'a short fingerprint', written(1, '40 00 02 0161 00 09 ff'), 'a record is cut off' ],
	[ 'a short run', written(2, "$hash 09 09 00"), 'a run has the wrong size' ],
	[ 'a match before the start', written(2, "$hash 09 03 01 0001"), 'a run cannot be decompressed' ],
	[ 'a block without its records', written(1, ''), 'has \d+ records instead of' ],
	(map { [ "lost block @$_", 'DELETE FROM idem_history_block WHERE ' . block(@$_), 'has lost a row of table idem_history_block' ] }
		[ 'ASC', 0 ], [ 'ASC', 1 ], [ 'DESC', 0 ]),
	[ 'lost blocks', "DELETE FROM idem_history_block WHERE $segment", 'has lost a row of table idem_history_block' ],
	[ 'a lost segment', "DELETE FROM idem_history_segment WHERE $segment", 'is missing from table idem_history_segment' ],
	[ 'a lost consumer', "$without_triggers; DELETE FROM idem_consumer WHERE name = 'far'", 'lacks consumer "far"' ],
	[ 'another consumer', "$without_triggers; UPDATE idem_consumer SET name = 'other', created_at = now() WHERE name = 'far'",
		'consumer "other" shares its id' ]);

$node->safe_psql('postgres', 'CREATE ROLE app LOGIN');
copy_without_library($node, 'intact', 'copy', 'GRANT ALL ON SCHEMA inbox TO app; GRANT ALL ON ALL TABLES IN SCHEMA inbox TO app');
{
	local $ENV{PGUSER} = 'app';
	like((move($node, 'copy', 'without-library'))[1], qr/ERROR:  must be (superuser|owner)/, 'an ordinary role is refused');
}

# Version 1.1 has an access method for integers and text.  Since PostgreSQL 18, the planner loads
# its handler for a comparison of those, so the first such query fails before the script's own check.
create_inbox($node, 'early', version => '1.1');
like((move($node, copy_without_library($node, 'early', 'copy'), 'without-library'))[1],
	$node->pg_version >= 18 ? qr/ERROR:  could not access file "lost/ : qr/ERROR:  .* before 1.2 .*\nHINT: +Repair the library/,
	'so is version 1.1');
$node->safe_psql('early', 'ALTER EXTENSION idem_inbox UPDATE');
ok((move($node, 'early', 'to-portable'))[0], 'which the usual move accepts after an update');

# After the hint has been followed, the damage no longer counts.
$node->safe_psql('intact', qq{
	$flip; SELECT idem_accept_load();
	DELETE FROM idem_history_filter;
	SELECT idem_register('unused'); $without_triggers; DELETE FROM idem_consumer WHERE name = 'unused'});
check_same_move($node, 'intact', 'an accepted loss, lost filters and a lost consumer without records');

$node->stop;
done_testing();
