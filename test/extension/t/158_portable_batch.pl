# The fast path of the portable idem_claim_many() leaves the same outcomes, records
# and ledger as its loop.  A max_wait forces the loop.
#
# Subject: portable
# Depth: quick

use strict;
use warnings;

use FindBin;
use lib "$FindBin::RealBin/../../support";
use IdemPortable;
use IdemTest qw(bare_claims);
use Test::More;

my $node = IdemTest::new_node('main', extension => 0, conf => [ 'log_statement = none', 'log_min_messages = fatal' ]);
IdemPortable::install($node, 'postgres');
$node->safe_psql('postgres', q{
	SELECT idem_register('a "b", {c}'), idem_register('renewed', renew => true);
	SELECT idem_claim('done' || i, name, 'x'), idem_claim('bare' || i, name), idem_begin('begun' || i, name),
		   idem_receive('stored' || i, name, 'body'), idem_dead('dead' || i, name, 'reason')
	FROM idem_consumer, generate_series(0, 3) i;
	UPDATE idem_record SET received_at = received_at - interval '20 days'
	WHERE isfinite(completed_at) AND message_id ~ '[01]$';		-- due for renewal
	UPDATE idem_setting SET require_finish = true;

	-- What a batch leaves behind, which is then rolled back, and whether it took the fast path.
	CREATE FUNCTION trace(ids text[], consumer text, fingerprints bytea[], max_wait interval, OUT state text, OUT fast bool)
	LANGUAGE plpgsql AS $$
	DECLARE
		ledger text := 'idem.s' || to_hex(hashtext('public'));
	BEGIN
		state := ARRAY(SELECT idem_claim_many(ids, consumer, fingerprints, max_wait));
		fast := count(*) > 1 AND count(DISTINCT (xmin, cmin)::text) = 1 FROM idem_record WHERE written_at = now();
		state := concat_ws('|', state,
			ARRAY(SELECT coalesce(current_setting(ledger || part, true), '') FROM unnest('{"",_keys,_keys1,_keys2}'::text[]) part),
			ARRAY(SELECT (name, message_id, claim_number, attempt, fingerprint, received_at >= now(),
						  completed_at = received_at, written_at = now())
				  FROM idem_record JOIN idem_consumer USING (consumer_id) ORDER BY 1),
			ARRAY(SELECT (message_id, fingerprint, deliveries) FROM idem_quarantine ORDER BY 1));
		state := concat_ws('|', state, idem_claim('later', consumer), idem_finish());
		RAISE SQLSTATE 'ID000';
	EXCEPTION WHEN OTHERS THEN
		state := concat(state, SQLSTATE);
	END $$});

is( $node->safe_psql('postgres', q{
	SELECT setseed(0.5) \g /dev/null
	SELECT count(*) FILTER (WHERE a.state <> b.state), count(*) FILTER (WHERE a.fast) > 50, bool_or(b.fast)
	FROM (SELECT array_agg(id) AS ids, CASE WHEN batch % 2 = 0 THEN array_agg(fingerprint) END AS fingerprints,
				 CASE WHEN batch % 3 = 0 THEN 'renewed' WHEN batch % 10 = 1 THEN 'unknown' ELSE 'a "b", {c}' END AS consumer
		  FROM (SELECT batch, ('{new,New,NULL," ,{}","\"\\\\",done,bare,begun,stored,dead}'::text[])[1 + floor(10 * random() ^ 2)],
					   ('{x,NULL,y,""}'::bytea[])[1 + floor(3.05 * random() ^ 2)], floor(4 * random())
				FROM generate_series(1, 400) batch, generate_series(0, batch % 7 / 2 + 1)) e(batch, kind, fingerprint, n),
			   concat(kind, n) id
		  GROUP BY batch) batch,
		 trace(ids, consumer, fingerprints, NULL) a, trace(ids, consumer, fingerprints, '1 h') b}),
	'0|t|f', 'random batches');

foreach my $size (999, 1000, 1001, 2001)
{
	is( $node->safe_psql('postgres', qq{
		SELECT a.state = b.state, a.fast, a.state LIKE '%ID000'
		FROM (SELECT array_agg(md5(i::text)) || text 'done1' FROM generate_series(1, $size) i) batch(ids),
			 trace(ids, 'a "b", {c}', NULL, NULL) a, trace(ids, 'a "b", {c}', NULL, '1 h') b}),
		't|t|t', "$size new messages and a duplicate");
}

foreach my $start ('', 'SET CONSTRAINTS ALL IMMEDIATE;')
{
	my $batch = "SET idem.require_finish = on; BEGIN; $start SELECT FROM idem_claim_many(ARRAY[gen_random_uuid(), gen_random_uuid()], 'renewed');";

	like(($node->psql('postgres', "$batch COMMIT"))[2], qr/did not complete 2 claims/, "$start the guard refuses an open batch");
	is(($node->psql('postgres', "$batch SELECT idem_complete(); COMMIT"))[2], '', "$start it lets a completed one pass");
}

# Above READ COMMITTED, a duplicate in the snapshot may have been forgotten since.
my $session = $node->background_psql('postgres');
$session->query_safe('BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT');
$node->safe_psql('postgres', q{SELECT idem_forget('done2', 'renewed')});
is($session->query_safe(q{SELECT outcome FROM idem_claim_many('{done2,done3}'::text[], 'renewed')}),
	"claimed\nduplicate", 'an old snapshot does not decide a batch');
$session->quit;

$node->stop;
done_testing();
