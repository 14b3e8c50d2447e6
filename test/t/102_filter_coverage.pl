# A filter never denies a key that its table can hold, and idem_check() notices
# if one does.

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../lib";
use IdemTest;
use PostgreSQL::Test::Cluster;
use PostgreSQL::Test::Utils;
use Test::More;

my $node = IdemTest::new_node('main', conf => ['autovacuum = off'], init => { no_data_checksums => 1 });
my $state = 'SELECT state FROM idem_filter_rows() WHERE generation = 1';
my $id = q{i || repeat('x', 1000)};

sub sql
{
	my ($query) = @_;
	return $node->safe_psql('postgres', $query);
}

sub build_until
{
	my ($wanted) = @_;

	for (1 .. 20)
	{
		return if sql($state) eq $wanted;
		sql('SELECT idem_maintain()');
	}
	die "the filter did not become $wanted";
}

# Fills the first generation and seals it.
sub seal
{
	my ($setup) = @_;

	sql(qq{
		DROP EXTENSION idem_inbox; CREATE EXTENSION idem_inbox; $setup;
		SELECT count(idem_claim($id, 'c')) FROM generate_series(1, 50) i;
		SELECT idem_finish((SELECT jsonb_agg(md5(j::text)) FROM generate_series(1, 60) j))
		FROM generate_series(51, 100) i WHERE idem_claim($id, 'c') = 'claimed';
		SELECT idem_maintain();
		UPDATE idem_ring SET current_age = '1 year'});
	build_until('collecting');
	return;
}

sub none_denied
{
	my ($name) = @_;

	is(sql("SELECT count(*) FROM generate_series(1, 100) i WHERE idem_claim($id, 'c') = 'duplicate'"), 100, $name);
	is(sql('SELECT count(*) FROM idem_check()'), 0, "$name: idem_check agrees");
	return;
}

seal('');
sql('UPDATE idem_ring SET horizon = pg_current_xact_id()');
sql("BEGIN; SELECT idem_forget($id, 'c') FROM generate_series(1, 9) i; SELECT idem_maintain(); ROLLBACK");
is(sql($state), 'ready', 'a step that was rolled back has finished the filter');
none_denied('rows that the builder had deleted');

foreach my $storage ('EXTENDED', 'EXTERNAL')
{
	seal("ALTER TABLE idem_generation_1 ALTER message_id SET STORAGE $storage, ALTER detail SET STORAGE MAIN, SET (toast_tuple_target = 128)");
	build_until('ready');
	none_denied("ids with storage $storage");
}

foreach my $rewrite ('VACUUM FULL idem_generation_1', 'CLUSTER idem_generation_1 USING idem_generation_1_pkey')
{
	sql($rewrite);
	none_denied($rewrite);
	build_until('ready');
	none_denied("$rewrite, rebuilt");
}

sub overwrite_filter
{
	my ($offset, $bytes) = @_;
	my $path = $node->data_dir . '/' . sql(q{SELECT pg_relation_filepath('idem_generation_1_filter')});

	$node->stop;
	open my $file, '+<:raw', $path or die "$path: $!";
	seek $file, $offset, 0;
	print {$file} $bytes;
	close $file or die "$path: $!";
	$node->start;
	return;
}

# Clear every bit.
overwrite_filter(8192 + 64, "\0" x (8192 - 64));
is(sql('SELECT count(*) FROM idem_check()'), 100, 'idem_check finds every denial');
is(sql('BEGIN; DELETE FROM idem_generation_1; SELECT count(*) FROM idem_check(); ROLLBACK'),
	100, 'even of rows that its own snapshot cannot see');

# Release 1.0 could leave such a filter; its metapage has version 1.
overwrite_filter(28, pack('L', 1));
none_denied('a filter of release 1.0 is not trusted');
build_until('ready');
none_denied('and is repaired by maintenance');

sql(q{
	DROP INDEX idem_generation_1_filter;
	CREATE INDEX idem_generation_1_filter ON idem_generation_1
		USING idem_filter (consumer_id, message_id) WHERE attempt = 1});
sql('SELECT idem_maintain()') for 1 .. 5;
none_denied('a partial index is not used as the filter');

# The catalog scan functions would ignore the index of unfinished records.
{
	local $ENV{PGOPTIONS} = '-c ignore_system_indexes=on';

	sql(q{UPDATE idem_ring SET previous_age = '1 year';} . 'SELECT idem_maintain();' x 5);
	is(sql('SELECT count(*) FROM idem_inbox'), 0, 'ignore_system_indexes does not stop expiry');
}

$node->stop;
done_testing();
