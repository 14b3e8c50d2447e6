# Runs the examples of each Markdown page in order, compares the reference with
# the catalogs, and checks all links.  A page that does not create the
# extension starts with it installed.
#
#	```sql	is run in the reader's session; in a second one if its first line is
#			"-- another session".  "-- → X" at the end of its lines are all
#			that it prints, in psql's unaligned format.
#	```text	is what the block before it printed.  Without that, and without
#			arrows, a block may print what it likes, but no error, no warning.
#	```ini	goes into postgresql.conf, and the server is restarted
#	```sh	is not run, but every "make TARGET" in it has to be one
#	```csharp	is part of a program in examples/dotnet, which runs it
#			(checked for README.md only)
#	```python, ```ts	in README.md are lines of the package's tested example
#	```psql	is extracted and run by the test of its subject
#
# Where output is shown, "..." stands for anything on that line.
#
# Tags: slow

use strict;
use warnings;

use File::Find;
use FindBin;
use lib "$FindBin::RealBin/../lib";
use IdemTest;
use IPC::Run;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;

my $top = "$FindBin::RealBin/../..";

# The blocks of a Markdown file, as [ language, first line's number, text ].
sub blocks_of
{
	my ($file) = @_;
	my (@blocks, $block);
	my $number = 0;

	foreach my $line (split /^/, slurp_file("$top/$file"))
	{
		$number++;
		if ($line !~ /^```(\w*)$/)
		{
			$block->[2] .= $line if $block;
		}
		elsif ($block)
		{
			push @blocks, $block;
			undef $block;
		}
		else
		{
			$block = [ $1, $number + 1, '' ];
		}
	}
	die "$file: a block does not end" if $block;
	return @blocks;
}

# Whether the code is in a program, however far indented there.
sub is_example
{
	my ($where, $code) = @_;
	my $programs = join '', map { slurp_file($_) } glob("$top/examples/dotnet/*.cs");

	ok(index($programs =~ s/^ +//mgr, $code =~ s/^ +//mgr) >= 0,
		"$where is in examples/dotnet");
	return;
}

# The examples of a file, as hashes:
#	where	file and line
#	conf	for postgresql.conf; or
#	sql, session	to be run, and in which session
#	output	what that prints; undef: no matter what
#	terse	the output is made of arrows
sub examples_of
{
	my ($file) = @_;
	my @examples;

	foreach my $block (blocks_of($file))
	{
		my ($language, $line, $text) = @$block;
		my $where = "$file:$line";

		if ($language eq 'sql')
		{
			my @arrows = $text =~ /-- \xe2\x86\x92 (.*)$/mg;

			push @examples,
			  {
				where => $where,
				sql => $text,
				session => $text =~ /\A-- another session\n/ ? 2 : 1,
				output => @arrows ? join("\n", @arrows, '') : undef,
				terse => scalar(@arrows)
			  };
		}
		elsif ($language eq 'ini')
		{
			push @examples, { where => $where, conf => $text };
		}
		elsif ($language eq 'text')
		{
			die "$where: nothing prints this"
			  if !@examples || !$examples[-1]{sql} || $examples[-1]{output};
			$examples[-1]{output} = $text;
		}
		elsif ($language eq 'csharp')
		{
			is_example($where, $text) if $file eq 'README.md';
		}
		elsif (my $client = { python => 'python', ts => 'node' }->{$language})
		{
			next if $file ne 'README.md';
			my $example = (blocks_of("clients/$client/README.md"))[0][2];

			is(join('', grep { index($example, $_) < 0 } $text =~ /^ *(.+)$/mg),
				'', "$where is in the package's example");
		}
		elsif ($language !~ /^(sh|psql|js|perl|yaml|dockerfile)$/)
		{
			die "$where: what is a block of \"$language\"?";
		}
	}
	return @examples;
}

#
# Running the examples
#
my $mark = 'the block ends here';

sub start_session
{
	my ($node, $database) = @_;
	my %session = (
		in => '',
		out => '',
		timer => IPC::Run::timer($PostgreSQL::Test::Utils::timeout_default));

	$session{run} = IPC::Run::start(
		[ 'psql', '-X', '-q', '-d', $node->connstr($database) ],
		'<' => \$session{in},
		'>&' => \$session{out},
		$session{timer});
	return \%session;
}

# run_block SESSION, SQL, TERSE: what psql prints, errors among it; if terse,
# values and errors alone.
sub run_block
{
	my ($session, $sql, $terse) = @_;
	my @settings = $terse
	  ? qw(unaligned on terse) : qw(aligned off default);

	$session->{in} .= sprintf "\\pset format %s\n\\pset tuples_only %s\n"
	  . "\\set VERBOSITY %s\n", @settings;
	$session->{out} = '';
	$session->{in} .= "$sql\n;\n\\echo $mark\n";
	$session->{timer}->reset;
	until ($session->{out} =~ s/^\Q$mark\E\n\z//m)
	{
		die "psql timed out, or ended, in:\n$sql\nafter:\n$session->{out}"
		  if $session->{timer}->is_expired || !$session->{run}->pumpable;
		$session->{run}->pump;
	}
	return $session->{out};
}

sub end_session
{
	my ($session) = @_;

	$session->{in} .= "\\q\n";
	$session->{run}->finish;
	return;
}

# Output without what only its alignment makes.
sub normalized
{
	my ($text) = @_;

	$text =~ s/-{3,}/---/g;
	$text =~ s/[ \t]+/ /g;
	$text =~ s/^ //mg;
	$text =~ s/ $//mg;
	$text =~ s/\n+/\n/g;
	$text =~ s/^\n//;
	return $text;
}

sub is_shown
{
	my ($got, $shown, $name) = @_;
	my $pattern = join '.*?', map { quotemeta } split /\.\.\./,
	  normalized($shown), -1;

	like(normalized($got), qr/\A$pattern\z/, $name);
	return;
}

sub pg_cron_is_available
{
	my ($node) = @_;

	return $node->safe_psql('postgres',
		"SELECT count(*) FROM pg_available_extensions WHERE name = 'pg_cron'");
}

sub configure
{
	my ($node, $conf) = @_;

	$node->append_conf('postgresql.conf', $conf);
	$node->restart;
	IdemTest::poll(
		$node, q{
		SELECT EXISTS (SELECT FROM pg_stat_activity
					   WHERE backend_type = 'idem_inbox launcher'
						 AND state = 'idle')})
	  if $conf =~ /preload.*idem_inbox/;
	return;
}

# Installs what the page takes for granted.
sub prepare_database
{
	my ($node, $database, $file, @examples) = @_;

	$node->safe_psql('postgres', "CREATE DATABASE $database");
	if ($file eq 'docs/portable.md')
	{
		$node->safe_psql($database,
			"CREATE ROLE app; CREATE SCHEMA inbox; SET search_path = inbox;\n"
			  . slurp_file("$top/portable/idem_inbox.sql"));
		return unless pg_cron_is_available($node);
		configure($node,
			"shared_preload_libraries = pg_cron\ncron.database_name = $database\n"
			  . 'cron.use_background_workers = on');
		$node->safe_psql($database, 'CREATE EXTENSION pg_cron');
	}
	elsif (!grep { ($_->{sql} // '') =~ /CREATE EXTENSION .*idem_inbox/ } @examples)
	{
		$node->safe_psql($database, 'CREATE EXTENSION idem_inbox');
	}
	return;
}

# Runs the examples of a file on a server of their own.
sub run_file
{
	my ($file) = @_;
	my @examples = examples_of($file) or return;
	my $node = IdemTest::new_node(
		$file =~ s/\W/_/gr,
		extension => 0,
		conf => [
			# its transactions would make steps wait
			'autovacuum = off',
			# what readers get, unlike the other tests
			'idem_inbox.lone_claim = warning', 'idem_inbox.lease = 5min'
		]);
	my $database = 'bookstore';
	my %sessions;

	prepare_database($node, $database, $file, @examples);
	foreach my $example (@examples)
	{
		my $where = $example->{where};

	  SKIP:
		{
			skip "$where: pg_cron is not installed", 1
			  if ($example->{conf} // $example->{sql}) =~ /cron/
			  && !pg_cron_is_available($node);

			if ($example->{conf})
			{
				end_session($_) foreach values %sessions;
				%sessions = ();
				configure($node, $example->{conf});
				next;
			}

			my $session = $sessions{ $example->{session} } //=
			  start_session($node, $database);
			my $output = run_block($session, $example->{sql}, $example->{terse});

			if (defined $example->{output})
			{
				is_shown($output, $example->{output}, "$where prints this");
			}
			else
			{
				unlike($output, qr/^(ERROR|FATAL|WARNING)/m, "$where succeeds");
			}
		}
	}
	end_session($_) foreach values %sessions;
	$node->stop;
	return;
}

#
# The reference
#
my $readme = slurp_file("$top/README.md");
my $reference = slurp_file("$top/docs/reference.md");
my $in_extension = q{
	FROM pg_depend d JOIN pg_extension e ON d.refobjid = e.oid
	WHERE e.extname = 'idem_inbox' AND d.deptype = 'e'
	  AND d.refclassid = 'pg_extension'::regclass};

# A function as docs/reference.md writes it; a procedure's INOUT is a result.
sub signature
{
	my ($name, $arguments, $result, $is_set) = @_;
	my (@in, @out);

	foreach my $argument (split /, /, $arguments)
	{
		$argument =~ s/^IN //;
		$argument =~ s/timestamp with time zone/timestamptz/;
		$argument =~ s/integer/int/;
		$argument =~ s/boolean/bool/;
		$argument =~ s/ DEFAULT NULL::idem_omitted/ = omitted/;
		$argument =~ s/ DEFAULT NULL::[a-z \[\]]+/ = NULL/;
		$argument =~ s/ DEFAULT / = /;
		$argument =~ s/'::interval/'/;
		if ($argument =~ s/^(?:IN)?OUT //) { push @out, $argument =~ s/ = NULL$//r }
		else { push @in, $argument }
	}
	$result =~ s/timestamp with time zone/timestamptz/;
	$result =~ s/^TABLE/setof /;
	$result =~ s/integer/int/;
	$result =~ s/boolean/bool/;
	$result = ($is_set eq 't' ? 'setof ' : '') . '(' . join(', ', @out) . ')'
	  if @out;
	return "$name(" . join(', ', @in) . ')' . ($result ne '' ? " \xe2\x86\x92 $result" : '');
}

sub check_reference
{
	my ($node) = @_;

	# Not the message id's type and operators, nor triggers.
	my @functions = map { signature(split /\|/, $_) } split /\n/,
	  $node->safe_psql(
		'postgres', qq{
		SELECT proname, pg_get_function_arguments(p.oid),
			   pg_get_function_result(p.oid), proretset
		FROM pg_proc p
		WHERE oid IN (SELECT objid $in_extension
					  AND d.classid = 'pg_proc'::regclass)
		  AND prorettype <> 'trigger'::regtype
		  AND proname !~ '^idem_message_id|^text\$'});

	# Internal functions are listed by name, all others with their signature.
	my ($section) = $reference =~ /^## Internal functions\n(.*?)^## /ms;
	foreach my $name ($section =~ /`(idem_[\w*]+)`/g)
	{
		my $pattern = $name =~ s/\*/\\w+/r;
		my $before = @functions;

		@functions = grep { !/^$pattern\(/ } @functions;
		cmp_ok(scalar @functions, '<', $before, "$name exists");
	}
	my @shown = $reference =~ /^\*\*`(\w+\(.*)`\*\*$/mg;
	is_deeply([ sort @shown ], [ sort @functions ],
		'the reference lists the functions');

	($section) = slurp_file("$top/docs/monitoring.md") =~ /^## Health checks\n(.*?)^## /ms;
	is( join("\n", sort $section =~ /^\| `(\w+)` \|/mg),
		$node->safe_psql('postgres', 'SELECT "check" FROM idem_health() ORDER BY 1'),
		'docs/monitoring.md lists the health checks');

	my $settings = $node->safe_psql(
		'postgres', q{
		SELECT idem_version() \g /dev/null
		SELECT format('%s |%s |%s | %s', name,
					  ' ' || nullif(current_setting(name), ''),
					  ' ' || unit, context)
		FROM pg_settings WHERE name LIKE 'idem_inbox.%'});
	@shown = map { s/`//gr }
	  $reference =~ /^\| (`idem_inbox\.\w+` \|.*?\|.*?\|.*?) \|/mg;
	is(join("\n", sort @shown), join("\n", sort split /\n/, $settings),
		'the reference lists the settings');

	my $relations = $node->safe_psql(
		'postgres', qq{
		SELECT c.relname FROM pg_class c
		WHERE c.relkind IN ('r', 'v', 'f')
		  AND c.oid IN (SELECT objid $in_extension
						AND d.classid = 'pg_class'::regclass)});
	($section) = $reference =~ /^## Views and tables\n(.*)/ms;
	@shown = map { /`(\w+)`/g } $section =~ /^\| (`.*?) \|/mg;
	is(join("\n", sort @shown), join("\n", sort split /\n/, $relations),
		'the reference lists the views and tables');

	my $outcomes = $node->safe_psql('postgres',
		'SELECT unnest(enum_range(NULL::idem_outcome))');
	($section) = $readme =~ /^## Outcomes\n(.*?)^## /ms;
	@shown = $section =~ /^\| `(\w+)` \|/mg;
	is(join("\n", @shown), $outcomes, 'the README lists the outcomes');
	return;
}

sub prose_of
{
	my ($path) = @_;

	return slurp_file($path) =~ s/^```.*?^```$//msgr;
}

# Whether the file that a link names exists, and has the heading.
sub link_resolves
{
	my ($file, $link) = @_;
	my ($target, $anchor) = split /#/, $link;
	my $path = "$top/" . ($target eq '' ? $file : $file =~ s{[^/]+$}{$target}r);

	return 0 unless -e $path;
	return 1 unless defined $anchor;
	return scalar grep { $anchor eq lc($_) =~ s/[^\w\- ]//gr =~ s/ /-/gr }
	  prose_of($path) =~ /^#+ (.*)$/mg;
}

sub check_links
{
	my ($file) = @_;
	my @broken = grep { !m{^https://} && !link_resolves($file, $_) }
	  prose_of("$top/$file") =~ /\]\(([^)]+)\)/g;

	is(join(' ', @broken), '', "the links in $file resolve");
	return;
}

# The project's Markdown files, without those that builds leave behind.
sub pages
{
	my @pages = glob("$top/*.md");

	find(
		sub {
			$File::Find::prune = /^(node_modules|bin|obj|packages|target)$/;
			push @pages, $File::Find::name if /\.md$/;
		},
		map { "$top/$_" } qw(docs examples clients));
	return map { s{^\Q$top\E/}{}r } sort @pages;
}

sub check_targets
{
	my ($file) = @_;
	my %targets = map { $_ => 1 } qw(clean install installcheck);
	my ($own) = slurp_file("$top/Makefile") =~ /^own_targets = ((?:.*\\\n)*.*)$/m;

	$targets{$_} = 1 foreach $own =~ /([a-z0-9-]+)/g;
	my @wrong = grep { !$targets{$_} }
	  prose_of("$top/$file") =~ /`make +([a-z][a-z0-9-]*)/g,
	  map { $_->[2] =~ /^make +([a-z][a-z0-9-]*)/mg }
	  grep { $_->[0] eq 'sh' } blocks_of($file);
	is(join(' ', @wrong), '', "the make targets in $file exist");
	return;
}

foreach my $file (pages())
{
	check_links($file);
	check_targets($file);
	run_file($file);
}
is(join(' ', grep { m{^docs/} && index($readme, "($_)") < 0 } pages()),
	'', 'the README links every page of docs/');

my $node = IdemTest::new_node('reference',
	preload => 1,
	conf => [ 'idem_inbox.lone_claim = warning', 'idem_inbox.lease = 5min' ]);
check_reference($node);
$node->stop;

done_testing();
