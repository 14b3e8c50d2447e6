# Each of the manual's commands for a move refuses before the export if a user's objects depend on
# the inbox.  Its hint loses no data, and the other scripts leave such objects to their caller.
#
# Subject: move
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemExamples qw(example);
use IdemMigration qw(start_server create_database as shell_as);
use IdemPortable;
use IdemTest qw(bare_claims no_worker);
use Test::More;

my $node = start_server(conf => [ 'autovacuum = off', 'log_statement = none', "search_path = 'inbox, public'" ]);
my $psql = 'psql -X1q -v ON_ERROR_STOP=1';

# What the error must name, how it is created, and how it is dropped unless the hint has a statement.
my @dependents = (
	[ 'view public.failures', 'CREATE VIEW public.failures AS TABLE idem_dead_letters', 'DROP VIEW public.failures' ],
	[ 'materialized view public.report', 'CREATE MATERIALIZED VIEW public.report AS TABLE idem_backlog',
		'DROP MATERIALIZED VIEW public.report' ],
	[ 'view idem_mine', 'CREATE VIEW idem_mine AS TABLE idem_consumer', 'DROP VIEW idem_mine' ],
	[ 'function public.known(text)', q{CREATE FUNCTION public.known(id text) RETURNS bool RETURN idem_seen(id, 'billing')},
		'DROP FUNCTION public.known' ],
	[ 'index public.by_print', 'CREATE INDEX by_print ON public.invoice (idem_fingerprint(note))', 'DROP INDEX public.by_print' ],
	[ 'constraint consumer on table public.invoice', 'ALTER TABLE public.invoice ADD CONSTRAINT consumer FOREIGN KEY (id) REFERENCES idem_consumer NOT VALID',
		'ALTER TABLE public.invoice DROP CONSTRAINT consumer' ],
	[ 'default value for column short of table public.invoice', q{ALTER TABLE public.invoice ADD short text DEFAULT idem_short_id('a')},
		'ALTER TABLE public.invoice ALTER short DROP DEFAULT' ],
	[ 'publication of table idem_outbox in publication relay', 'CREATE PUBLICATION relay FOR TABLE idem_outbox', 'DROP PUBLICATION relay' ],
	[ 'policy tenant on table idem_letter', 'CREATE POLICY tenant ON idem_letter USING (true)', 'DROP POLICY tenant ON idem_letter' ],
	[ 'trigger audit on table idem_letter',
		q{CREATE FUNCTION public.audit() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
		  CREATE TRIGGER audit AFTER INSERT ON idem_letter EXECUTE FUNCTION public.audit()}, 'DROP FUNCTION public.audit CASCADE' ],
	[ 'column print of table public.invoice', 'ALTER TABLE public.invoice ADD print bytea GENERATED ALWAYS AS (idem_fingerprint(note)) STORED' ],
	[ 'column outcomes of table public.invoice', q{ALTER TABLE public.invoice ADD outcomes idem_outcome[]; UPDATE public.invoice SET outcomes = '{busy}'} ],
	[ 'column Outcome of table public.log', 'CREATE TABLE public.log (day int, "Outcome" idem_outcome) PARTITION BY LIST (day)' ],
	[ 'column Outcome of table public.today', q{CREATE TABLE public.today PARTITION OF public.log DEFAULT; INSERT INTO public.log VALUES (1, 'claimed')} ]);
my @only_extension = (
	[ 'column message_id of table public.incident', 'ALTER TABLE public.incident ALTER message_id TYPE idem_id' ],
	[ 'trigger claimed on table public.invoice',
		q{CREATE TRIGGER claimed BEFORE INSERT ON public.invoice FOR EACH ROW EXECUTE FUNCTION idem_require_claim('billing')},
		'DROP TRIGGER claimed ON public.invoice' ]);
my $own_data = 'TABLE public.invoice; TABLE public.log; TABLE public.incident';

sub run_in_portable
{
	my ($command) = @_;

	return shell_as('administrator', IdemPortable::path('portable'), $command);
}

