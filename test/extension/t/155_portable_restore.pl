# Running the portable file again closes functions restored without privileges.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemPortable;
use IdemTest;
use Test::More;

my $node = IdemTest::new_node('main', extension => 0, conf => ['log_statement = none']);
my $script = IdemPortable::script();
my $dump = $node->basedir . '/inbox.dump';
my $open = q{SELECT count(*) FROM pg_proc
	WHERE pronamespace = 'public'::regnamespace AND has_function_privilege('public', oid, 'EXECUTE')
	  AND proname NOT IN ('idem_fingerprint', 'idem_cloudevent_id', 'idem_short_id', 'idem_cause', 'idem_error_text', 'idem_body_text')};

$node->safe_psql('postgres', "$script SELECT idem_claim('m', 'c'); CREATE DATABASE copy");
$node->command_ok([ 'pg_dump', '-Fc', '--no-sync', '-f', $dump, 'postgres' ], 'dump');
$node->command_ok([ 'pg_restore', '--no-privileges', '-d', 'copy', $dump ], 'restore');
cmp_ok($node->safe_psql('copy', $open), '>', 0, 'the restore opens the functions to PUBLIC');
is($node->safe_psql('copy', "$script $open"), '0', 'the file closes them');
is($node->safe_psql('copy', "SELECT idem_claim('m', 'c')"), 'duplicate', 'and keeps the records');

$node->stop;
done_testing();
