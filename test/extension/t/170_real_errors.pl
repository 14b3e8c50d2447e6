# idem_cause() against the real errors of test/extension/causes/errors.csv, in both editions and in
# several encodings.  Each library raised its errors inside a package's runner, so the table has what an
# inbox stores.  Its column "problem" says which errors belong together, and is model-labelled.
#
# Subject: letter
# Depth: quick
# Tags: no-coverage

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemPortable;
use IdemTest qw(no_worker);
use PostgreSQL::Test::Utils;
use Test::More;

local $ENV{PGCLIENTENCODING} = 'UTF8';
my $node = IdemTest::new_node('main', extension => 0, conf => ['log_statement = none'],
	init => { extra => [ '--encoding=UTF8', '--locale=C' ] });
my $table = IdemPortable::path('test/extension/causes/errors.csv');

# Each trace follows a line "== its cause".
my (undef, %traces) = split /^== (.*)\n/m, slurp_file(IdemPortable::path('test/extension/causes/traces.txt'));

# The encoding, and how it shows the error 'E: \xdc \u5728'.
my %databases = (
	extension => [ 'UTF8', 'E: Ü 在' ],
	portable => [ 'UTF8', 'E: Ü 在' ],
	latin => [ 'LATIN1', 'E: Ü \u5728' ],
	ascii => [ 'SQL_ASCII', 'E: \xdc \u5728' ]);

foreach my $database (sort keys %databases)
{
	my ($encoding, $shown) = @{ $databases{$database} };
	my $sql = sub { $node->safe_psql($database, shift) };

	$node->safe_psql('postgres', "CREATE DATABASE $database TEMPLATE template0 ENCODING '$encoding'");
	if ($database eq 'portable') { IdemPortable::install($node, $database) }
	else { $sql->('CREATE EXTENSION idem_inbox') }
	$sql->(qq{
		CREATE TABLE real (package text, library text, problem text, error text);
		\\copy real FROM '$table' CSV HEADER
		CREATE TABLE judged AS SELECT *, idem_cause(error) AS cause FROM real});

	is($sql->('SELECT cause FROM judged GROUP BY cause HAVING count(DISTINCT problem) > 1'),
		'', "$database: no cause covers two problems");
	is($sql->(q{SELECT bool_or(error ~ 'SECRET'), bool_or(cause ~ 'SECRET') FROM judged}),
		't|f', "$database: no cause has a key");
	is( $sql->(q{
			SELECT FROM idem_fail('m', 'c', 'E: \xdc \u5728', 'x');
			SELECT a.error, a.cause, d.error FROM idem_attention a, idem_dead_letters d}),
		"$shown|$shown|$shown", "$database: the views decode what the encoding has");
	next if $encoding ne 'UTF8';

	# PostgreSQL 19 no longer allows this setting.
	my $old_strings = $node->pg_version->major < 19 ? 'SET standard_conforming_strings = off;' : '';
	is($sql->("$old_strings SELECT idem_cause(\$t\$$traces{$_}\$t\$)"), $_, "$database: $_")
	  foreach sort keys %traces;

	is( $sql->(q{
			SELECT DISTINCT library, problem FROM judged GROUP BY package, library, problem
			HAVING count(DISTINCT cause) > 1 ORDER BY 1, 2}),
		"Json.NET|bad copies\nhandler|Japanese, payment\nhandler|Japanese, stock\nhandler|unquoted name",
		"$database: only an unquoted name, or order number 404 in Japanese, splits a problem");
}

is($node->safe_psql('extension', q{SELECT idem_error_text('E: \ud83d\udcda \U0001f4da Gr\xf6\xdfe')}),
	'E: 📚 📚 Größe', 'the escapes of each language are decoded');
is($node->safe_psql('extension', <<'SQL'), '', 'controls, broken escapes and other text stay');
	SELECT error FROM unnest(ARRAY[
		'E: \x00 \u0000 \u001b \x9b \u0085 \u2028 \u202e \n', 'E: \\xdc', 'E: \xdeadbeef', 'E: \u57',
		'E: \', 'E: \ud83d', 'E: \udcda\ud83d', 'E: \U0000d800 \Uffffffff', 'E: Ü \xdc', 'C:\xdc']) error
	WHERE idem_error_text(error) <> error OR idem_cause(error) IS NULL
SQL

is($node->safe_psql('extension', <<'SQL'), '', 'a status is kept in errors that applications write');
	SELECT error FROM unnest(ARRAY[
		'Zahlungsdienst antwortete mit %s', 'Erreur %s du service', 'Ошибка %s при запросе',
		'ステータス%sを返しました', '状态码：%s', '<Response [%s]>', $${'a@x': (%s, b'No')}$$,
		$$charge failed: b'{"code":"E%s"}\n'$$]) error
	WHERE idem_cause(format(error, 404)) = idem_cause(format(error, 503))
SQL
is($node->safe_psql('extension', q{SELECT idem_cause($$no answer from http://pay/O'Brien/x$$)}),
	'no answer from http://pay/*', 'an apostrophe does not end a URL');

$node->stop;
done_testing();
