/*-------------------------------------------------------------------------
 *
 * format.c
 *	  The hash, the order and the checksum of packed records.
 *
 *-------------------------------------------------------------------------
 */
#include "core/history/codec.h"

#include "port/pg_crc32c.h"

/* The finalizer of SplitMix64. */
uint64
idem_mix(uint64 value)
{
	value = (value ^ (value >> 30)) * UINT64CONST(0xbf58476d1ce4e5b9);
	value = (value ^ (value >> 27)) * UINT64CONST(0x94d049bb133111eb);
	return value ^ (value >> 31);
}

/* PostgreSQL's own hash functions depend on byte order. */
int64
idem_key_hash(int32 consumer_id, IdemBytes id)
{
	uint64		hash = idem_mix((uint64) (uint32) consumer_id << 32 | id.length);

	for (uint32 i = 0; i < id.length; i += sizeof(uint64))
		hash = idem_mix(hash ^ read_word(id.data + i, id.length - i));
	return (int64) (hash >> 1);
}

/* A number that never decreases from one id to a later one. */
int64
idem_id_prefix(IdemBytes id)
{
	return (int64) read_word(id.data, id.length);
}

/* The order of records in a segment; 0 if they have the same key. */
int
idem_packed_compare(const IdemPacked *a, const IdemPacked *b)
{
	if (a->hash != b->hash)
		return a->hash < b->hash ? -1 : 1;
	if (a->consumer_id != b->consumer_id)
		return a->consumer_id < b->consumer_id ? -1 : 1;
	if (a->id.length != b->id.length)
		return a->id.length < b->id.length ? -1 : 1;
	return memcmp(a->id.data, b->id.data, a->id.length);
}

/* CRC-32C of the numbers that identify a row, followed by its data. */
uint32
idem_checksum(const int64 *numbers, int count, const char *data, Size length)
{
	pg_crc32c	crc;

	INIT_CRC32C(crc);
	for (int i = 0; i < count; i++)
	{
		uint64		number = pg_hton64((uint64) numbers[i]);

		COMP_CRC32C(crc, &number, sizeof(number));
	}
	COMP_CRC32C(crc, data, length);
	FIN_CRC32C(crc);
	return crc;
}
