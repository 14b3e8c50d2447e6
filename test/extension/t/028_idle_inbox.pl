# An idle inbox raises no false alarm, and idem_health() names what really keeps maintenance away.
#
# Subject: maintenance health
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemAutostart;
use IdemExamples qw(example);
use IdemTest;
use Test::More;

my $node = stock_server('main');
my $health = q{SELECT status, detail FROM idem_health() WHERE "check" = 'maintenance'};

sub sql
{
	my ($query) = @_;

	return $node->safe_psql('shop', $query);
}

# As if nothing had happened for a weekend.
sub pass_weekend
{
	return sql(q{
		UPDATE idem_ring SET counted_at = counted_at - interval '2 days';
		UPDATE idem_record SET received_at = received_at - interval '2 days'});
}

sub hint
{
	return sql(q{SELECT hint FROM idem_health() WHERE "check" = 'maintenance'});
}

install_inbox($node, 'shop');
sql(q{SELECT idem_set_retention('14 days')});
deliver($node, 'shop');
$node->poll_query_until('shop', 'SELECT count(maintained_at) > 0 FROM idem_generation');
ok($node->poll_query_until('shop', q{SELECT query_start > backend_start + interval '3 s' } . launchers()),
	"the launcher's query_start moves on with its rounds");

# With this naptime, a launcher stays young, and makes no round.
$node->append_conf('postgresql.conf', "idem_inbox.naptime = '1h'");
$node->restart;
pass_weekend();
like(sql($health), qr/^ok\|.*has been idle/, 'the check is clean after a restart without traffic');
has_no_launcher($node, 'after that check');
deliver($node, 'shop');
launcher_pid($node);
like(sql($health), qr/^ok\|/, 'and between the first message and the first round');
terminate_launcher($node);
sql(q{UPDATE idem_record SET received_at = received_at - interval '3 hours'});
like(sql($health), qr/^warning\|.*launcher is not running/, 'but not if a message has brought no maintenance');

# What counts is the setting that the worker would get.
my $session = $node->background_psql('shop');
my $declined = qr/With idem_inbox.autostart off, the worker stays out/;
sql('ALTER DATABASE shop SET idem_inbox.autostart = off');
like($session->query_safe($health), $declined, 'a session that is older than the setting reports it');
$session->quit;
$session = $node->background_psql('shop');
sql('ALTER DATABASE shop RESET idem_inbox.autostart');
unlike($session->query_safe($health), $declined, 'one that is older than its removal does not');
$session->quit;
$node->append_conf('postgresql.conf', 'idem_inbox.autostart = off');
$node->reload;
ok($node->poll_query_until('shop', "SELECT detail ~ 'autostart off' FROM ($health) h"), "the whole server's setting is reported");

$node->safe_psql('postgres', 'CREATE DATABASE open');
is( $node->safe_psql('open', q{
		CREATE EXTENSION idem_inbox SCHEMA public;
		BEGIN; SELECT idem_claim('a', 'newcomer'); ROLLBACK;
		SELECT name FROM idem_consumer}),
	"claimed\nnewcomer", 'it does not keep the registrar out');

# A superuser's job takes the steps, so no worker has seen their error.
sql(q{
	CREATE TABLE public.audit (id text);
	CREATE FUNCTION public.audit() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO audit VALUES (OLD.message_id); RETURN NULL; END';
	CREATE CONSTRAINT TRIGGER on_claim AFTER INSERT ON idem_record INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION audit();
	CREATE TRIGGER on_expiry AFTER DELETE ON idem_record FOR EACH ROW EXECUTE FUNCTION audit();
	SELECT idem_age('30 days')});
like(($node->psql('shop', 'SELECT idem_maintain()'))[2], qr/"audit" does not exist/, 'an unqualified name stops expiry');
like(sql($health), qr/^warning\|(?!.*on_claim).*Trigger on_expiry on table inbox.idem_record runs with the search path pg_catalog/,
	'idem_health() names that trigger, and not one that no step fires');
sql(example('docs/operations/older-versions.md', 'trigger-path'));
unlike(sql($health), qr/on_expiry/, "the manual's step ends the suspicion");
is(sql('BEGIN; SELECT idem_maintain(); SELECT count(*) FROM idem_inbox; ROLLBACK'), "expired\n0", 'and the failure');

sql('CREATE CONSTRAINT TRIGGER late AFTER DELETE ON idem_record INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION audit()');
like(($node->psql('shop', 'SELECT idem_maintain()'))[2], qr/deferred trigger/, 'a deferred trigger stops expiry');
like(sql($health), qr/^warning\|.*Trigger late on table inbox.idem_record is deferred/, 'idem_health() names it');
sql(hint());
is(records($node, 'shop'), 0, 'and after its hint, the records expire');

$node->stop;
done_testing();
