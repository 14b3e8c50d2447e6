# What both editions say about a doubtful setup, and that they suit servers that load safeupdate.
#
# Subject: setup
# Depth: quick
# Tags: no-sanitizer

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemPortable;
use IdemTest;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', extension => 0, conf => ['log_statement = none']);

sub messages
{
	my ($database, $sql) = @_;

	return ($node->psql($database, $sql))[2] =~ s/^psql:\S+ //mgr;
}

sub statements_without_where
{
	my ($text) = @_;

	return grep { !/\bWHERE\b/ } $text =~ /\b((?:UPDATE\s+\S+(?:\s+\w+)?\s+SET|DELETE\s+FROM)\s[^;`]*)/g;
}

# A second name for heap stands in for an access method that encrypts.
$node->safe_psql('template1', 'CREATE ACCESS METHOD secret TYPE TABLE HANDLER heap_tableam_handler');
$node->safe_psql('postgres', "CREATE DATABASE $_; ALTER DATABASE $_ SET default_table_access_method = secret")
  foreach qw(extension portable);
is(messages('postgres', 'CREATE EXTENSION idem_inbox'), '', 'the default heap needs no warning');
like(messages('extension', 'BEGIN; CREATE EXTENSION idem_inbox; ROLLBACK'),
	qr/\AWARNING: .* heap, not the default "secret"/, 'the extension says that it ignores another default');
is(messages('portable', IdemPortable::script()), '', 'the portable edition says nothing');
is( $node->safe_psql('portable', q{
		SELECT DISTINCT amname FROM pg_class JOIN pg_am a ON a.oid = relam WHERE relname ^@ 'idem_' AND relkind = 'r'}),
	'secret', 'because it follows the default');

$node->safe_psql('extension', q{
	CREATE EXTENSION idem_inbox VERSION '3.0'; INSERT INTO idem_consumer (name, owner) VALUES ('old', 'gone')});
is(messages('extension', 'ALTER EXTENSION idem_inbox UPDATE'), '',
	'an update mentions no access method, and does not mistake a missing owner for a writer');
is($node->safe_psql($_, q{SELECT status FROM idem_health() WHERE "check" = 'persistence'}),
	'ok', "$_: the tables' access method is healthy")
  foreach qw(extension portable);

# The name of this schema is the end of the first one's.
is(messages('portable', 'BEGIN; CREATE SCHEMA lic; SET search_path = lic;' . IdemPortable::script() . 'ROLLBACK'),
	'', 'a deliberate second portable inbox needs no warning');

my $silence = qr/\A\z/;
my $mistyped = qr/\AERROR:  retention must be at least 1 hour\nHINT: .* without a unit/;
my $overruled = qr/\ANOTICE: .* of 20 days applies to consumer "mail"\nDETAIL: .*\z/;
foreach my $edition (qw(extension portable))
{
	$node->safe_psql($edition, q{SELECT idem_set_retention('20 days')});
	foreach my $call (
		[ q{retention => '1 day'}, $overruled, 'a new consumer with a shorter retention' ],
		[ q{retention => '24 hours'}, $silence, 'the same again' ],
		[ q{retention => '90 days'}, $silence, 'a longer one' ],
		[ q{retention => '20 days'}, $silence, "the database's" ],
		[ q{retention => '1 hour'}, $overruled, 'an hour' ],
		[ q{retention => '180'}, $mistyped, 'no unit' ],
		[ q{retention => '3M'}, $mistyped, 'minutes for months' ],
		[ q{lease => '1 min'}, $silence, 'no retention' ])
	{
		my ($argument, $expected, $name) = @$call;

		like(messages($edition, "SELECT idem_register('mail', $argument)"), $expected, "$edition: $name");
	}

	my $sources = $node->safe_psql($edition, q{SELECT prosrc || ';' FROM pg_proc WHERE proname ~ '^_?idem_'});
	is(join("\n", statements_without_where($sources)), '', "$edition: every UPDATE and DELETE has a WHERE clause");
}

is( join("\n", grep { /^(?:UPDATE|DELETE FROM) \S*idem_/ }
		  map { statements_without_where(slurp_file($_)) } glob IdemPortable::path('docs/*/*.md')),
	'', "so do the manual's statements on the inbox");

$node->stop;
done_testing();
