# idem_grant(role, 'application') lets a role act for every consumer, nothing else does, and the right
# lasts.  094_checklist.pl has the ordinary path, and 231_other_roles.pl makes every call with it.
#
# Subject: setup privileges
# Depth: full

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemExamples qw(example);
use IdemPortable;
use IdemTest qw(bare_claims);
use Test::More;

my ($main, $subscriber) = map {
	IdemTest::new_node($_, extension => 0, init => { allows_streaming => 'logical' },
		conf => [ 'autovacuum = off', "search_path = 'inbox, public'", 'max_replication_slots = 30' ])
} qw(main subscriber);
my $grant = example('docs/start/production.md', 'application');
my $unhealthy = q{SELECT detail FROM idem_health() WHERE status <> 'ok' AND "check" = 'privileges'};
my ($edition, $installer, $node, $database);

my $roles = join '', 'CREATE ROLE root LOGIN SUPERUSER;', map { "CREATE ROLE $_ LOGIN;" } qw(master shop app tools migrator);
$_->safe_psql('postgres', $roles) foreach $main, $subscriber;

sub as
{
	my ($role, $sql) = @_;

	return $node->safe_psql($database, $sql, extra_params => [ '-U', $role ]);
}

sub error_of
{
	my ($role, $sql) = @_;

	return ($node->psql($database, $sql, extra_params => [ '-U', $role ]))[2];
}

# Makes a database of shop's, and installs the inbox there.
sub install
{
	my ($name, $script) = @_;

	$database = "${edition}_$name";
	$node->safe_psql('postgres', "CREATE DATABASE $database OWNER shop; GRANT CREATE ON DATABASE $database TO master");
	$script //= $edition eq 'extension' ? 'CREATE EXTENSION idem_inbox' : IdemPortable::script();
	as($installer, "CREATE SCHEMA inbox; $script");
	return;
}

# Also gives shop the consumer inventory, which has a record and a stream.
sub set_up
{
	my ($name, $script) = @_;

	install($name, $script);
	as($installer, q{SELECT idem_setup('{inventory}')});
	as('shop', q{BEGIN; SELECT idem_claim('old', 'inventory'), idem_claim_position('s', 1, 'inventory', after => -1), idem_finish(); COMMIT});
	return;
}

# The answers to the calls that have a fast path in the portable edition, and to one that has none.
# The last completes a superuser's claim.
sub answers
{
	my ($role, $consumer) = @_;
	my @calls = (q{idem_claim('new', :c)}, q{idem_claim('old', :c)}, q{idem_claim_position('s', 2, :c, after => -1)}, q{idem_seen('old', :c)});
	my (undef, @answers) = IdemPortable::answers($node, $database,
		"\\set c '''@{[ $consumer // 'inventory' ]}'''\n\\t on\nSET SESSION AUTHORIZATION $role;",
		(map { "BEGIN; SELECT $_; ROLLBACK;" } @calls),
		"RESET SESSION AUTHORIZATION; BEGIN; SELECT idem_claim('new', :c) \\gset\n"
		  . "SET SESSION AUTHORIZATION $role; SELECT idem_complete('new', :c);");

	return join ', ', @answers;
}
my $allowed = 'claimed, duplicate, claimed, t, t';
my $refused = join ', ', ('ERROR:  42501') x 5;

sub privileges_of
{
	my ($role) = @_;

	return qq{
		SELECT name, privilege_type
		FROM (SELECT oid::regprocedure::text, proacl FROM pg_proc UNION ALL SELECT relname, relacl FROM pg_class) o(name, acl),
			 aclexplode(acl)
		WHERE grantee = '$role'::regrole ORDER BY 1, 2};
}

# The call of idem_grant() that the hint of an error suggests, after checking who is told to make it.
sub suggested_grant
{
	my ($error) = @_;
	my ($who, $statement) = $error =~ /^HINT: .*? have (a superuser|role \w+) run (SELECT inbox\.idem_grant\(.*?\));/m
	  or die "no grant is suggested in: $error";

	like($who, $edition eq 'extension' ? qr/superuser|root/ : qr/master/, "$edition: the hint names the inbox's owner");
	return $statement;
}

