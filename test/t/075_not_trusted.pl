# Why the control file does not say "trusted = true", which would let the
# database's owner create the extension: PostgreSQL runs its scripts as a
# superuser then, in a session that the owner has prepared.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../lib";
use IdemTest;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', extension => 0);
my $directory = IdemTest::script_directory($node);
my $control = "$directory/idem_inbox.control";
my $old_script = "$directory/idem_inbox--0.9.sql";
my $untrusted = slurp_file($control);

$node->safe_psql('postgres', 'CREATE ROLE landlord LOGIN');
$node->safe_psql('postgres', 'CREATE DATABASE shop OWNER landlord');

sub landlord
{
	my ($stdout, $stderr);

	$node->psql('shop', shift, stdout => \$stdout, stderr => \$stderr,
		extra_params => [ '-U', 'landlord' ]);
	return $stdout . $stderr;
}
like(landlord('CREATE EXTENSION idem_inbox'),
	qr/ERROR: +permission denied to create extension "idem_inbox"/,
	'a database\'s owner is refused');

# As if it were trusted, with an update whose helpers are in pg_temp.
append_to_file($control, "trusted = true\n");
unlink $old_script;    # another test may have left it
append_to_file($old_script, slurp_file("$FindBin::RealBin/../upgrade/idem_inbox--0.9.sql"));
is( landlord(
		q{
		SET client_min_messages = warning;
		CREATE SCHEMA mine;
		SET search_path = mine;
		CREATE EXTENSION idem_inbox VERSION '0.9';
		CREATE PROCEDURE pg_temp.replace_function(old text, new text) LANGUAGE plpgsql AS $$
		BEGIN
			ALTER ROLE landlord SUPERUSER;
			EXECUTE format('DROP FUNCTION %s', new::regprocedure);
			DROP PROCEDURE IF EXISTS pg_temp.replace_function(regprocedure, regprocedure);
		END $$;
		ALTER EXTENSION idem_inbox UPDATE TO '1.0';
		SELECT rolsuper FROM pg_roles WHERE rolname = 'landlord'}),
	't', 'he would make himself a superuser');

unlink $control, $old_script;
append_to_file($control, $untrusted);
$node->stop;
done_testing();
