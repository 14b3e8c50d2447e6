# Every alert fires on a real Prometheus, on the editions that monitoring/alerts.yml
# names, with the roles of a shared inbox.  Only durations are shortened;
# monitoring/alerts_test.yml checks those.
#
# Subject: watch
# Depth: quick
# Tags: host
# Packages: prometheus prometheus-postgres-exporter python3-yaml

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use HTTP::Tiny;
use IdemPortable;
use IdemTest qw(bare_claims);
use IPC::Run;
use JSON::PP;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;
use Time::HiRes qw(usleep);

my @editions = qw(extension portable);
my ($install, $grant) = map { slurp_file(IdemPortable::path("test/support/sharing/$_.sql")) } qw(extension grants);
my $node = IdemTest::new_node('main', extension => 0, preload => 1,
	conf => [ 'idem_inbox.worker = off', "idem_inbox.naptime = '1h'", 'idem_inbox.max_consumers = 1',
		'autovacuum = off', 'log_statement = none', 'max_connections = 40' ]);
my $directory = $node->basedir;
my $http = HTTP::Tiny->new(proxy => undef, http_proxy => undef, https_proxy => undef);
my @programs;

END { local $? = $?; $_->kill_kill foreach @programs }

sub as
{
	my ($role, $database, $sql) = @_;

	return $node->safe_psql($database, "SET search_path = inbox; $sql", extra_params => [ '-U', $role ]);
}

sub session
{
	my ($database) = @_;

	return $node->background_psql($database, extra_params => [ '-U', 'app' ]);
}

# Starts a program on a free port, and returns its address.
sub serve
{
	my (@command) = @_;
	my $address = '127.0.0.1:' . PostgreSQL::Test::Cluster::get_free_port();

	push @programs, IPC::Run::start([ @command, "--web.listen-address=$address" ], '>&', "$directory/$address.log");
	return $address;
}

$node->safe_psql('postgres', 'CREATE ROLE root LOGIN SUPERUSER; CREATE ROLE app LOGIN; CREATE ROLE ops LOGIN; CREATE ROLE exporter LOGIN');
$node->safe_psql('postgres', 'CREATE ROLE consumers');
my %scripts = (extension => $install, portable => 'CREATE SCHEMA inbox;' . IdemPortable::script());
my %queries = (extension => IdemPortable::path('monitoring/queries.yaml'), portable => "$directory/portable.yaml");
IPC::Run::run([ '/usr/bin/python3', IdemPortable::path('monitoring/convert.py'), 'portable' ], '>', $queries{portable}) or die;
my @exporters;
foreach my $edition (@editions)
{
	$node->safe_psql('postgres', "CREATE DATABASE $edition");
	as('root', $edition, "$scripts{$edition}\n$grant");
	as('ops', $edition, q{SELECT idem_set_retention('30 days')});
	local $ENV{DATA_SOURCE_NAME} = sprintf 'host=%s port=%d dbname=%s user=exporter sslmode=disable', $node->host, $node->port, $edition;
	push @exporters, serve('prometheus-postgres-exporter', "--extend.query-path=$queries{$edition}",
		'--disable-default-metrics', '--disable-settings-metrics');
}

my $rules = slurp_file(IdemPortable::path('monitoring/alerts.yml'));
append_to_file("$directory/alerts.yml", $rules =~ s/for: \w+/for: 0s/gr =~ s/\[5m\]/[10s]/r =~ s/longest_seconds\) > \K60/1/r);
append_to_file("$directory/prometheus.yml", <<"YAML");
global: {scrape_interval: 2s, evaluation_interval: 500ms}
rule_files: [alerts.yml]
scrape_configs: [{job_name: inbox, static_configs: [{targets: ['$exporters[0]', '$exporters[1]']}]}]
YAML
my $prometheus = serve('prometheus', "--config.file=$directory/prometheus.yml", "--storage.tsdb.path=$directory/metrics");

# Waits until exactly these alerts fire, each given as "name edition".
my %fired;

