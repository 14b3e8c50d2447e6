/*-------------------------------------------------------------------------
 *
 * block.c
 *	  The fuzz target for blocks of packed records.
 *
 *-------------------------------------------------------------------------
 */
#include "core/history/format.h"

#include "fuzz.h"

#define MAX_PER_RUN 16
#define MAX_SEARCHES 40

static const IdemBlockHeader header = {7, 0, IDEM_LAST_HASH, 1000000};

static bool
same_bytes(IdemBytes a, IdemBytes b)
{
	if (a.data == NULL || b.data == NULL)
		return a.data == b.data;
	return a.length == b.length && memcmp(a.data, b.data, a.length) == 0;
}

static bool
same_record(const IdemPacked *a, const IdemPacked *b)
{
	return idem_packed_compare(a, b) == 0 && a->attempt == b->attempt &&
		a->received_at == b->received_at && a->completed_at == b->completed_at &&
		a->retained_from == b->retained_from &&
		same_bytes(a->fingerprint, b->fingerprint) && same_bytes(a->result, b->result);
}

static IdemBytes
bytes_of(const StringInfoData *string)
{
	IdemBytes	bytes = {string->data, (uint32) string->len};

	return bytes;
}

/* Make a block, and copy it to where ASan sees a read beyond its end. */
static IdemBytes
finish(IdemBytes runs)
{
	bytea	   *block = idem_encode_block(&header, runs);
	IdemBytes	bytes = {NULL, VARSIZE(block) - VARHDRSZ};
	char	   *copy = malloc(bytes.length);

	check(copy != NULL, "there is memory");
	bytes.data = memcpy(copy, VARDATA(block), bytes.length);
	return bytes;
}

static bool
is_damaged(IdemBytes block)
{
	IdemCodec	reader;

	idem_decode_start(&reader, &header, block);
	while (idem_decode_record(&reader) != NULL)
		continue;
	return reader.damaged;
}

/* A search has to agree with a scan, which has found this record. */
static void
check_search(IdemBytes block, const IdemPacked *record, int64 hash)
{
	IdemPacked	key = *record;
	IdemCodec	reader;
	IdemPacked *found;

	key.hash = hash;
	idem_decode_start(&reader, &header, block);
	found = idem_decode_find(&reader, &key);
	check(found != NULL && same_record(record, found), "a search finds what a scan does");
	idem_decode_end(&reader);
}

/*
 * Encode the records that can be read from a block, in compressed runs of the
 * given number.  A run's position stands for its last hash.
 */
static IdemBytes
rewrite(IdemBytes block, int per_run)
{
	IdemCodec	reader;
	IdemCodec	writer;
	IdemPacked *record;
	StringInfoData records;
	StringInfoData runs;
	int			count = 0;

	initStringInfo(&records);
	initStringInfo(&runs);
	idem_decode_start(&reader, &header, block);
	check(!reader.damaged, "a right checksum is accepted");
	idem_encode_start(&writer, header.origin, &records);
	while ((record = idem_decode_record(&reader)) != NULL)
	{
		check(record->id.length >= 2 && record->id.length <= IDEM_MAX_PACKED_ID,
			  "an id has a possible length");
		check(idem_key_hash(record->consumer_id, record->id) >= 0, "a hash is not negative");
		idem_encode_record(&writer, record, &records);
		if (++count % per_run == 0)
		{
			idem_encode_run(bytes_of(&records), count / per_run - 1, true, &runs);
			idem_encode_start(&writer, header.origin, &records);
		}
	}
	if (records.len > 0)
		idem_encode_run(bytes_of(&records), count / per_run, true, &runs);
	return finish(bytes_of(&runs));
}

/* Whether none of the first records of a run has this key. */
static bool
is_new(IdemPacked *earlier, int count, const IdemPacked *record)
{
	for (int i = 0; i < count; i++)
	{
		if (idem_packed_compare(&earlier[i], record) == 0)
			return false;
	}
	return true;
}

/* Read runs that have the right checksum, whatever else is wrong with them. */
static void
try_runs(IdemBytes runs)
{
	int			per_run = 1 + runs.length % MAX_PER_RUN;
	IdemBytes	blocks[2];
	IdemPacked	earlier[MAX_PER_RUN];
	IdemPacked	absent = {.id = {"\1absent", 7},.hash = runs.length};
	IdemCodec	first;
	IdemCodec	second;
	IdemPacked *record;

	blocks[0] = finish(runs);
	blocks[1] = rewrite(blocks[0], per_run);

	idem_decode_start(&first, &header, blocks[0]);
	(void) idem_decode_find(&first, &absent);

	idem_decode_start(&first, &header, blocks[0]);
	idem_decode_start(&second, &header, blocks[1]);
	for (int i = 0; (record = idem_decode_record(&first)) != NULL; i++)
	{
		const IdemPacked *again = idem_decode_record(&second);

		check(again != NULL && same_record(record, again), "a record comes back as it was");
		if (i >= MAX_SEARCHES)
			continue;
		if (is_new(earlier, i % per_run, record))
			check_search(blocks[1], record, i / per_run);
		earlier[i % per_run] = *record;
		earlier[i % per_run].id.data = memcpy(palloc(record->id.length), record->id.data, record->id.length);
	}
	check(idem_decode_record(&second) == NULL && !second.damaged, "nothing else comes back");

	unconstify(char *, blocks[1].data)[runs.length % blocks[1].length] ^= 1;
	check(is_damaged(blocks[1]), "a changed bit is noticed");

	free(unconstify(char *, blocks[0].data));
	free(unconstify(char *, blocks[1].data));
}

/* The input is tried as a block, as the runs of version 2, and as the records of version 1. */
void
fuzz_block(const uint8_t *data, size_t size)
{
	IdemBytes	input = {(const char *) data, (uint32) size};
	StringInfoData run;

	(void) is_damaged(input);
	try_runs(input);

	initStringInfo(&run);
	idem_encode_run(input, IDEM_LAST_HASH, false, &run);
	try_runs(bytes_of(&run));
}