sub test_accidents
{
	my $on_column = 'REFERENCES (owner) ON idem_consumer';
	my $on_setup = 'EXECUTE ON FUNCTION idem_setup';

	set_up('accidents');
	as($installer, q{
		SELECT idem_grant('tools', kind) FROM unnest('{consumer, operator, monitor, backup, replication, test}'::text[]) kind;
		SELECT idem_setup('{}', role => 'migrator');} . $grant);
	is(answers('app'), $allowed, "$edition: the grant lets a role act for another's consumer");
	is(as('root', privileges_of('app')), as('root', privileges_of('migrator')), "$edition: it has what idem_setup() gives");
	is(answers('tools'), $refused, "$edition: no other kind acts for that consumer");
	is(answers('migrator'), $refused, "$edition: nor does idem_setup()");

	as($installer, "GRANT $on_column TO tools");
	is(answers('tools'), $refused, "$edition: nor the column's privilege, as a script that copies grants gives it");
	as($installer, qq{
		REVOKE $on_column FROM tools;
		GRANT ALL ON ALL FUNCTIONS IN SCHEMA inbox TO tools;
		GRANT SELECT (owner), REFERENCES (name) ON idem_consumer TO tools;
		GRANT REFERENCES ON ALL TABLES IN SCHEMA inbox TO tools, PUBLIC});
	is(answers('tools'), $refused, "$edition: nor privileges on all functions and tables");
	is(answers('app'), $allowed, "$edition: which do not hide the grant either");
	as($installer, "REVOKE $on_setup FROM app");
	is(answers('app'), $refused, "$edition: it needs both of its privileges");
	return;
}

# A function that runs under two search paths in turn is planned again each time, which costs more than the claim.
sub test_planning
{
	set_up('planning');
	as($installer, $grant);
	foreach my $role (qw(shop app root))
	{
		my @messages = map { "BEGIN; EXECUTE claim('$role$_'); EXECUTE complete('$role$_'); COMMIT;" } 1 .. 8;
		my $last = pop @messages;

		unlike(error_of($role, qq{
				PREPARE claim(text) AS SELECT idem_claim(\$1, 'inventory');
				PREPARE complete(text) AS SELECT idem_complete(\$1, 'inventory');
				@messages SET debug_print_plan = on; SET client_min_messages = log; $last}),
			qr/LOG:  plan:/, "$edition: after a few messages of $role, nothing is planned");
		is(as($role, qq{
				BEGIN; SELECT idem_claim('$role', 'inventory'); SELECT idem_complete('$role', 'inventory');
				SELECT pg_stat_get_xact_tuples_updated('idem_record'::regclass); COMMIT}),
			"claimed\nt\n0", "$edition: and its completion by id does not update the record");
	}
	return;
}

sub test_revoking
{
	my ($acting, $usage) = split /^/, example('docs/operations/security.md', 'revoke');
	my $seen = q{SELECT idem_seen('old', 'inventory')};

	set_up('revoking');
	as($installer, $grant);
	as('app', q{SELECT idem_register('own')});
	as($installer, $acting);
	is(as('app', q{SELECT idem_seen('old', 'own'), count(*) FROM idem_inbox}), 'f|1', "$edition: the role keeps its own consumers");

	my $error = error_of('app', $seen);
	like($error, qr/^HINT: .*if login roles rotate, name their group/m, "$edition: the hint mentions rotation");
	as($installer, suggested_grant($error));
	is(answers('app'), $allowed, "$edition: the statement in the hint restores the right");

	as($installer, 'SET client_min_messages = error; REVOKE ALL ON ALL TABLES IN SCHEMA inbox FROM app;'
		  . 'GRANT ALL ON ALL TABLES IN SCHEMA inbox TO app');
	is(answers('app'), $refused, "$edition: REVOKE ON ALL TABLES takes it too, and GRANT does not restore it");
	as($installer, $grant);
	is(answers('app'), $allowed, "$edition: idem_grant() does");
	as($installer, $usage);
	like(error_of('app', 'TABLE inbox.idem_inbox'), qr/permission denied for schema/, "$edition: the second statement ends all access");
	return;
}

