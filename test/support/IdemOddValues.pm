# Derives calls with odd arguments from plain ones, and reports what each call does.  The calls are
# rows of IdemConsumerCalls.pm, and run in its databases.

package IdemOddValues;

use strict;
use warnings;

use Encode qw(decode);
use IdemConsumerCalls;
use IdemPortable;
use JSON::PP qw(decode_json);
use List::Util qw(pairs);
use POSIX qw(strftime);

# The most bytes that a text may have, if it is not 1024.  A reason has 10,000 characters.
my %limit = (stream => 1000, reason => 30_000, error => 30_000, headers => 2**20, body => 2**24);

# The view leaves out the columns that differ by edition or by chance.
my $helpers = <<'SQL';
CREATE FUNCTION with_last(a anycompatiblearray, last anycompatible) RETURNS anycompatiblearray
LANGUAGE sql AS 'SELECT trim_array(a, 1) || last';
CREATE FUNCTION from_zero(a anyarray) RETURNS anyarray
LANGUAGE sql AS 'SELECT array_fill(a[1], ARRAY[1], ARRAY[0]) || a[2:]';

CREATE VIEW present(relation, data) AS
	SELECT 'record', to_jsonb(t) FROM idem_inbox t UNION ALL
	SELECT 'stream', to_jsonb(t) FROM idem_streams t UNION ALL
	SELECT 'consumer', to_jsonb(t) - 'consumer_id' - 'tracked_since' FROM idem_consumer t UNION ALL
	SELECT 'letter', to_jsonb(t) - 'place' - 'delay' FROM idem_letter t UNION ALL
	SELECT 'mismatch', to_jsonb(t) FROM idem_quarantine t UNION ALL
	SELECT 'unsent', to_jsonb(t) - 'place' - 'delay' FROM idem_outbox t UNION ALL
	SELECT 'decision', to_jsonb(t) FROM idem_resolution t;
CREATE TABLE original AS TABLE present;
CREATE FUNCTION changes() RETURNS SETOF text LANGUAGE plpgsql AS $$
BEGIN
	SET CONSTRAINTS ALL IMMEDIATE;
	RETURN QUERY
		SELECT concat(CASE WHEN sum(sign) > 0 THEN '+' ELSE '-' END, relation, ' ', data)
		FROM (SELECT 1, * FROM present UNION ALL SELECT -1, * FROM original) both_states(sign)
		GROUP BY relation, data HAVING sum(sign) <> 0;
END $$;
SQL

# prepare NODE, DATABASE
sub prepare
{
	my ($node, $database) = @_;

	$node->safe_psql($database, $helpers);
	return;
}

# signatures NODE, DATABASE: the functions and procedures that have arguments, except the internal ones.
sub signatures
{
	my ($node, $database) = @_;

	return map { decode_json($_) } split /\n/, $node->safe_psql($database, q{
		SELECT jsonb_build_object('function', proname, 'parameters', jsonb_agg(jsonb_build_object(
			'name', proargnames[n], 'type', proargtypes[n - 1]::regtype,
			'defaults_to_null', pg_get_function_arg_default(oid, n) ~ '^NULL') ORDER BY n))
		FROM pg_proc, generate_series(1, pronargs) n
		WHERE proname ~ '^idem_' AND coalesce(obj_description(oid, 'pg_proc'), '') !~ '^internal:'
		GROUP BY oid, proname ORDER BY proname, proargtypes});
}

