# Turns the guards on in an inbox whose application has registered a misspelled consumer,
# and corrects that name as docs/sql/message-ids.md says, on both editions.
#
# Subject: manual consumer
# Depth: full

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemExamples qw(example);
use IdemPortable;
use IdemTest;
use Test::More;

my $node = IdemTest::new_node('main', extension => 0, conf => ["search_path = 'inbox, public'"]);
my @ids = (q{'order-1'}, q{'aaaaaaaa-aaaa-4aaa-aaaa-aaaaaaaaaaaa'::uuid}, '42');
my $edition;

sub as
{
	my ($role, $sql) = @_;

	return $node->safe_psql($edition, $sql, extra_params => [ '-U', $role ]);
}

# deliver CONSUMER, CONTENT, ID...: returns the outcomes.
sub deliver
{
	my ($consumer, $content, @messages) = @_;

	return as('app', join '', map {
		"BEGIN; SELECT idem_claim($_, '$consumer', idem_fingerprint('$content'::text)); SELECT idem_finish() \\gset\nCOMMIT;"
	} @messages) =~ tr/\n/ /r;
}

$node->safe_psql('postgres', 'CREATE ROLE root LOGIN SUPERUSER; CREATE ROLE shop LOGIN; CREATE ROLE app LOGIN');
foreach ([ extension => 'root', 'CREATE EXTENSION idem_inbox' ], [ portable => 'shop', IdemPortable::script() ])
{
	($edition, my ($installer, $script)) = @$_;

	$node->safe_psql('postgres', "CREATE DATABASE $edition OWNER shop");
	as($installer, "CREATE SCHEMA inbox; $script");
	as($installer, q{SELECT idem_setup('{inventory}', guards => false); SELECT idem_grant('app', 'application')});
	deliver('billing', 'a', q{'both'});
	deliver('inventory', 'a', q{'both'});
	is(deliver('inventroy', 'a', @ids), 'claimed claimed claimed', "$edition: without the guards, any name is accepted");
	as($installer, 'SELECT idem_pack()');
	deliver('inventroy', 'a', q{'both'}, q{'recent'});

	as($installer, q{SELECT inbox.idem_setup('{}', guards => true)});
	is(deliver('billing', 'a', q{'both'}), 'duplicate', "$edition: the guards leave the application's own consumer working");

	is(as($installer, example('docs/sql/message-ids.md', 'correct-name')), 5, "$edition: the copy reads all records");
	as($installer, q{CALL inbox.idem_unregister('inventroy')});
	is(deliver('inventory', 'a', @ids, q{'both'}, q{'recent'}, q{'new'}), 'duplicate ' x 5 . 'claimed',
		"$edition: the right name knows each processed message");
	is(deliver('inventory', 'b', q{'recent'}), 'mismatch', "$edition: and its fingerprint");
	like(($node->psql($edition, q{SELECT idem_claim('new', 'inventroy')}, extra_params => [ '-U', 'app' ]))[2],
		qr/"inventroy" is not registered/, "$edition: the wrong name is refused");
}

done_testing();
