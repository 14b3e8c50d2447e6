<?php
// Processes a message once with Doctrine. Tested with ORM 2.14 and DBAL 3.6; it needs the driver pdo_pgsql.
//
//     once($connection, $ormConfiguration, $messageId, fn (EntityManager $em) => $em->persist(new Invoice($order)));
//
// Acknowledge the message after once() has returned. The work must neither end the transaction nor
// call idem_complete(). It must use only the entity manager that it is given, and that manager's
// repositories. A shared manager would flush a failed message's entities with the next message.
//
// Inside a transaction of yours, once() takes a savepoint, so acknowledge only after your commit.
// Call setNestTransactionsWithSavepoints(true) before you begin that transaction, or once() fails.
declare(strict_types=1);

use Doctrine\DBAL\Connection;
use Doctrine\DBAL\Exception\DriverException;
use Doctrine\ORM\Configuration;
use Doctrine\ORM\EntityManager;

// The work has ended its transaction, and its later writes may have committed. Do not repeat the message.
final class LostClaim extends RuntimeException {
}

function once(Connection $db, Configuration $orm, string $id, Closure $work): void {
    if (!$db->getNestTransactionsWithSavepoints()) {
        $db->setNestTransactionsWithSavepoints(true);
    }
    $level = $db->getTransactionNestingLevel();
    try {
        // A stray commit() or rollBack() in the work ends only the second level, so all of it can be undone.
        $db->beginTransaction();
        $db->beginTransaction();
        $outcome = $db->fetchOne("SELECT inbox.idem_claim(?::text, 'billing')::text", [$id]);
        if ($outcome === 'claimed') {
            $em = new EntityManager($db, $orm);
            $work($em);
            // Without the transaction, flush() would commit the entities alone.
            if ($db->getTransactionNestingLevel() !== $level + 2 || !$db->getNativeConnection()->inTransaction()) {
                throw new LostClaim("message $id has lost its claim");
            }
            $em->flush();
            if (!completeClaim($db, $id)) {
                throw new LostClaim("message $id has lost its claim");
            }
        } elseif ($outcome !== 'duplicate') {
            throw new RuntimeException("message $id is $outcome");
        }
        $db->commit();
        $db->commit();
    } catch (Throwable $error) {
        rollBackTo($db, $level);
        throw $error;
    }
}

function completeClaim(Connection $db, string $id): bool {
    try {
        return $db->fetchOne("SELECT inbox.idem_complete(?::text, 'billing')", [$id]);
    } catch (DriverException $error) {
        return $error->getSQLState() === 'P0002' ? false : throw $error;
    }
}

function rollBackTo(Connection $db, int $level): void {
    try {
        while ($db->getTransactionNestingLevel() > $level) {
            $db->rollBack();
        }
    } catch (Exception) {
        $db->close(); // The whole transaction is gone. The next statement reconnects.
    }
}