# The extension remembers in each session that its role has the right.
sub test_open_session
{
	my $ask = "SELECT idem_seen('old', 'inventory');\n\\echo :SQLSTATE";
	my %losses = (
		'REVOKE REFERENCES (owner) ON idem_consumer FROM team' => 'team',
		'REVOKE EXECUTE ON FUNCTION idem_setup FROM team' => 'team',
		'REVOKE team FROM app' => 'team',
		"ALTER DATABASE ${edition}_session OWNER TO shop" => 'pg_database_owner',
		'SET ROLE tools' => 'app');

	set_up('session');
	as('root', q{CREATE ROLE team; GRANT tools TO app; SELECT idem_grant('tools', 'consumer')});
	foreach my $loss (sort keys %losses)
	{
		as('root', qq{
			SET client_min_messages = error;
			REVOKE REFERENCES (owner) ON idem_consumer FROM team, pg_database_owner;
			REVOKE EXECUTE ON FUNCTION idem_setup FROM team, pg_database_owner;
			GRANT team TO app;
			ALTER DATABASE $database OWNER TO app;
			SELECT idem_grant('$losses{$loss}', 'application')});
		my $session = $node->background_psql($database, on_error_stop => 0, extra_params => [ '-U', 'app' ]);
		is($session->query("$ask\n$ask"), "t\n00000\nt\n00000", "$edition: a session uses the right of $losses{$loss}");
		$loss =~ /^SET/ ? $session->query($loss) : as('root', $loss);
		is($session->query($ask), '42501', "$edition: and loses it after $loss");
		$session->quit;
	}
	as('root', 'DROP OWNED BY team; DROP ROLE team; REVOKE tools FROM app');
	return;
}

sub test_rotation_and_renaming
{
	set_up('rotation');
	as('root', 'CREATE ROLE logins; CREATE ROLE monday LOGIN IN ROLE logins; CREATE ROLE tuesday LOGIN IN ROLE logins');
	as($installer, q{SELECT idem_grant('logins', 'consumer')});
	as($installer, suggested_grant(error_of('monday', q{SELECT idem_seen('old', 'inventory')})) =~ s/monday/logins/r);
	as('monday', q{SELECT idem_setup('{inventory, web}'), idem_register('mail')});
	is(as('root', q{SELECT string_agg(owner, ' ' ORDER BY name) FROM idem_consumer}),
		'shop monday logins', "$edition: idem_setup() registers for the group, and takes no consumer");
	as('root', 'DROP ROLE monday');
	is(answers('tuesday'), $allowed, "$edition: the next login has the right");
	is(answers('tuesday', 'mail'), 'claimed, claimed, claimed, f, t', "$edition: also for a consumer whose owner is gone");

	as('root', 'ALTER ROLE logins RENAME TO renamed; ALTER ROLE shop RENAME TO store');
	is(answers('tuesday'), $allowed, "$edition: the right survives renaming");
	is(as($_, $unhealthy), '', "$edition: and health does not tell $_ otherwise") foreach 'tuesday', $installer;
	like(as('store', $unhealthy), qr/shop does not exist, so role store cannot act/, "$edition: it warns only the renamed owner");
	as($installer, 'REVOKE REFERENCES (owner) ON idem_consumer FROM renamed');
	like(as('tuesday', $unhealthy), qr/the application cannot act/, "$edition: without the grant, it warns everyone");

	as($installer, suggested_grant(error_of('store', q{SELECT idem_setup('{inventory}')})));
	as('store', q{SELECT idem_setup('{inventory}')});
	is(answers('store'), $allowed, "$edition: a renamed owner's migration follows its hint");
	as('root', 'ALTER ROLE store RENAME TO shop; DROP OWNED BY renamed; DROP ROLE renamed, tuesday');
	return;
}

