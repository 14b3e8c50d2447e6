# A database that refuses unknown consumers does so in every copy, in lookups too, and after the update.
#
# Subject: consumer
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemPortable;
use IdemTest;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', extension => 0, conf => [ 'log_statement = none', 'idem_inbox.worker = off' ]);
my $dump = $node->basedir . '/dump';
my @calls = map { "SELECT count(*) FROM $_;" } q{idem_seen('m', 'NAME')}, q{idem_status('m', 'NAME')},
  q{idem_result('m', 'NAME')}, q{idem_position('s', 'NAME')}, q{idem_claim('m', 'NAME'), idem_finish()};
my $refused = join ' ', ('42704') x @calls;

# The SQLSTATEs of the lookups and of a claim, after the statements.
sub errors
{
	my ($database, $consumer, @statements) = @_;

	return join ' ', map { /ERROR:  (\w+)/ } IdemPortable::answers($node, $database, @statements, map { s/NAME/$consumer/r } @calls);
}

# Returns the names of a clone and of a restored dump.
sub copies
{
	my ($database) = @_;

	$node->safe_psql('postgres', "CREATE DATABASE ${database}_clone TEMPLATE $database; CREATE DATABASE ${database}_dump");
	system_or_bail('pg_dump', '-f', $dump, '-d', $node->connstr($database));
	$node->safe_psql("${database}_dump", slurp_file($dump));
	return ("${database}_clone", "${database}_dump");
}

$node->safe_psql('postgres', 'CREATE ROLE shop; CREATE ROLE app');
foreach my $edition (qw(extension portable))
{
	$node->safe_psql('postgres', "CREATE DATABASE $edition OWNER shop");
	$node->safe_psql($edition, $edition eq 'portable' ? IdemPortable::script() : 'CREATE EXTENSION idem_inbox');
	is(errors($edition, 'early'), '', "$edition: at first, any name is welcome");

	my $pooled = $node->background_psql($edition, on_error_stop => 0);
	$pooled->query_safe(q{BEGIN ISOLATION LEVEL READ COMMITTED; SELECT idem_version()});
	$node->safe_psql($edition, q{SELECT idem_setup('{c}', guards => true)});
	like($pooled->query(qq{SELECT idem_claim('m', 'typo');\n\\echo :SQLSTATE\n}), qr/42704/, "$edition: an open connection");
	$pooled->quit;

	foreach my $database ($edition, copies($edition))
	{
		is(errors($database, 'typo'), $refused, "$database: an unknown name is refused");
		is(errors($database, 'c'), '', "$database: a registered one is not");
	}
}

is(errors('extension', 'own', 'SET idem_inbox.auto_register = on;'), '', "a session's own setting comes first");
is(errors('extension', 'typo', 'SET ROLE app;', 'SELECT idem_auto_register(true);', 'RESET ROLE;'),
	"42501 $refused", "only the database's owner opens the inbox");
is(errors('extension', 'late', 'SET ROLE shop;', 'SELECT idem_auto_register(true);'), '', 'which then accepts any name');
is($node->safe_psql($_, 'SET ROLE app; SELECT idem_auto_register()'), /clone/ ? 'f' : 't', "$_: any role sees the choice")
  foreach qw(extension extension_clone);

# Version 2.0 kept the choice in the database's settings.  The library refuses its idem_setup(), so this sets them.
my %older = (
	guarded => q{ALTER DATABASE guarded SET idem_inbox.auto_register = off},
	spelled => q{ALTER DATABASE spelled SET idem_inbox.auto_register = 'No'},
	unguarded => q{ALTER ROLE app IN DATABASE unguarded SET idem_inbox.auto_register = off});
foreach my $database (sort keys %older)
{
	$node->safe_psql('postgres', "CREATE DATABASE $database");
	$node->safe_psql($database, "CREATE EXTENSION idem_inbox VERSION '2.0'; $older{$database}; ALTER EXTENSION idem_inbox UPDATE");
	is(errors($_, 'typo'), $database eq 'unguarded' ? '' : $refused, "$_: the update keeps the choice") foreach copies($database);
}

# The update writes that choice, and must not run an owner's trigger as a superuser.
$node->safe_psql('postgres', 'CREATE ROLE deploy SUPERUSER; CREATE DATABASE demoted OWNER deploy');
$node->safe_psql('demoted', q{
	SET ROLE deploy; CREATE EXTENSION idem_inbox VERSION '2.0'; ALTER DATABASE demoted SET idem_inbox.auto_register = off;
	CREATE TABLE ran (role name);
	CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO public.ran VALUES (current_user); RETURN NULL; END';
	CREATE TRIGGER note AFTER INSERT ON idem_manifest FOR EACH ROW EXECUTE FUNCTION note();
	RESET ROLE; ALTER ROLE deploy NOSUPERUSER; ALTER EXTENSION idem_inbox UPDATE});
is($node->safe_psql('demoted', 'TABLE ran'), 'deploy', "a demoted owner's trigger runs as that owner");

$node->stop;
done_testing();
