/*-------------------------------------------------------------------------
 *
 * block.c
 *	  The fuzz target for blocks of packed records.
 *
 *-------------------------------------------------------------------------
 */
#include "history/format.h"

#include "fuzz.h"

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

/* Finish a block, and copy it to where ASan sees a read beyond its end. */
static IdemBytes
finish(StringInfo block)
{
	IdemBytes	bytes = {NULL, (uint32) block->len};
	char	   *copy = malloc(block->len);

	check(copy != NULL, "there is memory");
	idem_encode_finish(&header, block);
	bytes.data = memcpy(copy, block->data, block->len);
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

/* Encode the records that can be read from a block. */
static IdemBytes
rewrite(IdemBytes block)
{
	IdemCodec	reader;
	IdemCodec	writer;
	IdemPacked *record;
	StringInfoData copy;

	initStringInfo(&copy);
	idem_decode_start(&reader, &header, block);
	check(!reader.damaged, "a right checksum is accepted");
	idem_encode_start(&writer, header.origin, &copy);
	while ((record = idem_decode_record(&reader)) != NULL)
	{
		check(record->id.length >= 2 && record->id.length <= IDEM_MAX_PACKED_ID,
			  "an id has a possible length");
		check(idem_key_hash(record->consumer_id, record->id) >= 0, "a hash is not negative");
		idem_encode_record(&writer, record, &copy);
	}
	return finish(&copy);
}

/* The input is a block's records, and gets the right checksum. */
void
fuzz_block(const uint8_t *data, size_t size)
{
	IdemBytes	input = {(const char *) data, (uint32) size};
	IdemBytes	blocks[2];
	IdemCodec	first;
	IdemCodec	second;
	IdemPacked *record;
	StringInfoData block;

	(void) is_damaged(input);

	initStringInfo(&block);
	idem_encode_start(&first, header.origin, &block);
	appendBinaryStringInfo(&block, input.data, (int) size);
	blocks[0] = finish(&block);
	blocks[1] = rewrite(blocks[0]);

	idem_decode_start(&first, &header, blocks[0]);
	idem_decode_start(&second, &header, blocks[1]);
	while ((record = idem_decode_record(&first)) != NULL)
	{
		const IdemPacked *again = idem_decode_record(&second);

		check(again != NULL && same_record(record, again), "a record comes back as it was");
	}
	check(idem_decode_record(&second) == NULL && !second.damaged, "nothing else comes back");

	unconstify(char *, blocks[1].data)[size % blocks[1].length] ^= 1;
	check(is_damaged(blocks[1]), "a changed bit is noticed");

	free(unconstify(char *, blocks[0].data));
	free(unconstify(char *, blocks[1].data));
}
