"""All that depends on undocumented behavior of confluent-kafka. The Kafka page lists versions."""
import gc
from contextlib import suppress
from operator import methodcaller
from typing import Any

from ..messages.log import log

GROUP_METADATA_V2 = b"CGMDv2:"


def read_headers(record: Any) -> list[tuple[str, bytes | None]] | None:
    """Returns None if they cannot be read. Needed until the client decodes names leniently."""
    # The client can return with an exception pending. A direct call misses that once the
    # interpreter has optimized it.
    read = methodcaller("headers")
    with suppress(UnicodeDecodeError, SystemError):
        if not read(record):
            return []
    # If a name is not UTF-8, only a record's first call fails, and that may have been an earlier
    # one. The client keeps the list, with a NULL pointer in place of that name.
    # Reading one would crash the interpreter. get_referents() leaves them out, so it shows what is
    # safe to read, whatever another version of the client has left unfilled.
    with suppress(UnicodeDecodeError, SystemError):
        pairs = read(record)
        if pairs and len(gc.get_referents(pairs)) == len(pairs):
            parts = [gc.get_referents(pair) for pair in pairs]
            if all(any(isinstance(part, bytes | None) for part in each) for each in parts):
                return [pair if len(each) == 2 else ("\ufffd", each[0])
                        for pair, each in zip(pairs, parts, strict=True)]
    log.error("this version of confluent-kafka cannot read the headers at offset %d of %s [%d],"
              " because a name is not UTF-8", record.offset(), record.topic(), record.partition())
    return None


def has_joined(client: Any) -> bool:
    """Whether the member has a generation. Needed until the client reports an empty assignment."""
    data = client.consumer_group_metadata()
    if not data.startswith(GROUP_METADATA_V2):
        log.warning("this version of confluent-kafka does not tell whether the consumer has joined"
                    " its group, so it counts as ready")
        return True
    return memoryview(data.removeprefix(GROUP_METADATA_V2)[:4]).cast("i")[0] > 0
