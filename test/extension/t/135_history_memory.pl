# Trimming old decisions takes no more memory for many rows than for one.
# HISTORY_ROWS lists the sizes to compare.
#
# Subject: maintenance
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest qw(no_worker);
use Test::More;

my $node = IdemTest::new_node('main', conf => ['autovacuum = off']);

# The update of the state follows the trimming in the same call.
$node->safe_psql('postgres', <<'SQL');
CREATE FUNCTION report_memory() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
	PERFORM set_config('test.bytes', sum(total_bytes)::text, false) FROM pg_backend_memory_contexts;
	RETURN NULL;
END $$;
CREATE TRIGGER report_memory BEFORE UPDATE ON idem_ring EXECUTE FUNCTION report_memory();
SQL

sub bytes_with
{
	my ($rows) = @_;
	my ($remaining, $bytes) = split /\|/, $node->safe_psql('postgres', qq{
		INSERT INTO idem_resolution
		SELECT now(), 'mail', n, 'forget', true, user FROM generate_series(1, $rows) n;
		SELECT idem_age('30 days') \\gset
		SELECT idem_maintain() \\gset
		SELECT count(*), current_setting('test.bytes') FROM idem_resolution});

	is($remaining, 0, "$rows old rows are deleted");
	note "$rows rows: $bytes bytes";
	return $bytes;
}

my $baseline = bytes_with(1);
cmp_ok(bytes_with($_) - $baseline, '<', 1024 * 1024, "$_ rows take no more memory than one")
  foreach split ' ', $ENV{HISTORY_ROWS} // '30000';

is( $node->safe_psql('postgres', q{
		INSERT INTO idem_resolution
		SELECT now(), 'mail', n, 'forget', true, user FROM generate_series(1, 50010) n;
		SELECT idem_age('30 days') \gset
		SELECT idem_maintain(); SELECT count(*) FROM idem_resolution;
		SELECT idem_maintain() \gset
		SELECT count(*) FROM idem_resolution}),
	"expired\n10\n0", 'a step deletes one batch, and the next goes on');

$node->stop;
done_testing();
