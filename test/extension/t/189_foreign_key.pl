# What limits.md says about a foreign key that references a record.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemTest;
use Test::More;

my $node = IdemTest::new_node('main');
my $add_key = 'ALTER TABLE note ADD CONSTRAINT to_record FOREIGN KEY (consumer_id, message_id)
			   REFERENCES idem_record (consumer_id, message_id)';

# Stores a message's id in the table note, packs its record, and counts what is left of both.
sub after_packing
{
	my ($id) = @_;

	return $node->safe_psql('postgres', qq{
		SELECT idem_claim('$id', 'c') \\gset
		INSERT INTO note SELECT consumer_id, message_id FROM idem_record;
		SELECT idem_pack() \\gset
		SELECT count(*), idem_seen('$id', 'c') FROM note});
}

$node->safe_psql('postgres', qq{CREATE TABLE note AS SELECT consumer_id, message_id FROM idem_record; $add_key});
ok(!eval { after_packing('m-1') } && $@ =~ /violates foreign key constraint "to_record"/, 'packing fails');

$node->safe_psql('postgres', "TRUNCATE note; ALTER TABLE note DROP CONSTRAINT to_record; $add_key ON DELETE CASCADE");
is(after_packing('m-2'), '0|t', 'a cascade deletes the referencing rows, although the records have not expired');

$node->safe_psql('postgres', 'ALTER TABLE note DROP CONSTRAINT to_record');
is(after_packing('m-3'), '1|t', 'without the foreign key, the row stays');

$node->stop;
done_testing();
