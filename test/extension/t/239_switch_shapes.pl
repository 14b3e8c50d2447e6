# The stopped switch of docs/start/migration.md, on each form and for each shape of the old table:
# its check must count the messages that would be repeated, and no unfinished message may be lost.
#
# Subject: examples
# Depth: full

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemMigration qw(start_server create_database try_as as step finished_id repeats);
use IdemStarter qw(starter_script);
use Test::More;

my $node = start_server();

# As their producers spell them.
my @finished = qw(0192f0c1-7b1e-4cc2-9d5e-5d0f2b8f6c1a 0192F0C1-7B1E-4CC2-9D5E-5D0F2B8F6C1B 0192f0c17b1e4cc29d5e5d0f2b8f6c1c);
my $unfinished = '0192F0C1-7B1E-4CC2-9D5E-5D0F2B8F6C1D';

# The old column's type, whether finished_id() casts to uuid, the new consumers' cast, what the check
# counts, and how many are repeated.  A uuid column has lost the spelling, so the check counts every row.
my @shapes = (
	[ 'uuid', 0, 'uuid', 0, 0 ],
	[ 'uuid', 0, 'text', 3, 2 ],
	[ 'text', 0, 'text', 0, 0 ],
	[ 'text', 0, 'uuid', 2, 2 ],
	[ 'text', 1, 'uuid', 0, 0 ],
	[ 'text', 1, 'text', 2, 2 ]);

sub create_old_table
{
	my ($type, $cast) = @_;
	my $rows = join ', ', "('$unfinished', 'billing', NULL)", map { "('$_', 'billing', now())" } @finished;

	as('migrator', qq{
		DROP TABLE "InboxMessages" CASCADE;
		CREATE TABLE "InboxMessages" ("MessageId" $type, "Consumer" text, "ProcessedAt" timestamptz);
		INSERT INTO "InboxMessages" VALUES $rows;
		GRANT SELECT ON "InboxMessages" TO app;} . finished_id($cast));
	return;
}

# claimed CAST, ID...: how many of them a new consumer would process.
sub claimed
{
	my ($cast, @ids) = @_;

	return scalar grep { $_ eq 'claimed' } split /\n/,
	  as('app', join '', map { "BEGIN; SELECT inbox.idem_claim('$_'::$cast, 'billing'); ROLLBACK;" } @ids);
}

my $starters_check = step('check') =~ s/inbox\.idem_seen\(.*?\)/step('seen-starter')/er;
foreach my $form (qw(extension portable starter))
{
	my ($import, $check, $reset) = $form eq 'starter'
	  ? (step('import-starter'), $starters_check, 'DELETE FROM inbox.processed')
	  : (step('import'), step('check'), 'SELECT inbox.idem_reset()');

	create_database($form, portable => $form eq 'portable');
	as('administrator', join "\n", 'DROP SCHEMA inbox CASCADE;', starter_script(), starter_script() =~ /^-- +(GRANT .*)$/mg,
		"INSERT INTO inbox.consumer VALUES ('billing')") if $form eq 'starter';
	foreach my $shape (@shapes)
	{
		my ($type, $is_cast, $cast, $counted, $repeated) = @$shape;
		my $name = "$form, $type" . ($is_cast ? ' imported as uuid' : '') . ", claimed as $cast";

		as('administrator', $reset);
		create_old_table($type, $is_cast);
		is(repeats($cast, $check), 3, "$name: before the import, the check counts every finished message");
		as('app', $import);
		is(repeats($cast, $check) . ' ' . claimed($cast, @finished), "$counted $repeated", "$name: what it counts, and what is repeated");
		is(claimed($cast, $unfinished), 1, "$name: the unfinished message is processed");
	}
}

as('administrator', "UPDATE inbox.consumer SET name = 'Billing'");
is(repeats('uuid', $starters_check), 3, 'starter: the check counts the ids of a consumer that has another name now');

# The pilot's records stay for the switch, so it must not record an unfinished row either.
create_database('pilot');
as('migrator', step('pilot'));
as('app', qq{INSERT INTO "InboxMessages" VALUES ('$unfinished', 'billing', NULL)});
is(claimed('uuid', $unfinished), 1, 'the pilot leaves out an unfinished row');
is(join('|', try_as('app', 'UPDATE "InboxMessages" SET "ProcessedAt" = now();' x 2)), '0||', 'it is silent if that row is updated twice');
is(claimed('uuid', $unfinished), 0, 'and has then recorded it');

as('migrator', step('step 6') . step('step 2'));
is(join('|', try_as('app', 'UPDATE "InboxMessages" SET "ProcessedAt" = now()')), '0||', "the switch's trigger lets a finished row be updated");

$node->stop;
done_testing();
