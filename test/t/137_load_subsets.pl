# Whichever tables a load brings, a redelivery is a duplicate or is refused.
#
# Tags: slow

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../lib";
use IdemLoadTest qw(dump_tables empty_sql outcome_function pass_days_sql);
use IdemTest;
use List::Util qw(shuffle);
use Test::More;

my $node = IdemTest::new_node('main', conf => ['autovacuum = off']);
my $maintain = "SELECT idem_maintain() \\gset\n";
my $messages = q{SELECT outcome($$idem_claim('kept', 'long')$$), outcome($$idem_claim('sealed', 'c')$$),
	outcome($$idem_claim('current', 'c')$$);};
my $position = q{SELECT outcome($$idem_claim_position('s', 5, 'c')$$);};
my $stranger = q{SELECT outcome($$idem_claim('current', 'stranger')$$),
	outcome($$idem_claim_position('s', 5, 'stranger')$$);};
my $duplicates = 'duplicate|duplicate|duplicate';
my $refused = '55000|55000|55000';

$node->safe_psql('postgres', outcome_function());

# Generation 1 is empty; the other tables of records have one row each.
sub make_source
{
	my ($version) = @_;

	$node->safe_psql('postgres', qq{CREATE DATABASE "$version"});
	$node->safe_psql($version, qq{
		CREATE EXTENSION idem_inbox VERSION '$version';
		SELECT idem_register('c'), idem_register('long', retention => '10 years');
		SELECT idem_claim('kept', 'long');} . pass_days_sql(15) . q{
		SELECT idem_claim('sealed', 'c');} . pass_days_sql(15) . q{
		SELECT idem_claim('current', 'c');});
	return;
}

sub subsets
{
	my @tables = @_;
	my @subsets = ([]);

	foreach my $table (@tables)
	{
		push @subsets, map { [ @$_, $table ] } @subsets;
	}
	shift @subsets;
	return @subsets;
}

# Maps each list of tables to what the calls print after loading it.  Like
# pg_restore, this goes on after an error.
sub outcomes
{
	my ($dump, $prepare, $calls, @loads) = @_;
	my $script = join '', map {
		    empty_sql() . $prepare . join($maintain, @{$dump}{@$_}) . "\\echo @$_\n$calls\n\\echo\n"
	} @loads;
	my (undef, $out) = $node->psql('postgres', $script, on_error_stop => 0);
	my %outcomes = map { split /\n/, $_, 2 } split /\n\n/, "$out\n";

	die "a load printed nothing: $out" if keys %outcomes != @loads;
	return %outcomes;
}

make_source($_) foreach qw(1.0 1.1);
$node->safe_psql('1.1', q{SELECT idem_claim_position('s', 5, 'c')});
srand 1;

foreach my $option (qw(--data-only --disable-triggers --inserts))
{
	my $dump = dump_tables($node, '1.1', $option);
	my @tables = map { "idem_$_" } qw(consumer generation_1 generation_2 generation_3 kept manifest stream);

	# With --inserts, an empty table alone is no load at all.
	my @loads = grep { "@$_" ne 'idem_generation_1' } subsets(@tables);
	my %got = outcomes($dump, '', $messages . $position, @loads);
	my %expected = map { $_ => "$refused\n55000" } keys %got;

	$expected{$_} = "$duplicates\nduplicate" foreach "@tables", "@tables[0, 2 .. 6]";
	if ($option ne '--inserts')
	{
		$expected{"@tables[0 .. 4, 6]"} = "$duplicates\nduplicate";
		$expected{"@tables[0 .. 4]"} = "$duplicates\n55000";
	}
	is_deeply(\%got, \%expected, "$option: every subset, into an empty inbox");

	%got = outcomes($dump, "INSERT INTO idem_consumer (name, owner) VALUES ('stranger', user);$maintain",
		$stranger, grep { "@$_" =~ /generation_3|stream/ } subsets(@tables[ 0, 3, 5, 6 ]), \@tables);
	is_deeply([ grep { $got{$_} ne '55000|55000' } sort keys %got ],
		[], "$option: no consumer inherits the rows of another");

	foreach my $version (qw(1.0 1.1))
	{
		my $whole = dump_tables($node, $version, $option);
		my $stream = $version eq '1.0' ? 'claimed' : 'duplicate';

		%got = outcomes($whole, '', $messages . $position, map { [ shuffle sort keys %$whole ] } 1 .. 12);
		is_deeply([ grep { $got{$_} ne "$duplicates\n$stream" } sort keys %got ],
			[], "$option: a whole dump of $version, in any order");
	}

	# There, a table left out of a dump of 1.0 looks exactly like an empty one.
	next if $option eq '--inserts';
	%got = outcomes(dump_tables($node, '1.0', $option), '', $messages, subsets(@tables[ 0 .. 4 ]));
	is_deeply(\%got, { (map { $_ => $refused } keys %got), "@tables[0 .. 4]" => $duplicates },
		"$option: every subset of a dump of 1.0");
}

$node->stop;
done_testing();
