"""Takes orders from a batch of SQS messages, as the function sqs.handler of AWS Lambda.

Turn on ReportBatchItemFailures, or Lambda deletes the failed messages too. Give the queue a
dead-letter queue for those that keep failing.
"""
import asyncio
import json
import logging
from typing import Any

from shop import process

# The pool's connections belong to one event loop, and asyncio.run() would start another each time.
runner = asyncio.Runner()


async def process_batch(records: list[dict[str, Any]]) -> list[str]:
    """Gives each message a transaction of its own, and returns those to deliver again."""
    failures, failed_groups = [], set()
    for record in records:
        # In a FIFO queue, a message must not overtake a failed one of its group.
        group = record["attributes"].get("MessageGroupId", record["messageId"])
        if group not in failed_groups:
            try:
                # The producer's id, because SQS gives a new one to a message that is sent twice.
                await process(json.loads(record["body"])["id"], record["body"].encode())
                continue
            except Exception:
                logging.exception("message %s has failed", record["messageId"])
                failed_groups.add(group)
        failures.append(record["messageId"])
    return failures


def handler(event: dict[str, Any], _context: object) -> dict[str, list[dict[str, str]]]:
    failures = runner.run(process_batch(event["Records"]))
    return {"batchItemFailures": [{"itemIdentifier": failure} for failure in failures]}
