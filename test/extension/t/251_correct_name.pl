# Corrects a misspelled consumer as docs/sql/message-ids.md says, and then turns the guards on,
# in both editions.  The application's role only consumes, and its claims have registered the names.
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
my $correction = example('docs/sql/message-ids.md', 'correct-name');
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

sub settings_of
{
	my ($consumer) = @_;

	return as('root', "SELECT retention, lease, owner, renew FROM idem_consumer WHERE name = '$consumer'");
}

$node->safe_psql('postgres', 'CREATE ROLE root LOGIN SUPERUSER; CREATE ROLE shop LOGIN; CREATE ROLE app LOGIN');
foreach ([ extension => 'root', 'CREATE EXTENSION idem_inbox' ], [ portable => 'shop', IdemPortable::script() ])
{
	($edition, my ($installer, $script)) = @$_;

	$node->safe_psql('postgres', "CREATE DATABASE $edition OWNER shop");
	as($installer, "CREATE SCHEMA inbox; $script");
	as($installer, q{SELECT idem_setup('{}', guards => false); SELECT idem_grant('app', 'consumer')});
	deliver('billing', 'a', q{'both'});
	is(deliver('inventroy', 'a', @ids), 'claimed claimed claimed', "$edition: without the guards, any name is accepted");
	as($installer, q{SELECT idem_register('inventroy', '90 days', '2 min', renew => true); SELECT idem_pack()});

	as($installer, $correction);
	is(settings_of('inventory'), '90 days|00:02:00|app|t', "$edition: a new name gets the old one's settings");

	# Now both names have been in use.
	deliver('inventory', 'a', q{'both'});
	deliver('inventroy', 'a', q{'both'}, q{'recent'});
	as($installer, q{SELECT idem_register('inventory', '120 days')});
	as($installer, $correction);
	is(settings_of('inventory'), '120 days|00:02:00|app|t', "$edition: an existing name keeps its own");
	as($installer, q{SELECT idem_register('inventroy', '150 days')});
	as($installer, $correction);
	is(settings_of('inventory'), '150 days|00:02:00|app|t', "$edition: except for a shorter retention");

	as($installer, q{CALL inbox.idem_unregister('inventroy')});
	as($installer, q{SELECT inbox.idem_setup('{}', guards => true)});
	is(deliver('billing', 'a', q{'both'}), 'duplicate', "$edition: the guards leave the application's other consumer working");
	is(deliver('inventory', 'a', @ids, q{'both'}, q{'recent'}, q{'new'}), 'duplicate ' x 5 . 'claimed',
		"$edition: the right name knows each processed message");
	is(deliver('inventory', 'b', q{'recent'}), 'mismatch', "$edition: and its fingerprint");
	like(($node->psql($edition, q{SELECT idem_claim('new', 'inventroy')}, extra_params => [ '-U', 'app' ]))[2],
		qr/"inventroy" is not registered/, "$edition: the wrong name is refused");
}

done_testing();
