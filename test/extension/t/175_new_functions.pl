# A public function or view is in a kind of idem_grant().  If it is new, the update grants it to
# the existing roles of that kind, and the changelog names it.
#
# Subject: privileges update
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemPortable;
use IdemTest;
use PostgreSQL::Test::Utils;
use Test::More;

my ($release) = slurp_file(IdemPortable::path('Makefile')) =~ /^last_release = (\S+)/m;
my @kinds = qw(application consumer operator monitor backup replication test);

# Only the inbox's owner or a superuser calls these.
my %is_for_owner = map { $_ => 1 } qw(idem_accept_load idem_autostart_worker idem_grant idem_use_citus);

my $node = IdemTest::new_node('main', extension => 0);

# objects DATABASE, [ROLE]: the names of the functions and views, or of those that the role may use.
sub objects
{
	my ($database, $role) = @_;

	$role = $role ? "'$role'" : 'current_user';
	return split /\n/, $node->safe_psql($database, qq{
		SELECT proname FROM pg_proc
		WHERE proname ~ '^idem_' GROUP BY proname HAVING bool_and(has_function_privilege($role, oid, 'EXECUTE'))
		UNION
		SELECT relname FROM pg_class
		WHERE relname ~ '^idem_' AND relkind = 'v' AND has_table_privilege($role, oid, 'SELECT')
		ORDER BY 1});
}

# public_objects DATABASE: likewise, without the functions that only triggers and views call.
sub public_objects
{
	my ($database) = @_;

	return without([ objects($database) ], split /\n/, $node->safe_psql($database, q{
		SELECT proname FROM pg_proc WHERE proname ~ '^idem_' AND obj_description(oid, 'pg_proc') ~ '^internal:'}));
}

# without NAMES, OTHER...: the names that are not among the others.
sub without
{
	my ($names, @others) = @_;
	my %is_other = map { $_ => 1 } @others;

	return grep { !$is_other{$_} } @$names;
}

# grant_kinds DATABASE, PREFIX: gives the role PREFIX_KIND each kind.
sub grant_kinds
{
	my ($database, $prefix) = @_;

	$node->safe_psql($database, join '', map { "SELECT idem_grant('${prefix}_$_', '$_');" } @kinds);
	return;
}

$node->safe_psql('postgres', join '', map { "CREATE ROLE old_$_; CREATE ROLE new_$_;" } @kinds);
$node->safe_psql('postgres', 'CREATE DATABASE extension; CREATE DATABASE portable; CREATE DATABASE updated');
$node->safe_psql('extension', 'CREATE EXTENSION idem_inbox');
IdemPortable::install($node, 'portable');

$node->safe_psql('updated', "CREATE EXTENSION idem_inbox VERSION '$release'");
grant_kinds('updated', 'old');
my @released = objects('updated');
$node->safe_psql('updated', 'ALTER EXTENSION idem_inbox UPDATE');

foreach my $edition (qw(extension portable))
{
	grant_kinds($edition, 'new');
	my @all = public_objects($edition);

	cmp_ok(scalar @all, '>', 50, "$edition: found the public objects");
	is(join(' ', without(\@all, keys %is_for_owner, map { objects($edition, "new_$_") } @kinds)),
		'', "$edition: each is in a kind of idem_grant()")
	  or diag 'Add these to idem_grant(), in schema/core/setup/grants.shared.sql.';
}

foreach my $kind (@kinds)
{
	is(join(' ', without([ objects('extension', "new_$kind") ], objects('updated', "old_$kind"))),
		'', "the update gives an existing role of the kind $kind what a new one gets")
	  or diag 'Add these to the update, and give them a predecessor in _idem_missing_grants(), in schema/core/setup/grants.shared.sql.';
}

my $changelog = slurp_file(IdemPortable::path('CHANGELOG.md'));
is(join(' ', grep { $changelog !~ /\b$_\b/ } without([ public_objects('extension') ], @released)),
	'', 'CHANGELOG.md names each new one');

$node->stop;
done_testing();
