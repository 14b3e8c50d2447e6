# The publications of PostgreSQL 19: FOR ALL SEQUENCES, and FOR ALL TABLES with EXCEPT.
#
# Subject: backup
# Depth: quick
# Tags: pg19

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemPortable;
use IdemTest qw(bare_claims no_worker);
use PostgreSQL::Test::Utils;
use Test::More;

my ($major) = (run_command([ 'pg_config', '--version' ]))[0] =~ /(\d+)/;
plan skip_all => 'this needs PostgreSQL 19' if $major < 19;

my $publisher = IdemTest::new_node('publisher', init => { allows_streaming => 'logical' });
my $subscriber = IdemTest::new_node('subscriber', init => { allows_streaming => 'logical' });
my $connstr = $publisher->connstr . ' dbname=postgres';

$publisher->safe_psql('postgres', 'CREATE PUBLICATION numbers FOR ALL SEQUENCES');
$subscriber->safe_psql('postgres', qq{
	SELECT count(idem_claim(i, 'c')) FROM generate_series(1, 100) i;
	CREATE SUBSCRIPTION numbers CONNECTION '$connstr' PUBLICATION numbers WITH (enabled = false)});
is($subscriber->safe_psql('postgres', 'SELECT count(*) FROM pg_subscription_rel'), 2, "the inbox's sequences are subscribed");
is($subscriber->safe_psql('postgres', 'SELECT idem_pack()'), 100, 'maintenance goes on');
is($subscriber->safe_psql('postgres', 'SELECT count(paused), count(subscription) FROM idem_generation'),
	'0|0', 'idem_generation shows no pause');
is($subscriber->safe_psql('postgres', q{SELECT * FROM idem_health() WHERE status <> 'ok'}),
	'', 'idem_health() does not wait for them to be copied');
$subscriber->stop;

$publisher->safe_psql('postgres', 'CREATE DATABASE portable');
IdemPortable::install($publisher, 'portable');
foreach my $database (qw(postgres portable))
{
	my $health = q{FROM idem_health() WHERE "check" = 'publications'};
	my $sql = sub { $publisher->safe_psql($database, @_) };
	my $inbox = $sql->(q{SELECT string_agg(relname, ', ') FROM pg_class WHERE relkind = 'r' AND relname LIKE 'idem%'});

	$sql->(qq{
		CREATE TABLE "Log" ();
		CREATE TABLE child () INHERITS ("Log");
		CREATE TABLE parted (i int) PARTITION BY LIST (i);
		CREATE PUBLICATION feed FOR ALL TABLES EXCEPT (TABLE $inbox) WITH (publish = 'insert')});
	is($sql->("SELECT status $health"), 'ok', "$database: a publication without the inbox is not examined");

	foreach my $case (
		[ 'EXCEPT (TABLE idem_record)', 'f|' ],
		[ 'EXCEPT (TABLE ONLY "Log", idem_record, parted), ALL SEQUENCES', 't|"Log",parted' ])
	{
		my ($clause, $rest) = @$case;

		$sql->(qq{CREATE PUBLICATION "A part" FOR ALL TABLES $clause});
		like($sql->("SELECT status, detail $health"),
			qr/^warning\|Publication "A part" lacks public.idem_record\.\z/, "$database: $clause");
		$sql->($sql->("SELECT hint $health"));
		is($sql->("SELECT status $health"), 'ok', 'the hint cures it');
		is( $sql->(q{
				SELECT puballsequences, (SELECT string_agg(prrelid::regclass::text, ',' ORDER BY prrelid)
										 FROM pg_publication_rel WHERE prpubid = p.oid)
				FROM pg_publication p WHERE pubname = 'A part'}),
			$rest, 'and leaves the rest of the publication as it was');
		$sql->('DROP PUBLICATION "A part"');
	}
}

$publisher->stop;
done_testing();
