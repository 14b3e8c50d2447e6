# The functions of schema/shared run as the extension's owner.  No other role's code
# may run with them, and they work after the schema has been renamed.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../lib";
use IdemTest;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', extension => 0);

$node->safe_psql('postgres', q{
	CREATE ROLE app;
	CREATE SCHEMA inbox;
	CREATE EXTENSION idem_inbox SCHEMA inbox;
	SELECT inbox.idem_grant('app', 'consumer');
	ALTER SCHEMA inbox RENAME TO "it's";
	CREATE SCHEMA inbox AUTHORIZATION app;
	CREATE TABLE inbox.idem_letter (LIKE "it's".idem_letter)});

sub as_app
{
	my ($sql) = @_;
	my (undef, $out, $error) = $node->psql('postgres', qq{SET ROLE app; SET search_path = inbox, "it's"; $sql});

	return $out . $error;
}

is(as_app(q{SELECT idem_fail('m', 'c', 'down', 'x'); BEGIN; SELECT idem_claim_retry('m', 'c'); COMMIT}),
	"t\nclaimed", 'a letter is stored and retried in a renamed schema');
is($node->safe_psql('postgres', q{SELECT state, (SELECT count(*) FROM inbox.idem_letter) FROM "it's".idem_dead_letters}),
	'settled|0', 'and not in the schema that took its name');

$node->safe_psql('postgres', q{GRANT ALL ON ALL TABLES IN SCHEMA "it's" TO app; GRANT ALL ON ALL ROUTINES IN SCHEMA "it's" TO app});
is(as_app(q{SELECT idem_fail('n', 'c', 'down', 'x')}), 't', 'the privilege to add triggers is harmless by itself');
like(as_app(q{SELECT _idem_change_mark(1, 'n', 'forget')}), qr/permission denied for an internal function/,
	'a record cannot be changed without the check of its consumer');

foreach my $table (qw(idem_letter idem_outbox idem_quarantine))
{
	like(
		as_app(qq{
			BEGIN;
			CREATE FUNCTION report() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE ''ran as %'', current_user; END';
			CREATE TRIGGER report BEFORE INSERT OR UPDATE OR DELETE ON "it's".$table EXECUTE FUNCTION report();
			SELECT idem_fail('o', 'c', 'down', 'x')}),
		qr/table "$table" is controlled by another role/,
		"another role's trigger on $table does not run as the owner");
}

$node->safe_psql('postgres', q{ALTER TABLE "it's".idem_outbox OWNER TO app});
like(as_app(q{SELECT idem_fail('p', 'c', 'down', 'x')}), qr/table "idem_outbox" is controlled/, 'nor does the code of its owner');
is(as_app(q{SELECT idem_dead('p', 'c', 'down'), idem_resolve('p', 'c', 'forget')}), 't|t', 'the older functions still work');

$node->stop;
done_testing();
