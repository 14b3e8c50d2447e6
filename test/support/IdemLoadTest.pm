# Helpers for the tests that copy an inbox and let it age.

package IdemLoadTest;

use strict;
use warnings;

use Exporter 'import';
use PostgreSQL::Test::Utils;

our @EXPORT_OK = qw(claim_sql drain_sql dump_tables empty_sql outage_sql outcome_function pass_days_sql);

# SQL that claims the messages PREFIX-1 to PREFIX-20 and prints their distinct
# outcomes.
sub claim_sql
{
	my ($prefix, $consumer) = @_;

	return qq{
		SELECT string_agg(DISTINCT outcome::text, ',')
		FROM generate_series(1, 20) i, idem_claim('$prefix-' || i, '$consumer') outcome;};
}

# SQL that packs the records, then ages them by each number of days in turn and
# takes the steps that become due.  It prints nothing.
sub pass_days_sql
{
	my @periods = @_;
	my $steps = "SELECT idem_maintain() \\gset\n" x 3;

	return "SET client_min_messages = warning;\nSELECT idem_pack() \\gset\n" . join '', $steps,
	  map { "SELECT idem_age('$_ days') \\gset\n$steps" } @periods;
}

# SQL that makes it look as if maintenance last ran so many days ago.
sub outage_sql
{
	my ($days) = @_;

	return qq{
		SELECT idem_age('$days days') \\gset
		UPDATE idem_ring
		SET counted_at = counted_at - $days * interval '24 h', current_age = current_age - '$days days',
			previous_age = previous_age - '$days days';};
}

# SQL that maintains until the tables of older versions are empty, and then
# prints "drained".  Other snapshots in the database would prevent that.
sub drain_sql
{
	return "SELECT idem_maintain() \\gset\n" x 12
	  . q{SELECT COALESCE(string_agg(relation::text, ' '), 'drained') FROM idem_generation WHERE role = 'draining';};
}

# Dumps a database's data, and maps each table to a psql script that restores
# it.  The scripts print nothing and leave the settings at their defaults.
sub dump_tables
{
	my ($node, $database, @options) = @_;
	my ($dump, $errors) = run_command([ qw(pg_dump --data-only), @options, $node->connstr($database) ]);

	die $errors if $errors;
	$dump =~ s/^(\\(un)?restrict |SELECT pg_catalog\.setval).*//gm;
	$dump =~ s/^(SELECT pg_catalog\.set_config.*);$/$1 \\gset/m;
	my ($settings, %data) = split /^-- Data for Name: (\w+);.*/m, $dump;
	return { map { $_ => "$settings$data{$_}\nRESET ALL;\n" } keys %data };
}

# SQL that empties the inbox.
sub empty_sql
{
	return <<'SQL';
SELECT format('TRUNCATE %s RESTART IDENTITY', string_agg(c.oid::regclass::text, ', '))
FROM pg_extension e JOIN pg_class c ON c.oid = ANY (e.extconfig)
WHERE e.extname = 'idem_inbox' AND c.relkind = 'r' \gexec
SQL
}

# SQL that creates outcome(call), which returns the call's result or SQLSTATE.
sub outcome_function
{
	return <<'SQL';
CREATE FUNCTION outcome(call text, OUT result text) LANGUAGE plpgsql AS $$
BEGIN
	EXECUTE 'SELECT ' || call INTO result;
EXCEPTION WHEN others THEN
	result := SQLSTATE;
END $$;
SQL
}

1;
