# Helpers for the tests that compare the library's reader of packed records with portable/without-library.sql.
#
# The server must not preload the library, and must have "search_path = inbox".

package IdemTwoReaders;

use strict;
use warnings;

use Exporter qw(import);
use IdemExamples qw(example);
use IdemPortable;
use IdemTest;
use IPC::Run;
use PostgreSQL::Test::Utils;
use Test::More;

our @EXPORT_OK = qw(create_inbox fill_at_random block_formats copy_without_library move moved_contents check_same_move);

# create_inbox NODE, DATABASE, OPTION => VALUE, ...: the options are version and encoding.
sub create_inbox
{
	my ($node, $database, %options) = @_;
	my $encoding = $options{encoding} // 'UTF8';
	my $version = $options{version} ? "VERSION '$options{version}'" : '';

	$node->safe_psql('postgres', "CREATE DATABASE $database TEMPLATE template0 ENCODING $encoding LOCALE 'C'");
	$node->safe_psql($database, "CREATE SCHEMA inbox; CREATE EXTENSION idem_inbox $version");
	return;
}

# fill_at_random NODE, DATABASE, SEED, LETTERS: ids and results use some ASCII and these letters, which are UTF-8 with spaces between them.
sub fill_at_random
{
	my ($node, $database, $seed, $letters) = @_;

	local $ENV{PGCLIENTENCODING} = 'UTF8';
	$node->safe_psql($database, slurp_file(IdemPortable::path('test/support/random_records.sql')),
		extra_params => [ '-v', "seed=$seed", '-v', qq{alphabet=a b 0 - " ' \\ \t $letters} ]);
	return;
}

# block_formats NODE, DATABASE: such as "{1,2}".
sub block_formats
{
	my ($node, $database) = @_;

	return $node->safe_psql($database, 'SELECT array_agg(DISTINCT get_byte(data, 0)) FROM idem_history_block');
}

# copy_without_library NODE, DATABASE, NAME, SQL: a copy in which the SQL has run, and then every use of the library fails.
sub copy_without_library
{
	my ($node, $database, $copy, $sql) = @_;

	$node->safe_psql('postgres', "DROP DATABASE IF EXISTS $copy; CREATE DATABASE $copy TEMPLATE $database");
	$node->safe_psql($copy, ($sql // '') . q{; UPDATE pg_proc SET probin = 'lost/' || probin WHERE probin LIKE '%idem_inbox%'});
	return $copy;
}

# move NODE, DATABASE, WAY: runs the manual's command "to-portable" or "without-library", and returns whether it has succeeded, and its messages.
sub move
{
	my ($node, $database, $way) = @_;
	my $command = example($way eq 'to-portable' ? 'docs/operations/moving.md' : 'docs/operations/exit.md', $way);

	local @ENV{qw(PGHOST PGPORT PGDATABASE)} = ($node->host, $node->port, $database);
	my $succeeded = IPC::Run::run([ 'sh', '-c', "cd \"\$0\" && $command", IdemPortable::path('portable') ],
		'>' => \my $output, '2>' => \my $messages);
	return ($succeeded, $messages);
}

# moved_contents NODE, DATABASE: the rows of all tables of a portable inbox, without the time of the move.
sub moved_contents
{
	my ($node, $database) = @_;

	return $node->safe_psql($database, q{
		SELECT format($$SELECT %L, to_jsonb(t) - 'written_at' FROM %I t$$, tablename, tablename)
		FROM pg_tables WHERE schemaname = 'inbox' \gexec});
}

# check_same_move NODE, DATABASE, NAME: moves one copy with the library and one without it, and compares them.
# Returns the messages of the second move.  Its database is named without_library.
sub check_same_move
{
	my ($node, $database, $name) = @_;

	copy_without_library($node, $database, 'without_library');
	$node->safe_psql('postgres', "DROP DATABASE IF EXISTS with_library; CREATE DATABASE with_library TEMPLATE $database");
	my ($succeeded, $messages) = move($node, 'with_library', 'to-portable');
	die "$name: the usual move has failed: $messages" unless $succeeded;

	($succeeded, $messages) = move($node, 'without_library', 'without-library');
	if (ok($succeeded, "$name: the move works without the library") or diag($messages))
	{
		IdemTest::same_lines((map { moved_contents($node, $_) } qw(without_library with_library)), "$name: and gives the same inbox");
	}
	return $messages;
}

1;
