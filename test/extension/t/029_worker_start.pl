# With nothing but CREATE EXTENSION, a stock server removes old records, and so does every
# copy of it.  Only the naptime is shortened.  "make check-minors" runs this on the oldest
# minor versions.
#
# Subject: worker
# Depth: quick
# Tags: smoke

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemAutostart;
use IdemTest;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = stock_server('main', init => { allows_streaming => 1 });

# Leaves one record that is past the default retention.
sub leave_old_record
{
	my ($server, $database) = @_;

	$server->safe_psql($database, delivery() . q{SELECT idem_age('20 days')});
	return;
}

# A new message brings the worker, which removes the old record and keeps the new one.
sub removes_old_record
{
	my ($server, $database, $when) = @_;

	is(records($server, $database), 1, "the old record is there $when");
	$server->safe_psql($database, delivery());
	ok($server->poll_query_until($database, q{SELECT count(*) = 1 AND min(received_at) > now() - interval '1 day' FROM idem_inbox}),
		"only the old record goes $when");
	return;
}

$node->safe_psql('postgres', 'CREATE DATABASE shop');
is(($node->psql('shop', 'CREATE EXTENSION idem_inbox SCHEMA public'))[2], '', 'the installation is silent');
has_no_launcher($node, 'before the first message');
leave_old_record($node, 'shop');
expires($node, 'shop', 'after the installation');

# Every copy begins with the old record, so the worker must not run meanwhile.
$node->append_conf('postgresql.conf', 'idem_inbox.worker = off');
$node->restart;
leave_old_record($node, 'shop');
has_no_launcher($node, 'with idem_inbox.worker = off');
$node->adjust_conf('postgresql.conf', 'idem_inbox.worker', undef);
$node->restart;

my ($dump) = run_command([ 'pg_dump', $node->connstr('shop') ]);
my $standby = PostgreSQL::Test::Cluster->new('standby');

$node->backup('base');
$standby->init_from_backup($node, 'base', has_streaming => 1);
$standby->start;
$standby->promote;
removes_old_record($standby, 'shop', 'after a failover');

$standby->safe_psql('postgres', 'DROP DATABASE shop');
$standby->restart;
$standby->safe_psql('postgres', 'CREATE DATABASE restored');
$standby->safe_psql('restored', $dump);
removes_old_record($standby, 'restored', 'after a restore');
$standby->stop;

# The original cannot be reached, so that only the clone starts the worker.
$node->safe_psql('postgres', 'CREATE DATABASE clone TEMPLATE shop; ALTER DATABASE shop ALLOW_CONNECTIONS false');
removes_old_record($node, 'clone', 'in a clone');

$node->restart;
$node->safe_psql('postgres', 'ALTER DATABASE shop ALLOW_CONNECTIONS true');
removes_old_record($node, 'shop', 'after a restart');

$node->append_conf('postgresql.conf', q{shared_preload_libraries = 'idem_inbox'});
$node->restart;
$node->safe_psql('clone', q{SELECT idem_age('20 days')});
expires($node, 'clone', 'with preloading, although no message arrives');

$node->stop;
done_testing();
