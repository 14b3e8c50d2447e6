# Helpers for the tests of examples/starter/ and examples/sql/.

package IdemStarter;

use strict;
use warnings;

use Exporter qw(import);
use IdemExamples qw(example);
use IdemManual qw(start_session send_sql await_output end_session);
use IdemPortable;
use PostgreSQL::Test::Utils;

our @EXPORT_OK = qw($page $moving_page starter_script partitioned session_as ask answers_as create_starter create_edition);

our $page = 'docs/start/starter.md';
our $moving_page = 'docs/start/moving-up.md';

# starter_script [VERSION]: today's file, or an earlier release's.
sub starter_script
{
	my ($version) = @_;

	return slurp_file(IdemPortable::path($version ? "test/upgrade/starter-$version.sql" : 'examples/starter/inbox.sql'));
}

# partitioned SCRIPT, COLUMN: the starter with its ids in four partitions.
sub partitioned
{
	my ($script, $column) = @_;
	my $key = $column eq 'claimed_at' ? ', claimed_at' : '';

	$script =~ s/PRIMARY KEY \(consumer, message_id\K\)\s*\)/$key)) PARTITION BY HASH ($column)/ or die 'the key has changed';
	return join "\n", $script,
	  map { "CREATE TABLE inbox.part_$_ PARTITION OF inbox.processed FOR VALUES WITH (MODULUS 4, REMAINDER $_);" } 0 .. 3;
}

sub session_as
{
	my ($node, $database, $role) = @_;
	my $session = start_session('psql', '-X', '-d', $node->connstr($database), '-U', $role);

	ask($session, "\\set VERBOSITY sqlstate\nSET client_min_messages = error");
	return $session;
}

# ask SESSION, STATEMENT...: their rows and the SQLSTATEs of their errors, separated by spaces.
sub ask
{
	my ($session, @statements) = @_;

	send_sql($session, join ";\n", @statements);
	return join ' ', split ' ', await_output($session) =~ s/^ERROR: //gmr;
}

# answers_as NODE, DATABASE, ROLE, STATEMENT...: the same in a new session.
sub answers_as
{
	my ($node, $database, $role, @statements) = @_;
	my $session = session_as($node, $database, $role);
	my $answers = ask($session, @statements);

	end_session($session);
	return $answers;
}

# A database that belongs to the role master, who is no superuser, and the role app.
sub create_database
{
	my ($node, $database) = @_;

	$node->safe_psql('postgres', qq{
		SELECT 'CREATE ROLE master LOGIN', 'CREATE ROLE app LOGIN' WHERE to_regrole('app') IS NULL \\gexec
		CREATE DATABASE $database OWNER master});
	return;
}

# create_starter NODE, DATABASE [, SCRIPT]: as the page and the file's header say, with the consumer billing.
sub create_starter
{
	my ($node, $database, $file) = @_;

	$file //= starter_script();
	create_database($node, $database);
	$node->safe_psql(
		$database, join "\n",
		'SET ROLE master; BEGIN; ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC;',
		$file,
		example($page, 'consumers'),
		$file =~ /^-- +(GRANT .*)$/mg, 'COMMIT');
	return;
}

# create_edition NODE, EDITION: a database of that name, whose inbox is set up for app.
sub create_edition
{
	my ($node, $edition) = @_;
	my %installation = (
		extension => 'CREATE EXTENSION idem_inbox SCHEMA inbox;',
		portable => "SET ROLE master; SET idem.schema = inbox;\n" . IdemPortable::script());

	create_database($node, $edition);
	$node->safe_psql($edition, "CREATE SCHEMA inbox AUTHORIZATION master; $installation{$edition}
		SELECT inbox.idem_setup('{billing}', role => 'app')");
	return;
}

1;
