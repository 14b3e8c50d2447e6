# Runs the commands of the Dockerfile's last stage on a copy of the files that they change, and
# starts a server from the result without CMD's options.  "make check-package" builds the image.
#
# Subject: tools
# Depth: quick

use strict;
use warnings;

use File::Basename qw(basename);
use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemPortable;
use IdemTest;
use PostgreSQL::Test::Utils;
use Test::More;

plan skip_all => 'the commands need GNU sed' if $^O ne 'linux';

my ($stage) = slurp_file(IdemPortable::path('Dockerfile')) =~ /.*^FROM (.*)/ms;
my ($sharedir) = run_command([ 'pg_config', '--sharedir' ]);

# Returns a directory with the image's share/ and idem_inbox.sql.
sub build
{
	my (%arguments) = @_;
	my $root = PostgreSQL::Test::Utils::tempdir();
	my $sample = 'postgresql.conf.sample';
	local %ENV = (%ENV, ($stage =~ /^ARG (\w+)=(.*)/mg), %arguments);

	# In the official image too, the sample is a link to the parent directory.
	mkdir "$root/share" or die "mkdir: $!";
	append_to_file("$root/$sample", slurp_file("$sharedir/$sample"));
	foreach my $name (map { basename($_) } glob "$sharedir/*")
	{
		symlink($name eq $sample ? "../$name" : "$sharedir/$name", "$root/share/$name") or die "symlink: $!";
	}
	foreach my $command ($stage =~ s/\\\n//gr =~ /^RUN (.*)/mg)
	{
		system_or_bail('sh', '-c',
			$command =~ s{/usr/share/postgresql/\$PG_MAJOR}{$root/share}r =~ s{/docker-entrypoint-initdb\.d}{$root}r);
	}
	return $root;
}

my %images = (public => build(), inbox => build(INBOX_SCHEMA => 'inbox'));

# initdb loads the library too, so it has to know where the tests have installed it.
append_to_file("$images{public}/postgresql.conf.sample", slurp_file($ENV{TEMP_CONFIG})) if $ENV{TEMP_CONFIG};
my $node = IdemTest::new_node('main', extension => 0, init => { extra => [ '-L', "$images{public}/share" ] });

is($node->safe_psql('postgres', 'SHOW shared_preload_libraries'), 'idem_inbox', 'a new volume preloads the library');
foreach my $schema (sort keys %images)
{
	my @answer = $node->psql('postgres', 'BEGIN;' . slurp_file("$images{$schema}/idem_inbox.sql") . q{
		SELECT extnamespace::regnamespace FROM pg_extension WHERE extname = 'idem_inbox'});

	is_deeply(\@answer, [ 0, $schema, '' ], "the extension is created in $schema, without a warning about its worker");
}

$node->stop;
done_testing();