sub test_migrations
{
	my $migration = q{SELECT idem_setup('{inventory, web, mail}')};

	set_up('migrations');
	as($installer, $grant);
	as('app', q{SELECT idem_setup('{inventory, web}')});
	my $error = error_of('shop', $migration);
	like($error, qr/consumer "web" belongs to role "app"/, "$edition: a migration lists a consumer that the application has registered");
	as($installer, suggested_grant($error));
	as('shop', $migration);

	as($installer, q{SELECT idem_setup('{}', role => 'migrator')});
	as($installer, suggested_grant(error_of('migrator', $migration)));
	as('migrator', q{SELECT idem_setup('{inventory, web, mail, tax}')});
	is(as('root', q{SELECT string_agg(name || ':' || owner, ' ' ORDER BY name) FROM idem_consumer}),
		'inventory:shop mail:shop tax:migrator web:app', "$edition: with the grants that the hints name, each role adds consumers");
	is(as('app', q{SELECT count(*) FROM idem_consumer WHERE NOT idem_seen('new', name)}), 4, "$edition: the application uses all");
	$node->command_like([ 'pg_dump', '-U', 'migrator', $database ], qr/\told\t/, "$edition: the third role can dump");
	return;
}

# For the portable edition, test/upgrade/portable.pl makes the grant after a real update.
sub test_update
{
	my $dump = $node->basedir . '/dump.sql';

	set_up('update', $edition eq 'extension' ? q{CREATE EXTENSION idem_inbox VERSION '3.0'} : undef);
	as($installer, $edition eq 'extension' ? "ALTER EXTENSION idem_inbox UPDATE; $grant" : $grant . IdemPortable::script());
	is(answers('app'), $allowed, "$edition: the right works with an update");

	$node->command_ok([ 'pg_dump', '-U', 'shop', '-f', $dump, $database ], "$edition: the owner dumps the result");
	$database .= '_restored';
	$node->safe_psql('postgres', "CREATE DATABASE $database OWNER shop");
	as('root', "\\i $dump");
	is(answers('app'), $allowed, "$edition: the dump has the right");
	return;
}

sub test_move
{
	my $direction = $edition eq 'extension' ? 'to-portable' : 'to-extension';

	set_up('move');
	as($installer, $grant);
	$node->command_ok(
		[ 'env', '-C', IdemPortable::path('portable'), 'PGUSER=root', "PGDATABASE=$database", 'sh', '-c',
			example('docs/operations/moving.md', $direction) ],
		"the inbox moves $direction");
	is(answers('app'), $refused, "$direction: grants do not carry over");
	as('root', $grant . q{SELECT idem_setup('{inventory}', guards => true)});
	is(answers($_), $allowed, "$direction: after the same two calls, $_ has its access") foreach qw(app shop);
	return;
}

sub test_subscriber
{
	set_up('publisher');
	as($installer, $grant);
	as('root', 'CREATE PUBLICATION move FOR ALL TABLES');
	my $publisher = $node->connstr($database);

	$node = $subscriber;
	install('subscriber');
	as($installer, example('docs/operations/moving.md', 'grant'));
	as('root', "CREATE SUBSCRIPTION move CONNECTION \$\$$publisher\$\$ PUBLICATION move");
	$node->poll_query_until($database, q{SELECT bool_and(srsubstate = 'r') FROM pg_subscription_rel}) or die 'not synchronized';
	as('root', 'DROP SUBSCRIPTION move');
	is(answers('app'), $allowed, "$edition: on a subscriber, the grant covers the consumers that arrive later");
	return;
}

foreach my $pair ([ 'extension', 'root' ], [ 'portable', 'master' ])
{
	($edition, $installer) = @$pair;
	$node = $main;
	test_accidents();
	test_planning();
	test_revoking();
	test_open_session();
	test_rotation_and_renaming();
	test_migrations();
	test_update();
	test_move();
	test_subscriber();
}

$_->stop foreach $main, $subscriber;
done_testing();
