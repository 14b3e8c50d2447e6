# Helpers for the tests that bring a release's data to this build.

package IdemRelease;

use strict;
use warnings;

use Exporter qw(import);
use IPC::Run;

our @EXPORT_OK = qw(as copy_of dump_of restore);

# as NODE, ROLE, DATABASE, SQL: the rows and any error, on one line.
sub as
{
	my ($node, $role, $database, $sql) = @_;
	my (undef, $rows, $errors) =
	  $node->psql($database, "SET client_min_messages = error; SET ROLE $role; $sql");

	return join ' ', split /\n/, $rows . $errors;
}

# copy_of NODE, DATABASE, NAME: returns the name.
sub copy_of
{
	my ($node, $database, $name) = @_;

	$node->safe_psql('postgres', "CREATE DATABASE $name TEMPLATE $database");
	return $name;
}

# dump_of NODE, DATABASE, OPTION...
sub dump_of
{
	my ($node, $database, @options) = @_;

	IPC::Run::run([ 'pg_dump', @options, $node->connstr($database) ], '>' => \my $dump)
	  or die "could not dump $database\n";
	return $dump;
}

# restore NODE, DATABASE, DUMP: into a new database, with ON_ERROR_STOP.  Returns its name.
sub restore
{
	my ($node, $database, $dump) = @_;

	$node->safe_psql('postgres', "CREATE DATABASE $database");
	$node->safe_psql($database, $dump);
	return $database;
}

1;
