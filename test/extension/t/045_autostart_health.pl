# idem_health() finds what stops a worker that was started without preloading, and each
# hint makes records expire again.  Claims succeed meanwhile.
#
# Subject: worker health
# Depth: quick
# Tags: internals processes

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemAutostart;
use IdemTest;
use Test::More;

my $node = stock_server('main', conf => [ 'max_worker_processes = 2', 'max_logical_replication_workers = 0' ]);

install_inbox($node, 'shop');

# Waits until the application is told this about maintenance, and returns the hint.
sub finding
{
	my ($detail, $name) = @_;
	my $row = qq{FROM idem_health() WHERE "check" = 'maintenance' AND status = 'warning' AND detail ~ '$detail'};

	ok($node->poll_query_until('shop', "\\set QUIET on\nSET ROLE app; SELECT true $row"), "idem_health() reports $name");
	return $node->safe_psql('shop', "SET ROLE app; SELECT hint $row");
}

# Saves the ten naptimes after which maintenance counts as late.
sub make_late
{
	$node->safe_psql('shop', q{UPDATE idem_ring SET counted_at = counted_at - interval '1 hour'});
	return;
}

# The hint's own idem_maintain() must not pass for the worker, so a newer record has to expire.
sub follow
{
	my ($hint) = @_;

	$node->safe_psql('shop', $hint);
	IdemTest::poll($node, q{SELECT current_setting('idem_inbox.worker', true) IS DISTINCT FROM 'off'});
	deliver($node, 'shop');
	expires($node, 'shop', 'after the hint');
	return;
}

deliver($node, 'shop');
expires($node, 'shop', 'with two slots');

# A message has come, but its launcher is gone.
$node->safe_psql('shop', q{SELECT idem_set_retention('1 day')});
deliver($node, 'shop');
$node->restart;
make_late();
$node->safe_psql('shop', finding('launcher is not running', 'a missing launcher'));
ok(launcher_pid($node), 'the hint starts it');
$node->safe_psql('shop', q{SELECT idem_inbox_private._idem_store_retention('1 s')});
expires($node, 'shop', 'under that launcher');

# No slot for the launcher, and then none for its worker
$node->restart;
my @sessions = map { take_slot($node) } 1, 2;
deliver($node, 'shop');
like(($node->psql('shop', 'SELECT idem_autostart_worker()'))[2], qr/WARNING: +no background worker slot is free/,
	'the call warns if there is no slot, and a claim does not');
free_slots($node, @sessions);
@sessions = take_slot($node);
deliver($node, 'shop');
my $hint = finding('one slot of max_worker_processes each', 'a lack of slots');
is(records($node, 'shop'), 2, 'the records are kept meanwhile');
$node->safe_psql('shop', $hint);
free_slots($node, @sessions);
$node->restart;
@sessions = take_slot($node);
deliver($node, 'shop');
expires($node, 'shop', 'after the hint, beside the same query');
free_slots($node, @sessions);

$node->safe_psql('postgres', q{LOAD 'idem_inbox'; ALTER SYSTEM SET idem_inbox.worker = off; SELECT pg_reload_conf()});
has_no_launcher($node, 'with the worker off');
make_late();
follow(finding('With idem_inbox.worker off', 'that too'));

$node->safe_psql('shop', q{
	CREATE FUNCTION public.refuse() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN RAISE 'not today'; END$$;
	CREATE TRIGGER refuse AFTER UPDATE ON idem_ring EXECUTE FUNCTION public.refuse()});
deliver($node, 'shop');
follow(finding('last error: not today', 'a failing step'));

my $session = $node->background_psql('shop');
$session->query_safe('BEGIN; ANALYZE idem_ring');
deliver($node, 'shop');
follow(finding('Maintenance is blocked', 'a blocked step'));
$session->{run}->kill_kill;

$node->safe_psql('postgres', q{
	ALTER DATABASE shop SET default_transaction_read_only = on; ALTER ROLE app SET default_transaction_read_only = off});
deliver($node, 'shop');
follow(finding('default_transaction_read_only', 'a database that is read-only by default'));

$node->safe_psql('postgres', 'ALTER DATABASE shop IS_TEMPLATE true');
$node->restart;
make_late();
$node->safe_psql('shop', finding('does not visit templates', 'a template'));
ok(launcher_pid($node), 'its hint also starts the launcher');
deliver($node, 'shop');
expires($node, 'shop', 'in the former template');

# A session that has not loaded the library cannot check the parameter's value.
$node->safe_psql('postgres', q{ALTER DATABASE shop SET idem_inbox.retention = '30 days'});
like($node->safe_psql('shop', q{SELECT detail FROM idem_health() WHERE status <> 'ok'}, extra_params => [ '-U', 'app' ]),
	qr/idem_inbox\.retention.*30 days/, 'idem_health() reports an invalid retention');

$node->stop;
done_testing();