sub test_move
{
	my ($page, $way) = @_;
	my $command = example("docs/operations/$page.md", $way);
	my $is_portable = $way eq 'to-extension';
	my @objects = (@dependents, $is_portable ? () : @only_extension);
	my $database = $way =~ tr/-/_/r;

	create_database($database, portable => $is_portable);
	as('administrator', join ";\n", q{
		SELECT idem_import('order-1', 'billing'), idem_dead('order-2', 'billing', 'bad');
		SELECT idem_pack();
		CREATE TABLE public.invoice AS SELECT 1 AS id, text 'paid' AS note;
		CREATE TABLE public.incident AS SELECT message_id::text FROM idem_dead_letters;
		CREATE INDEX goes_with_its_table ON idem_letter (last_at)}, map { $_->[1] } @objects);
	my $before = as('administrator', $own_data);
	as('administrator', q{UPDATE pg_proc SET probin = 'lost/' || probin WHERE probin LIKE '%idem_inbox%'}) if $way eq 'without-library';

	# The export would wait for this lock.
	my $consumer = $node->background_psql($database);
	$consumer->query_safe('BEGIN; LOCK idem_record, idem_consumer IN ROW EXCLUSIVE MODE');
	my (undef, $refusal) = run_in_portable("PGOPTIONS='-c lock_timeout=5s' $command");
	my ($names, $hint) = $refusal =~ /ERROR:  cannot move the inbox.*?\nDETAIL:  (.*)\nHINT:  (.*)/s;
	ok($hint, "$way: the command refuses before it exports") or return diag($refusal);
	IdemTest::same_lines($names =~ s/\binbox\.//gr, join("\n", map { $_->[0] } @objects), 'and names each object once');
	like((run_in_portable("$psql -f prepare-move.sql"))[1], qr/\Q$names\E/, 'so does its first script alone, beside a consumer');
	$consumer->quit;

	my $remedy = join ";\n", (map { $_->[2] // () } @objects), $hint =~ /^(ALTER TABLE .*);$/mg;
	my $runbook = $command =~ s/-f prepare-move.sql//r =~ s/-f export.sql\K/ -c "\$REMEDY"/r =~ s/\n\z/ -c ROLLBACK/r;
	local $ENV{REMEDY} = $remedy;
	my ($has_succeeded, $output) = run_in_portable($runbook);
	ok($has_succeeded, 'without that script, the objects can go after the export') or diag($output);

	as('administrator', "$remedy; ALTER TABLE idem_letter ADD tenant text DEFAULT 'acme'");
	like((run_in_portable($command))[1], qr/ERROR:  cannot move the inbox.*DETAIL:  .*idem_letter[.]tenant[.]\n/s,
		'a column that the new inbox lacks stops the move too');
	is(as('administrator', 'SELECT tenant FROM idem_letter'), 'acme', 'and keeps its values');

	as('administrator', 'ALTER TABLE idem_letter DROP tenant');
	($has_succeeded, $output) = run_in_portable($command);
	ok($has_succeeded, 'after the hint has been followed, the inbox moves') or diag($output);
	is(as('administrator', $own_data), $before, 'the columns have kept their values');
	is(as('administrator', q{SELECT idem_seen('order-1', 'billing'), count(*) FROM idem_dead_letters}), 't|1', 'and the inbox its data');
	return;
}

test_move(moving => 'to-portable');
test_move(moving => 'to-extension');
test_move(exit => 'without-library');

# The last database now has a portable inbox.
as('administrator', 'CREATE SCHEMA other; CREATE EXTENSION idem_inbox SCHEMA other; CREATE VIEW public.failures AS TABLE other.idem_dead_letters');
is(join('|', run_in_portable("$psql -At -f prepare-move.sql -c 'SHOW search_path'")), "1|inbox, public\n",
	'what depends on another inbox does not count, and the search path stays');
like((run_in_portable("PGOPTIONS='-c search_path=public' $psql -f prepare-move.sql"))[1], qr/does not hold idem_inbox/,
	'a check of the wrong schema does not pass');

$node->stop;
done_testing();
