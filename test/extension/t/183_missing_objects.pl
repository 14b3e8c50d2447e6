# A table that is renamed, moved or detached from the extension never makes the
# inbox forget a message.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest;
use Test::More;

my $node = IdemTest::new_node('main');

sub sql
{
	my ($query) = @_;

	return $node->safe_psql('postgres', $query);
}

# Half of the records are packed.
my $copies = q{
	SELECT string_agg(DISTINCT idem_claim(n, 'orders')::text, ' ') FROM generate_series(1, 20) n};
sql(qq{
	CREATE SCHEMA attic;
	SELECT idem_claim(n, 'orders') FROM generate_series(1, 10) n;
	SELECT idem_pack();
	$copies});

my @tables = split /\n/, sql(q{
	SELECT relname FROM pg_class JOIN pg_extension e ON pg_class.oid = ANY (e.extconfig)
	WHERE extname = 'idem_inbox' AND relkind = 'r' ORDER BY relname});
cmp_ok(scalar @tables, '>=', 17, 'the tables are found');

foreach my $table (@tables)
{
	foreach my $change ("ALTER TABLE $table RENAME TO retired", "ALTER TABLE $table SET SCHEMA attic",
		"ALTER EXTENSION idem_inbox DROP TABLE $table")
	{
		# The first copies fill the session's caches.
		my (undef, $stdout, $stderr) = $node->psql('postgres', "BEGIN; $copies; $change; $copies");

		like("$stdout\n$stderr", qr/\Aduplicate\n(?:duplicate\n\z|.*ERROR:  relation "$table" of extension)/, $change);
	}
}
is(sql($copies), 'duplicate', 'no record is lost');

$node->stop;
done_testing();
