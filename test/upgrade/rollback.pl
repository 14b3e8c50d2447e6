# An application is rolled back to the Python package of the release in $RELEASE_DIR, as
# docs/operations/upgrading.md describes, while the inbox stays at this version.  Run by test/upgrade/data.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../support", $FindBin::RealBin;
use IdemPortable;
use IdemRelease qw(dump_of);
use IdemTest;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', extension => 0, init => { extra => ['--encoding=UTF8'] },
	conf => ['log_statement = none']);
my $application = <<'PYTHON';
import sys
import psycopg
from idem_inbox import Message
from idem_inbox.psycopg import Inbox, install

connection = psycopg.connect(sys.argv[1])
try:
    install(connection)
except psycopg.Error as error:
    print(error.sqlstate)
inbox = Inbox(connection, "c")
for message_id in ("before", "after", "after"):
    print(inbox.process(Message(message_id), lambda tx, message: None).outcome)
if hasattr(inbox, "retry_due"):
    inbox.retry_due(lambda tx, message: print("retried", message.id))
PYTHON

sub objects
{
	return dump_of($node, 'postgres', '--schema-only') =~ s/^\\.*//gmr;
}

$node->safe_psql('postgres', IdemPortable::script() . q{
	SELECT idem_claim('before', 'c'), idem_receive('received', 'c', 'body')});
my $before = objects();

local $ENV{PYTHONPATH} = "$ENV{RELEASE_DIR}/src/clients/python/src";
# Without -P, idem_inbox.so in the current directory would hide the package.
my ($output, $errors) =
  run_command([ '/usr/bin/python3', '-P', '-c', $application, $node->connstr('postgres') ]);
my $retried = $ENV{RELEASE_LAYOUT} =~ /schedule/ ? "\nretried received" : '';
# Before 1.4, install() refused a newer inbox.
my $refusal = $ENV{RELEASE_LAYOUT} =~ /runner/ ? '' : "55000\n";
is($output . $errors, "${refusal}duplicate\nclaimed\nduplicate$retried",
	'the package installs nothing, and works');
IdemTest::same_lines(objects(), $before, 'the inbox keeps its version');
is($node->safe_psql('postgres', q{SELECT idem_claim('received', 'c')}),
	$retried ? 'duplicate' : 'claimed', 'a received message is processed only by a retry loop');

$node->stop;
done_testing();