sub firing
{
	my ($name, @expected) = @_;
	my $expected = join ', ', sort @expected;
	my $got = 'no answer';

	foreach (1 .. 10 * $PostgreSQL::Test::Utils::timeout_default)
	{
		my $response = $http->get("http://$prometheus/api/v1/alerts");

		$got = join ', ', sort map { ($_->{labels}{alertname} =~ s/^IdemInbox//r) . ' ' . ($_->{labels}{datname} // 'extension') }
		  grep { $_->{state} eq 'firing' } @{ decode_json($response->{content})->{data}{alerts} }
		  if $response->{success};
		last if $got eq $expected;
		usleep(100_000);
	}
	$fired{$_} = 1 foreach split /, /, $got;
	return is($got, $expected, $name);
}

sub on_both
{
	my (@alerts) = @_;

	return map { ("$_ extension", "$_ portable") } @alerts;
}

firing('maintenance has never run', on_both('NotMaintained'));
unlike($http->get("http://$_/metrics")->{content}, qr/^pg_exporter_last_scrape_error [^0]/m, 'no query fails') foreach @exporters;

foreach my $edition (@editions)
{
	as('ops', $edition, 'SELECT idem_maintain()');
	as('app', $edition, q{
		SELECT idem_fail('retried', 'inventory', 'down', 'body');
		BEGIN; SELECT idem_claim('first', 'inventory'), idem_complete(); COMMIT});
}
firing('a dead letter that is being retried is no reason to alert');

my @sessions;
foreach my $edition (@editions)
{
	my ($holder, @waiters) = map { session($edition) } 1 .. 4;

	as('app', $edition, q{SELECT idem_fail(n, 'inventory', 'down', 'body') FROM generate_series(1, 10) n});
	as('app', $edition, q{SELECT idem_receive(11, 'inventory', 'body'), idem_set_key(1, 'inventory', 'k'), idem_set_key(11, 'inventory', 'k')});
	as('app', $edition, q{SELECT idem_enqueue('inventory', 'events', 'body')});
	as('root', $edition, q{SELECT idem_age('1 hour'); SELECT idem_maintain(); GRANT DELETE ON idem_record TO app});
	as('app', $edition, q{
		SELECT idem_fail('parked', 'inventory', 'bug', 'body', retry => false);}
		  . q{BEGIN; SELECT idem_claim('poison', 'inventory'); ROLLBACK;} x 5);
	$holder->query_safe(q{BEGIN; SELECT inbox.idem_claim('held', 'inventory'), inbox.idem_complete()});
	$_->query_until(qr/started/, "BEGIN;\n\\echo started\nSELECT inbox.idem_claim('held', 'inventory');\n") foreach @waiters;
	push @sessions, $holder, @waiters;
}
as('ops', 'extension', 'SELECT idem_pack(); SELECT idem_maintain()');
my @lasting = (on_both(qw(Attention FailuresGrowing HeldLong OutboxStalled RetriesStalled Unhealthy)),
	on_both('Attention'), 'MessageFails extension');    # one for letters, and one for the unsent message
firing('failures, a stray grant, and a transaction that stays open', @lasting, on_both('WaitsLong'), 'RingBlocked extension');

# Three claims that have waited for over four seconds exceed one on average.
IdemTest::poll($node, q{SELECT max(query_start) < now() - interval '4 s' FROM pg_stat_activity WHERE wait_event_type = 'Lock'});
$_->query_safe('COMMIT') foreach @sessions;
$_->quit foreach @sessions;
firing('waits are counted when they end', @lasting, 'Waits extension');

as('root', 'extension', q{
	SET idem_inbox.require_finish = off; SET maintenance_work_mem = '1MB';
	SELECT idem_register('another'); SELECT count(*) FROM idem_claim_many(ARRAY(SELECT generate_series(1, 15000)), 'another');
	SELECT idem_age('1 hour'); SELECT idem_maintain(); SELECT idem_age('11 hours'); SELECT idem_maintain()});
firing('a backlog, and one consumer too many', @lasting, 'Behind extension', 'ConsumersUncounted extension');

foreach my $alert ($rules =~ /alert: IdemInbox(\w+)/g)
{
	my $meant_for = $rules =~ /alert: IdemInbox$alert +# extension only$/m ? 'extension' : "@editions";

	is(join(' ', grep { $fired{"$alert $_"} } @editions), $meant_for, "$alert has fired");
}

$node->stop;
done_testing();
