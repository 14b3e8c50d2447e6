# idem_inbox_save.sql does not replace an earlier file, which may be the only copy.
#
# Subject: backup
# Depth: quick
# Tags: smoke

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemPortable;
use IdemTest;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main');

local $ENV{HOME} = $node->basedir;

# Returns the errors.
sub save
{
	my ($file) = @_;

	return (run_command([ 'psql', '-X', '-d', $node->connstr('postgres'), '-v', "file=$file",
		'-f', IdemPortable::path('restore/idem_inbox_save.sql') ]))[1];
}

foreach my $file ("$ENV{HOME}/it's \$odd; name.tsv", '~/old-inbox.tsv')
{
	my $path = $file =~ s/^~/$ENV{HOME}/r;

	$node->safe_psql('postgres', q{SELECT idem_dead('parked', 'c', 'invalid', '1')});
	is(save($file), '', "$file is saved");
	$node->safe_psql('postgres', 'SELECT idem_reset()');
	like(save($file), qr/ERROR:  file "\Q$file\E" already exists.*HINT: .* choose another name/s, 'a second save is refused');
	like(slurp_file($path), qr/^parked\tc\tparked\t/m, 'and the file keeps what the inbox has lost');
	is(save("$file.2"), '', 'another name works');
}

append_to_file("$ENV{HOME}/empty", '');
is(save("$ENV{HOME}/empty"), '', 'so does an empty file, such as one from mktemp');

$node->stop;
done_testing();