my $parentheses = qr/(\((?:[^()']++|'[^']*'|(?-1))*\))/;
my $argument = qr/(?:[^,'(\[]++|'[^']*'|\[[^]]*\]|$parentheses)+/;

# passed CALL, SIGNATURE: the SQL of the call's arguments, by name.
sub passed
{
	my ($call, $signature) = @_;
	my ($list) = $call->{sql} =~ /$call->{function}$parentheses/;
	my @names = map { $_->{name} } @{ $signature->{parameters} };
	my %passed;

	$list = substr $list, 1, -1;
	while ($list =~ /\s*(?:(\w+) => )?($argument)/g)
	{
		$passed{ $1 // shift @names } = $2;
	}
	return %passed;
}

# changed CALL, SIGNATURE, NAME => SQL, ...: the call with these arguments instead.
sub changed
{
	my ($call, $signature, %changes) = @_;
	my %value = (passed($call, $signature), %changes);
	my $list = join ', ', map { "$_ => $value{$_}" } sort keys %value;

	return { %$call, sql => $call->{sql} =~ s/$call->{function}\K$parentheses/($list)/r };
}

# The shortest texts that are too long.  A cut after any number of bytes breaks a character in one of them.
sub too_long
{
	my ($name) = @_;
	my $characters = int(($limit{$name} // 1024) / 3) + 1;

	return map { "'$_' || repeat(chr(8364), $characters)" } '', 'x';
}

# The odd forms of an array, by kind.
sub odd_arrays
{
	my ($array) = @_;

	return (empty => "($array)[1:0]", null_element => "with_last($array, NULL)",
		from_zero => "from_zero($array)", two_dimensions => "ARRAY[$array]");
}

sub is_array
{
	my ($parameter) = @_;

	return $parameter->{type} =~ /(\[\]|array)$/;
}

# An array's SQL with its type.  A polymorphic one has that of its elements.
sub typed
{
	my ($parameter, $array) = @_;

	return $parameter->{type} =~ /^any/ ? $array : "($array)::$parameter->{type}";
}

# odd_values PARAMETER, PLAIN: pairs of a kind and its SQL.  Arrays are derived from the plain value, if there is one.
sub odd_values
{
	my ($parameter, $plain) = @_;
	my $type = $parameter->{type} =~ s/anycompatiblearray/text[]/r =~ s/anycompatible/text/r;
	my @texts = ([ empty => "''" ], map { [ long => $_ ] } too_long($parameter->{name}));
	my @values = ([ null => "NULL::$type" ]);

	push @values, map { [ null => "NULL::$_" ] } qw(uuid int8) if $parameter->{type} eq 'anycompatible';
	push @values, map { [ $_->[0], "($_->[1])::$type" ] } @texts if $type =~ /^(text|name)$/;
	return @values unless is_array($parameter) && defined $plain;

	push @values, pairs odd_arrays(typed($parameter, $plain));
	push @values, map { [ "$_->[0]_element", "with_last(($plain)::text[], $_->[1])" ] } @texts if $type eq 'text[]';
	return @values;
}

# trials CALL, SIGNATURE: a hash for each odd value of each argument, with the call that passes it.
# A call's arrays must be equally long, so an empty one is of the kind "shorter".  They also get each
# form together, as an argument such as "ids+tries".
sub trials
{
	my ($plain, $signature) = @_;
	my %passed = passed($plain, $signature);
	my @arrays = grep { is_array($_) && defined $passed{ $_->{name} } } @{ $signature->{parameters} };
	my @trials;

	foreach my $parameter (@{ $signature->{parameters} })
	{
		my $name = $parameter->{name};

		foreach my $value (odd_values($parameter, $passed{$name}))
		{
			my ($kind, $sql) = @$value;

			$kind = 'shorter' if $kind eq 'empty' && is_array($parameter) && @arrays > 1;
			push @trials, { argument => $name, kind => $kind, value => $sql,
				call => changed($plain, $signature, $name => $sql),
				is_default => $kind eq 'null' && $parameter->{defaults_to_null} && ($passed{$name} // 'NULL') eq 'NULL' };
		}
	}
	foreach my $kind (@arrays > 1 ? qw(empty from_zero two_dimensions) : ())
	{
		my %odd = map { $_->{name} => { odd_arrays(typed($_, $passed{ $_->{name} })) }->{$kind} } @arrays;

		push @trials, { argument => join('+', map { $_->{name} } @arrays), kind => $kind,
			call => changed($plain, $signature, %odd) };
	}
	return map { +{ %$_, plain => $plain, signature => $signature } } @trials;
}

# psql's input for one call.  It prints the answer with all messages, and then the changes.
sub script
{
	my ($call, $database) = @_;
	my $role = $call->{as_owner} ? 'RESET ROLE' : 'SET ROLE app';
	my $verbose = "SET client_min_messages = notice;\n\\set VERBOSITY verbose\n\\set SHOW_CONTEXT always\n";
	my ($start, $end) = IdemConsumerCalls::script($call, "$verbose$role",
		"\\if :ERROR\n\\else\nRESET ROLE; SELECT changes();\n\\endif");

	return ($start, $end) unless $call->{commits};

	# It cannot be rolled back, so it gets a copy of the database.
	return ("CREATE DATABASE copy TEMPLATE $database;\n\\c copy\n$start", "$end\n\\c $database\nDROP DATABASE copy;");
}

# Hides what differs from call to call, and shortens the long texts.  A time is <later> if it is half a day ahead.
sub masked
{
	my ($text) = @_;
	my $later = strftime('%Y-%m-%dT%H', gmtime(time + 12 * 3600));

	$text =~ s/(\d{4}-\d\d-\d\d)[T ](\d\d)[\d:.]+\+[\d:]+/"$1T$2" lt $later ? '<time>' : '<later>'/ge;
	$text =~ s/\b[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}\b/<uuid>/g;
	$text =~ s/(x?\x{20ac}+)/'<' . length($1) . ' characters>'/ge;
	return $text;
}

sub outcome
{
	my @printed = @_;
	my ($output, $changes) = map { decode('UTF-8', $_, sub { '<invalid UTF-8>' }) } @printed;
	my $is_utf8 = "$output$changes" !~ /<invalid UTF-8>/;
	my ($error) = $output =~ /^ERROR:  (\w{5}):/m;
	my @warnings = $output =~ /^WARNING:  (\w{5}):/mg;

	return { error => $error, is_utf8 => $is_utf8 } if $error;

	# A verbose message ends with the place in the C source that has raised it.
	$output =~ s/^(?:WARNING|NOTICE):  .*?^LOCATION:  \N*\n?//gms;
	return { answer => masked($output =~ tr/\n/ /r), warnings => "@warnings", is_utf8 => $is_utf8,
		changes => [ sort split /\n/, masked($changes) ] };
}

# outcomes NODE, DATABASE, CALL...: maps each call to its error, or else to its answer, its warnings and the
# rows that it has added (+) or removed (-).  Every call starts from the same data.
sub outcomes
{
	my ($node, $database, @calls) = @_;
	local @ENV{qw(PGCLIENTENCODING PGTZ)} = qw(UTF8 UTC);
	my @answers = IdemPortable::answers($node, $database, map { script($_, $database) } @calls);

	return map { $_ => outcome(splice @answers, 0, 2) } @calls;
}

1;
