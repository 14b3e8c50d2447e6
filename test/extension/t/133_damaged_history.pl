# History that lacks rows refuses only the consumers in it, is reported, and can
# be accepted for good.
#
# Subject: history
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemLoadTest qw(dump_tables empty_sql outcome_function pass_days_sql);
use IdemTest qw(bare_claims no_worker);
use Test::More;

my $node = IdemTest::new_node('main', conf => ['autovacuum = off']);
my $findings = q{
	SELECT regexp_replace(problem, '\d+', 'N') FROM idem_load_problem();
	SELECT status FROM idem_health() WHERE "check" = 'ring';
	SELECT count(*) > 0 FROM idem_check();};

sub sql
{
	my @statements = @_;

	return $node->safe_psql('postgres', join "\n", @statements);
}

# SQL that prints the distinct outcomes of each consumer's messages, and stores nothing.
my $deliver = q{
	BEGIN;
	SELECT string_agg(DISTINCT outcome(format('idem_claim(%L, %L)', md5(i::text), c)), ',')
	FROM unnest('{damaged,whole}'::text[]) c, generate_series(1, 800) i GROUP BY c ORDER BY c;
	ROLLBACK;};

sql(outcome_function(), map { "SELECT count(idem_claim(md5(i::text), '$_')) FROM generate_series(1, 800) i; SELECT idem_pack();" }
	  qw(whole damaged));
my $dump = dump_tables($node, 'postgres');
my $segment = sql('SELECT max(segment_id) FROM idem_segments');
my @blocks = split /\n/, sql("SELECT last_hash FROM idem_history_block WHERE segment_id = $segment ORDER BY 1");
cmp_ok(scalar @blocks, '>=', 3, 'a segment has several blocks');

sub load_without
{
	my ($omitted) = @_;

	return empty_sql(), map { $dump->{$_} } grep { $_ ne $omitted } sort keys %$dump;
}

my $lacks_rows = "segment N of the history lacks rows\nerror\nt";
my $session = $node->background_psql('postgres');
foreach my $case ([ 'last', $blocks[-1], $lacks_rows ], [ 'second', $blocks[1], "\nok\nt" ])
{
	my ($name, $block, $reported) = @$case;

	sql(load_without(''), "DELETE FROM idem_history_block WHERE segment_id = $segment AND last_hash = $block");
	is($session->query_safe($deliver), "55000,duplicate\nduplicate", "without the $name block, only its consumer is refused");
	is(sql($findings), $reported, 'the findings');
	is(sql('SELECT idem_accept_load(); SELECT idem_accept_load()'), "t\nf", 'it is accepted once');
	is($session->query_safe($deliver), "claimed,duplicate\nduplicate", 'and only its records are lost');
}
is(sql(pass_days_sql(1), $findings, $deliver), "\nok\nf\nclaimed,duplicate\nduplicate", 'that lasts through maintenance');
my $accepted = dump_tables($node, 'postgres');
is(sql(empty_sql(), @{$accepted}{ sort keys %$accepted }, $findings, $deliver),
	"\nok\nf\nclaimed,duplicate\nduplicate", 'and in a dump');
$session->quit;

# The COPY of one table has failed.  Without a segment's row, its consumers are
# unknown, so all are refused.
foreach my $case (
	[ 'block', "$lacks_rows\n55000\n55000", 'claimed' ],
	[ 'segment', "segment N is missing from table idem_history_segment\nerror\nt\n55000\n55000", 'claimed' ],
	[ 'filter', "\nok\nt\nduplicate\nduplicate", 'duplicate' ])
{
	my ($table, $before, $after) = @$case;

	is(sql(load_without("idem_history_$table"), $findings, $deliver, q{SELECT outcome($$idem_claim('m', 'new')$$)}),
		"$before\n" . ($table eq 'segment' ? '55000' : 'claimed'), "without idem_history_$table");
	is(sql('SELECT idem_accept_load();', pass_days_sql(1), $findings, $deliver),
		"t\n\nok\nf\n$after\n$after", 'and after accepting that');
}
is(sql(load_without('idem_history_block'), $dump->{idem_history_block}, $findings, $deliver),
	"\nok\nf\nduplicate\nduplicate", 'loading the missing table also ends the refusal');

# A call that has waited for another change of the state goes on from that change.
sql(load_without('idem_history_filter'));
$session = $node->background_psql('postgres');
$session->query_safe(q{BEGIN; SELECT idem_set_retention('40 days')});
my $accepting = $node->background_psql('postgres', on_error_stop => 0);
$accepting->query_until(qr/started/, "\\echo started\nSELECT idem_accept_load();\n");
IdemTest::poll($node, 'SELECT EXISTS (SELECT FROM pg_locks WHERE NOT granted)');
$session->query_safe('COMMIT');
is($accepting->query(q{SELECT idem_get_retention('whole')}), "t\n40 days", 'idem_accept_load() after waiting for idem_set_retention()');
$_->quit foreach $session, $accepting;
sql(load_without(''));

# Maintenance must not make the state agree with what is left.
is(sql("DELETE FROM idem_history_segment WHERE segment_id = $segment;", pass_days_sql(1)), '', 'one segment loses its row');
is(sql(q{SELECT outcome($$idem_claim('m', 'whole')$$)}), '55000', 'a new session refuses claims after maintenance too');

# Before 1.7 it did, and that state can arrive in a dump.  test/upgrade/repairs.pl has the update.
my $hide_damage = 'UPDATE idem_ring SET packed_records = (SELECT sum(records) FROM idem_history_segment);';
my $redeliver = q{BEGIN; SELECT outcome($$idem_claim(md5('1'), 'damaged')$$); ROLLBACK;};
my $stored_sum = 'SELECT packed_records FROM idem_ring;';
sql($hide_damage);
my $hidden = dump_tables($node, 'postgres');
is(sql(empty_sql(), @{$hidden}{ sort keys %$hidden }, $redeliver), '55000', 'a restored sum does not hide the damage');
is(sql(load_without(''), $stored_sum, $redeliver), "1600\nduplicate", 'a complete restore keeps its sum');

$node->stop;
done_testing();
