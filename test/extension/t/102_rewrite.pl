# Rewriting the tables and changing their storage loses no record, even for a
# session that has cached where things are.
#
# Subject: table
# Depth: quick
# Tags: internals

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemLoadTest qw(pass_days_sql);
use IdemTest qw(bare_claims no_worker);
use Test::More;

my $node = IdemTest::new_node('main', conf => ['autovacuum = off']);
my $session = $node->background_psql('postgres');
my $id = q{i || repeat('x', 1000)};
my $claimed = 0;

# Another session packs, so a stale cache would miss the new segment.
sub check_after
{
	my ($name, $command) = @_;
	my $first = $claimed + 1;

	$claimed += 20;
	$node->safe_psql('postgres', qq{
		$command
		SELECT idem_finish((SELECT jsonb_agg(md5(j::text)) FROM generate_series(1, 100) j))
		FROM generate_series($first, $claimed) i WHERE idem_claim($id, 'c') = 'claimed';
		SELECT idem_pack();
		SELECT idem_maintain()});
	is( $session->query_safe(qq{
			SELECT DISTINCT idem_claim($id, 'c'), jsonb_array_length(idem_result($id, 'c'))
			FROM generate_series(1, $claimed) i;
			SELECT * FROM idem_check()}),
		'duplicate|100', $name);
	return;
}

sub for_each_table
{
	my ($command) = @_;

	return qq{
		SELECT format('$command', indrelid::regclass, indexrelid::regclass)
		FROM pg_extension, pg_index WHERE indrelid = ANY (extconfig) AND indisprimary \\gexec};
}

check_after('at first', '');
check_after($_, for_each_table($_))
  foreach 'VACUUM FULL %s', 'CLUSTER %s USING %s', 'REINDEX TABLE %s', 'REINDEX TABLE CONCURRENTLY %s',
  'VACUUM FREEZE %s';
check_after("storage $_", qq{
	ALTER TABLE idem_record ALTER message_id SET STORAGE $_, ALTER detail SET STORAGE MAIN, SET (toast_tuple_target = 128);
	ALTER TABLE idem_history_block ALTER data SET STORAGE $_, SET (toast_tuple_target = 128);
	ALTER TABLE idem_history_filter ALTER bits SET STORAGE $_, SET (toast_tuple_target = 128);})
  foreach qw(EXTENDED EXTERNAL);
$session->quit;

# The catalog scan functions would then ignore the order of an index.
local $ENV{PGOPTIONS} = '-c ignore_system_indexes=on';
is( $node->safe_psql('postgres',
		"SELECT count(*) FROM generate_series(1, $claimed) i WHERE idem_seen($id, 'c');"
		  . pass_days_sql(15) . 'SELECT count(*) FROM idem_inbox'),
	"$claimed\n0", 'ignore_system_indexes stops neither lookups nor expiry');

$node->stop;
done_testing();
