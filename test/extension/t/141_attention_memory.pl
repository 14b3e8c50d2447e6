# The worker's memory does not grow with the number of unfinished records.
# ATTENTION_ROWS lists the sizes to compare with a single record.
#
# Subject: worker
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main',
	preload => 1,
	conf => ["idem_inbox.naptime = '1s'"]);

# The worker evaluates this index expression when it marks a record as logged.
$node->safe_psql('postgres', <<'SQL');
CREATE FUNCTION report_memory(detail jsonb) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$
BEGIN
	RAISE LOG 'allocated: % bytes', (SELECT sum(total_bytes) FROM pg_backend_memory_contexts);
	RETURN 0;
END $$;
CREATE INDEX ON idem_record (report_memory(detail)) WHERE detail ? 'logged';
SELECT idem_register('mail');
SQL

# Only the last record in the scan needs attention.
sub bytes_with
{
	my ($rows) = @_;
	my $offset = -s $node->logfile;

	$node->safe_psql('postgres', <<"SQL");
TRUNCATE idem_record;
INSERT INTO idem_record (received_at, lease_until, consumer_id, attempt, message_id, detail)
SELECT now() - interval '1 min' + n * interval '1 us',
	   CASE WHEN n < $rows THEN now() + interval '1 day' END, 1, 1, n::text, '{"role": "app"}'
FROM generate_series(1, $rows) n;
SQL
	$node->wait_for_log(qr/message "$rows" of consumer "mail" needs attention/, $offset);
	my ($bytes) = slurp_file($node->logfile, $offset) =~ /allocated: (\d+) bytes/
	  or die 'the worker did not report its memory';
	note "$rows records: $bytes bytes";
	return $bytes;
}

my $baseline = bytes_with(1);
cmp_ok(bytes_with($_) - $baseline, '<', 1024 * 1024, "$_ records take no more memory than one")
  foreach split ' ', $ENV{ATTENTION_ROWS} // '30000';

$node->stop;
done_testing();
