# Helpers for the tests that bring a release's data to this build.

package IdemRelease;

use strict;
use warnings;

use Exporter qw(import);
use IdemPortable;
use IdemTest qw(bare_claims no_worker);
use IPC::Run;
use PostgreSQL::Test::Utils;
use version;

our @EXPORT_OK = qw(as check_each_path copy_of dump_of first_position is_served release_before release_node
  restore switch_to_this_build without_old_parts);

# release_node SETTING...: a running server that finds the files of the release in $RELEASE_DIR.
sub release_node
{
	my (@settings) = @_;

	return IdemTest::new_node('main', extension => 0,
		conf => [ slurp_file("$ENV{RELEASE_DIR}/load.conf"), 'log_statement = none', @settings ]);
}

# switch_to_this_build NODE: as if this build's files had replaced the release's.
sub switch_to_this_build
{
	my ($node) = @_;

	$node->append_conf('postgresql.conf', slurp_file($ENV{TEMP_CONFIG}));
	$node->restart;
	return;
}

# Whether this build's library works with the release's SQL objects.
sub is_served
{
	return scalar $ENV{RELEASE_LAYOUT} =~ /served/;
}

# release_before VERSION
sub release_before
{
	my ($version) = @_;

	return version->parse("v$ENV{RELEASE_VERSION}") < version->parse("v$version");
}

# The further argument that the release needs for a stream that does not begin at 0.
sub first_position
{
	return release_before('3.0') ? '' : ', after => -1';
}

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

# without_old_parts NODE, DUMP: the dump, after the filter that is installed with the extension.
sub without_old_parts
{
	my ($node, $dump) = @_;
	my $filter = IdemTest::script_directory($node) . '/idem_inbox_early_dump.sed';

	IPC::Run::run([ 'sed', '-E', '-f', $filter ], \$dump, \my $filtered) or die "could not run $filter\n";
	return $filtered;
}

# restore NODE, DATABASE, DUMP: into a new database, with ON_ERROR_STOP.  Returns its name.
sub restore
{
	my ($node, $database, $dump) = @_;

	$node->safe_psql('postgres', "CREATE DATABASE $database");
	$node->safe_psql($database, $dump);
	return $database;
}

# check_each_path NODE, FILL, CONTENTS, CHECK: fills each edition of the release that the node runs,
# and brings it to this build in place and by dump.  In each resulting database, the query CONTENTS
# must give the same rows, and CHECK is called.  Those updated in place are named for their edition.
sub check_each_path
{
	my ($node, $fill, $contents, $check) = @_;
	my %install = (
		extension => 'CREATE EXTENSION idem_inbox',
		portable => slurp_file("$ENV{RELEASE_DIR}/src/portable/idem_inbox.sql"));
	my %update = (extension => 'ALTER EXTENSION idem_inbox UPDATE', portable => IdemPortable::script());
	my (%before, %dumps);
	my $verify = sub {
		my ($edition, $database) = @_;

		IdemTest::same_lines($node->safe_psql($database, $contents), $before{$edition}, "$database: contents");
		IdemTest::letters_are_legal($node, $database);
		$check->($database);
	};

	$node->safe_psql('postgres', 'CREATE ROLE app; CREATE ROLE operator IN ROLE app');
	foreach my $edition (sort keys %install)
	{
		$node->safe_psql('postgres', "CREATE DATABASE $edition");
		$node->safe_psql($edition, $_) foreach $install{$edition}, $fill;
		$before{$edition} = $node->safe_psql($edition, $contents);
		$dumps{$edition} = dump_of($node, $edition);

		# The expectations are the release's own behavior.
		$verify->($edition, copy_of($node, $edition, "${edition}_released"));
	}

	switch_to_this_build($node);
	$verify->('extension', copy_of($node, 'extension', 'not_updated')) if is_served();

	foreach my $edition (sort keys %install)
	{
		my $restored = restore($node, "${edition}_restored", $dumps{$edition});

		$node->safe_psql($_, $update{$edition}) foreach $edition, $restored;
		$verify->($edition, $_) foreach $edition, $restored;
	}
	return;
}

1;
