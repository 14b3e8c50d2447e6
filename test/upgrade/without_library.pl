# The library of the release in $RELEASE_DIR fills an inbox, which is never updated.  It then moves to the
# portable edition without any library, and must equal what this build's library moves after an update.
# Run by test/upgrade/run.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../support", $FindBin::RealBin;
use IdemRelease qw(release_before switch_to_this_build);
use IdemTwoReaders qw(create_inbox fill_at_random block_formats copy_without_library move moved_contents);
use IdemTest;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', extension => 0,
	conf => [ slurp_file("$ENV{RELEASE_DIR}/load.conf"), 'search_path = inbox', 'autovacuum = off', 'log_statement = none' ]);
# Version 1.2 packed even the text of SQL_ASCII.
my @databases = qw(utf8 latin1 sql_ascii);

# Before 3.0, the record of an open letter was called completed.
my $records = q{
	SELECT consumer, message_id, replace(state, 'stored', 'completed'), received_at, completed_at, attempt, lease_until, fingerprint, result
	FROM idem_inbox;
	SELECT consumer, message_id, error, payload, since FROM idem_dead_letters WHERE consumer IS NOT NULL};
my %released;

foreach my $database (@databases)
{
	create_inbox($node, $database, encoding => $database);
	fill_at_random($node, $database, 1, 'é ÿ');
	$released{$database} = $node->safe_psql($database, $records);
}
my $version = $node->safe_psql('utf8', 'SELECT idem_version()');
like(block_formats($node, 'utf8'), $version =~ /^1\.2\b/ ? qr/^\{1\}/ : qr/2/, "version $version has packed records in its format");

switch_to_this_build($node);
foreach my $database (@databases)
{
	my $lost = copy_without_library($node, $database, "${database}_lost");

	$node->safe_psql($database, 'ALTER EXTENSION idem_inbox UPDATE');
	foreach my $way ([ $lost, 'without-library' ], [ $database, 'to-portable' ])
	{
		my ($succeeded, $messages) = move($node, @$way);

		ok($succeeded, "$database: the move $way->[1] works") or diag $messages;
		IdemTest::same_lines($node->safe_psql($way->[0], $records), $released{$database}, 'with the records and letters that the release showed');
	}

	# Before 1.3, letters were stored in another form, which only the update converts at once.
	IdemTest::same_lines((map { moved_contents($node, $_) } $lost, $database), "$database: both give the same inbox")
	  unless release_before('1.3');
}

$node->stop;
done_testing();
