# Without preloading, ALTER DATABASE and ALTER ROLE accept any setting.  idem_health()
# reports exactly those that they refuse with the library, and its hint removes or corrects them.
#
# Subject: health
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest;
use Test::More;

my $node = IdemTest::new_node('main', preload => 1, conf => [ 'idem_inbox.worker = off', 'client_min_messages = error' ]);

sub sql
{
	my ($sql) = @_;

	return $node->safe_psql('postgres', $sql);
}

sub health
{
	my ($column) = @_;

	return $node->safe_psql('postgres', qq{SELECT $column FROM idem_health() WHERE "check" = 'retention'},
		extra_params => [ '-U', 'app' ]);
}

sub preload
{
	my ($libraries) = @_;

	$node->adjust_conf('postgresql.conf', 'shared_preload_libraries', "'$libraries'");
	$node->restart;
	return;
}

sub stored
{
	return sql(q{SELECT string_agg(item, ';' ORDER BY setrole, setdatabase, item) FROM pg_db_role_setting, unnest(setconfig) item});
}

# Every setting gets each value, in a role of its own.
my @values = ('', 'on', 'of', 'o', 'maybe', 'ERROR', '-1', '0', '2000', '0x1000', '089d', '1e4', '1.5 d', '2 days', '4kB', '9999999999');

sql(q{CREATE ROLE app LOGIN; SELECT idem_grant('app', 'monitor'), idem_grant('app', 'application'); CREATE TABLE trial (role text, name text, value text)});
sql("CREATE ROLE r$_; INSERT INTO trial SELECT 'r$_', name, '$values[$_]' FROM pg_settings WHERE name ^@ 'idem_inbox.'")
  foreach 0 .. $#values;

# Stores what the server accepts, and returns the rest.
sql(q{
	CREATE FUNCTION store_all() RETURNS SETOF text LANGUAGE plpgsql AS $$
	DECLARE
		t trial;
	BEGIN
		FOR t IN TABLE trial LOOP
			BEGIN
				EXECUTE format('ALTER ROLE %I SET %s = %L', t.role, t.name, t.value);
			EXCEPTION WHEN invalid_parameter_value OR cant_change_runtime_param THEN
				RETURN NEXT format('%s = %L', t.name, t.value);
			END;
		END LOOP;
	END $$});

my @refused = sort split /\n/, sql('SELECT store_all()');

cmp_ok(scalar @refused, '>', 100, 'preloading refuses many of the values');
is(health('status'), 'ok', 'those that it accepts are no finding');

my %guards = (auto_register => 'off');
foreach my $role (0 .. $#values)
{
	my @mistyped = grep { my $name = $_; grep { $_ eq "idem_inbox.$name = '$values[$role]'" } @refused } keys %guards;

	sql(join '', map {"ALTER ROLE r$role SET idem_inbox.$_ = $guards{$_};"} @mistyped);
}
my $corrected = stored();

foreach my $libraries ('', 'idem_inbox')
{
	preload('');
	is(sql('SELECT store_all()'), '', 'without preloading, all are accepted');
	preload($libraries) if $libraries;
	is_deeply([ sort(health('detail') =~ /^The setting (\S+ = '.*') is /gm) ], \@refused,
		"preloading '$libraries': the refused ones are reported");
	sql("LOAD 'idem_inbox';\n" . health('hint'));
	is(health('status'), 'ok', 'the hint ends the warning, in a session that has the library');
	is(stored(), $corrected, 'and leaves the valid settings, and the mistyped guard turned on');
}

preload('');
sql('DELETE FROM pg_db_role_setting');
foreach my $scope ('DATABASE postgres', 'ROLE ALL', 'ROLE app IN DATABASE postgres')
{
	sql("ALTER $scope SET idem_inbox.naptime = '5s'; ALTER $scope SET idem_inbox.auto_register = 'never'");
	like(health('detail'), qr/auto_register = 'never' is not valid.*naptime = '5s' is ignored, because it can be set only for the whole server/s,
		"$scope: a wrong value and a wrong level");
	sql(health('hint'));
	is(health('status') . ' ' . stored(), 'ok idem_inbox.auto_register=off', "$scope: the hint corrects one, and removes the other");
	like(($node->psql('postgres', q{SELECT idem_claim('m', 'c')}, extra_params => [ '-U', 'app' ]))[2], qr/ERROR: +consumer "c"/,
		"$scope: the guard is on");
	sql('DELETE FROM pg_db_role_setting');
}
sql('ALTER DATABASE postgres SET idem_inbox.max_consumers = 2000');
like(health('detail'), qr/max_consumers = '2000' is ignored, because it can be set only for the whole server/,
	'a setting that needs preloading is known without it');
sql(health('hint'));
is(health('status') . stored(), 'ok', 'and the hint removes it');
sql(q{ALTER DATABASE template1 SET idem_inbox.naptime = '5s'});
is(health('status'), 'ok', "another database's setting is no finding");

$node->stop;
done_testing();
