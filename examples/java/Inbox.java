import static java.lang.System.Logger.Level.WARNING;
import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.sql.*;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import java.util.stream.Stream;

/**
 * Gives each message one effect, by following idem_inbox's docs/sql/protocol.md.
 * Copy this file. It needs Java 17 and PostgreSQL's JDBC driver, and works with any broker.
 */
public final class Inbox implements AutoCloseable {
    /** Every try of a message gets the same content. */
    public record Message(String id, byte[] body, Map<String, String> headers) {
        public Message {
            body = body == null ? new byte[0] : body.clone(); // NULL would never be retried
            var storable = new HashMap<String, String>();
            headers.forEach((name, value) -> {
                if (value != null && isStorable(name) && !name.startsWith("$idem_")) {
                    storable.put(name, value.replace('\0', '\uFFFD'));
                }
            });
            headers = Map.copyOf(storable);
        }

        @Override
        public byte[] body() {
            return body.clone();
        }
    }

    /** Runs on several threads at once. It must not commit, roll back or close the connection. */
    public interface Handler {
        void handle(Connection tx, Message message) throws Exception;
    }

    /** Throw this to park a message at once, because a retry would fail too. */
    public static class InvalidMessage extends RuntimeException {
        private static final long serialVersionUID = 1;

        public InvalidMessage(String reason) {
            super(reason);
        }
    }

    public static final class Options {
        /** The inbox's schema, or null if it is on the search path. */
        public String schema;
        /** How many deliveries are handled at once. */
        public int slots = 10;
        /** How many stored messages are handled at once, in addition. */
        public int retrySlots = 4;
        /** For each transaction, including its handler. */
        public Duration timeLimit = Duration.ofSeconds(60);
        /** How long close() lets handlers finish. */
        public Duration grace = Duration.ofSeconds(20);
        /** Whether copies of a message are compared as JSON, instead of byte for byte. */
        public boolean compareAsJson;
    }

    public interface Work<T> {
        T run(Connection tx) throws Exception;
    }

    /** Use JdbcTransactions, unless a framework manages your transactions. */
    public interface Transactions {
        /** Commits if the work returns, and rolls back whatever it throws. */
        <T> T run(Work<T> work) throws Exception;

        /** Makes this statement the transaction's last. If it fails, nothing may commit. */
        void endWith(Connection tx, String statement) throws SQLException;

        default void closeIdleConnections() {}
    }

    private static final String BYTES = "inbox.idem_fingerprint(?::bytea)";
    private static final String JSON = "inbox.idem_fingerprint(convert_from(?::bytea, 'UTF8')::jsonb)";
    private static final String SUBSTITUTE = "substitute:";
    private static final System.Logger LOG = System.getLogger(Inbox.class.getName());

    // A transaction that only finds an earlier one's record writes nothing, so its commit would
    // not wait for a synchronous standby, which may still lack that record.
    private static final String AWAIT_STANDBY = """
            DO $$ BEGIN
                IF current_setting('synchronous_standby_names') <> '' THEN
                    PERFORM pg_logical_emit_message(true, 'idem_inbox', '');
                    RAISE SQLSTATE 'ID000';
                END IF;
            EXCEPTION WHEN SQLSTATE 'ID000' THEN END $$""";

    private final Transactions transactions;
    private final String consumer;
    private final Handler handler;
    private final Duration timeLimit, grace;
    private final String prefix, fingerprint, serverLimits;
    private final String claim, claimInOrder, claimRetry, finish;

    private final ExecutorService slots, retrySlots;
    private final ExecutorService transactionThreads = Executors.newCachedThreadPool(Inbox::daemon);
    private final ScheduledExecutorService timer = Executors.newScheduledThreadPool(1, Inbox::daemon);
    private final Map<String, CompletableFuture<Void>> lastOfKey = new ConcurrentHashMap<>();
    private final Semaphore mayRunUnreported = new Semaphore(0);
    private volatile boolean stopping;

    /** Starts retrying the consumer's stored messages. The database need not be up yet. */
    public Inbox(Transactions transactions, String consumer, Handler handler, Options options) {
        if (!isStorable(consumer) || options.slots < 1 || options.retrySlots < 1
                || options.timeLimit.toMillis() < 1) {
            throw new IllegalArgumentException("an inbox needs a consumer's name, slots and a time limit");
        }
        this.transactions = Objects.requireNonNull(transactions);
        this.consumer = consumer;
        this.handler = Objects.requireNonNull(handler);
        timeLimit = options.timeLimit;
        grace = options.grace;
        prefix = options.schema == null ? "" : '"' + options.schema.replace("\"", "\"\"") + "\".";
        fingerprint = options.compareAsJson ? JSON : BYTES;
        // With these, the server releases a message even if this process freezes.
        serverLimits = """
                set_config('statement_timeout', '%1$s', true),
                set_config('idle_in_transaction_session_timeout', '%1$s', true)"""
                .formatted(timeLimit.plusSeconds(1).toMillis());
        claim = sql("SELECT inbox.idem_claim(?::text, ?::text, %s)::text, %s", fingerprint, serverLimits);
        claimInOrder = sql("SELECT inbox.idem_claim_in_order(?::text, ?::text, ?::text, %s)::text, %s",
                fingerprint, serverLimits);
        claimRetry = sql("SELECT inbox.idem_claim_retry(?::text, ?::text)::text, %s", serverLimits);
        // This fails if the handler has swallowed a SQL error, or has ended the transaction and
        // so holds no claim. JDBC's commit() would report success in both cases.
        finish = sql("SELECT 1 / inbox.idem_finish()");

        slots = Executors.newFixedThreadPool(options.slots, Inbox::daemon);
        retrySlots = new ThreadPoolExecutor(options.retrySlots, options.retrySlots, 0, SECONDS,
                new ArrayBlockingQueue<>(1), Inbox::daemon, new ThreadPoolExecutor.DiscardPolicy());
        timer.scheduleWithFixedDelay(this::wakeRetrySlot, 0, 1, SECONDS);
        // After a crash, the broker's redeliveries get time to be stored before the next one.
        timer.schedule(() -> mayRunUnreported.release(), 3, SECONDS);
    }

    /**
     * Acknowledge the message when the result completes normally: it is then processed or stored.
     * The result waits while the database is away, and fails if the inbox is closed first.
     *
     * @param key messages with the same key take effect in the order of these calls; may be null
     * @param redelivered the broker's flag; pass true if you cannot tell
     */
    public CompletionStage<Void> submit(Message message, String key, boolean redelivered) {
        String line = storedKey(key);
        Runnable delivery = () -> deliver(message, line, redelivered);
        var now = CompletableFuture.<Void>completedFuture(null);
        if (line == null) {
            return now.thenRunAsync(delivery, slots);
        }
        var result = lastOfKey.compute(line,
                (unused, previous) -> (previous == null ? now : previous).thenRunAsync(delivery, slots));
        // A failed one stays, so that nothing overtakes it.
        return result.thenRun(() -> lastOfKey.remove(line, result));
    }

    /** Starts nothing new, waits for the grace period at most, and ends the remaining transactions. */
    @Override
    public void close() {
        stopping = true;
        timer.shutdownNow();
        slots.shutdown();
        retrySlots.shutdown();
        long deadline = System.nanoTime() + grace.toNanos();
        try {
            slots.awaitTermination(deadline - System.nanoTime(), TimeUnit.NANOSECONDS);
            retrySlots.awaitTermination(deadline - System.nanoTime(), TimeUnit.NANOSECONDS);
        } catch (InterruptedException interruption) {
            Thread.currentThread().interrupt();
        }
        slots.shutdownNow().forEach(Runnable::run); // which only fails their results
        retrySlots.shutdownNow();
        transactions.closeIdleConnections();
    }

    // Delivering

    private void deliver(Message message, String key, boolean redelivered) {
        refuseIfStopping();
        if (!isStorable(message.id) || message.id.startsWith(SUBSTITUTE)) {
            parkAsSubstitute(message, key, "the id is missing or invalid");
            return;
        }
        // It may be what killed the last process. Once it is stored, its tries are counted.
        if (redelivered && receive(message, key)) {
            return;
        }
        try {
            String outcome = key == null
                    ? process(message, claim, message.id, consumer, message.body)
                    : process(message, claimInOrder, message.id, consumer, key, message.body);
            switch (outcome) {
                case "claimed", "duplicate" -> {}
                case "out_of_order" -> {
                    if (!receive(message, key)) {
                        fail(message, key, new InvalidMessage("it is too large to wait for its turn"));
                    }
                }
                default -> fail(message, key, new IllegalStateException(outcome));
            }
        } catch (ExecutionException failure) {
            fail(message, key, failure.getCause());
        }
    }

    /** One try. Returns the claim's outcome, once the transaction has committed. */
    private String process(Message message, String statement, Object... values) throws ExecutionException {
        return withinTimeLimit(tx -> {
            String outcome = execute(tx, statement, values);
            if (outcome.equals("claimed")) {
                handler.handle(tx, message);
                transactions.endWith(tx, finish);
            } else {
                execute(tx, AWAIT_STANDBY);
            }
            return outcome;
        });
    }

    // Storing

    private boolean receive(Message message, String key) {
        boolean stored = store(message.id, key,
                sql("SELECT inbox.idem_receive(?::text, ?::text, ?::bytea, jsonb_object(?::text[]), %s)",
                        fingerprint),
                message.id, consumer, message.body, flatten(message.headers), message.body);
        wakeRetrySlot();
        return stored;
    }

    private void fail(Message message, String key, Throwable error) {
        LOG.log(WARNING, "message " + printable(message.id) + " failed", error);
        String reason = describe(error);
        // The second call is for a body that should be JSON, and is not.
        if (!storeFailure(message.id, message, key, reason, fingerprint, !isInvalid(error))
                && !storeFailure(message.id, message, key, reason, BYTES, false)) {
            parkAsSubstitute(message, key, reason);
        }
    }

    private void parkAsSubstitute(Message message, String key, String problem) {
        String id = SUBSTITUTE + UUID.randomUUID();
        String reason = "id '" + printable(message.id) + "': " + problem;
        LOG.log(WARNING, "parking " + id + ", " + reason);
        if (storeFailure(id, message, key, reason, BYTES, false)) {
            return;
        }
        // This takes a far larger body, but no headers.
        while (!store(id, key,
                sql("SELECT inbox.idem_dead(?::text, ?::text, ?::text, to_jsonb(encode(?::bytea, 'escape')))"),
                id, consumer, reason, message.body)) {
            pause();
        }
    }

    private boolean storeFailure(
            String id, Message message, String key, String reason, String digest, boolean retry) {
        return store(id, key, sql("""
                SELECT inbox.idem_fail(?::text, ?::text, ?::text, ?::bytea, jsonb_object(?::text[]),
                                       %s, ?::bool)""", digest),
                id, consumer, reason, message.body, flatten(message.headers), message.body, retry);
    }

    /** Repeats the statement until it commits. Returns false if the database refuses its values. */
    private boolean store(String id, String key, String statement, Object... values) {
        while (true) {
            try {
                return withinTimeLimit(tx -> {
                    execute(tx, "SELECT " + serverLimits);
                    execute(tx, statement, values);
                    if (key != null) {
                        execute(tx, sql("SELECT inbox.idem_set_key(?::text, ?::text, ?::text)"),
                                id, consumer, key);
                    }
                    execute(tx, AWAIT_STANDBY);
                    return true;
                });
            } catch (ExecutionException failure) {
                LOG.log(WARNING, "cannot store message " + printable(id) + ": " + describe(failure));
                if (isInvalid(failure)) {
                    return false;
                }
                pause();
            }
        }
    }

    // Retrying

    private record Letter(Message message, boolean hasBody, String reason, boolean wasReported) {}

    private void wakeRetrySlot() {
        retrySlots.execute(() -> {
            try {
                boolean found = true;
                while (found && !stopping) {
                    found = retryNext();
                }
            } catch (ExecutionException | CancellationException failure) {
                LOG.log(WARNING, "cannot retry stored messages: " + describe(failure));
            }
        });
    }

    private boolean retryNext() throws ExecutionException {
        // A letter whose last try was never reported may have killed its process, or may have
        // died with another. Running one of those at a time tells them apart.
        boolean hasPermit = mayRunUnreported.tryAcquire();
        try {
            int maxUnreported = hasPermit ? 1 : 0;
            Letter letter = withinTimeLimit(tx -> take(tx, maxUnreported));
            if (letter == null) {
                return false;
            }
            if (hasPermit && letter.wasReported) {
                hasPermit = false;
                mayRunUnreported.release();
            }
            wakeRetrySlot(); // more may be due
            retry(letter);
            return true;
        } finally {
            if (hasPermit) {
                mayRunUnreported.release();
            }
        }
    }

    /** Takes only one, because a crash counts against every letter that was taken. */
    private Letter take(Connection tx, int maxUnreported) throws SQLException {
        execute(tx, "SELECT " + serverLimits);
        try (PreparedStatement take = tx.prepareStatement(sql("""
                SELECT message_id, body, reason, was_reported,
                       ARRAY(SELECT unnest(ARRAY[key, value]) FROM jsonb_each_text(headers)) AS headers
                FROM inbox.idem_retry_take(?::text, 1, ?::interval, ?::int)"""))) {
            take.setString(1, consumer);
            take.setString(2, timeLimit.plusSeconds(5).toMillis() + " ms");
            take.setInt(3, maxUnreported);
            ResultSet row = take.executeQuery();
            if (!row.next()) {
                return null;
            }
            var headers = new HashMap<String, String>();
            String[] pairs = (String[]) row.getArray("headers").getArray();
            for (int i = 0; i < pairs.length; i += 2) {
                headers.put(pairs[i], pairs[i + 1]);
            }
            byte[] body = row.getBytes("body");
            return new Letter(new Message(row.getString("message_id"), body, headers), body != null,
                    row.getString("reason"), row.getBoolean("was_reported"));
        }
    }

    private void retry(Letter letter) {
        String id = letter.message.id;
        String report = sql("SELECT inbox.idem_fail(?::text, ?::text, ?::text, NULL::bytea,"
                + " jsonb_build_object('$idem_existing', true), retry => ?::bool)");
        // Under a substitute id, the inbox cannot tell whether the work was done before.
        if (id.startsWith(SUBSTITUTE) || !letter.hasBody) {
            LOG.log(WARNING, "parking " + printable(id) + " again: it lacks its own id or its body");
            store(id, null, report, id, consumer, letter.reason, false);
            return;
        }
        try {
            if (process(letter.message, claimRetry, id, consumer).equals("busy")) {
                store(id, null, sql("SELECT inbox.idem_postpone(?::text, ?::text, '1 s')"), id, consumer);
            }
        } catch (ExecutionException failure) {
            LOG.log(WARNING, "stored message " + printable(id) + " failed", failure.getCause());
            store(id, null, report, id, consumer, describe(failure), !isInvalid(failure));
        }
    }

    // Transactions

    /** Runs a transaction on another thread, so that a handler or a socket that hangs can be left behind. */
    private <T> T withinTimeLimit(Work<T> work) throws ExecutionException {
        var connection = new CompletableFuture<Connection>();
        Future<T> result = transactionThreads.submit(() -> transactions.run(tx -> {
            connection.complete(tx);
            try {
                return work.run(tx);
            } catch (SQLException error) {
                if ("25006".equals(error.getSQLState())) { // read-only, as after a switchover
                    abort(tx);
                }
                throw error;
            }
        }));
        try {
            return result.get(timeLimit.toMillis(), MILLISECONDS);
        } catch (TimeoutException timeout) {
            throw new ExecutionException(new TimeoutException("the time limit was exceeded"));
        } catch (InterruptedException interruption) {
            throw new CancellationException("the inbox is closed");
        } finally {
            if (!result.isDone()) {
                // In this order, so that a handler that swallows the interruption cannot commit.
                connection.thenAccept(Inbox::abort);
                result.cancel(true);
            }
        }
    }

    /** Opens connections as they are needed, and keeps them. It needs no pool. */
    public static final class JdbcTransactions implements Transactions {
        private final Callable<Connection> connect;
        private final Deque<Connection> idle = new ConcurrentLinkedDeque<>();

        public JdbcTransactions(Callable<Connection> connect) {
            this.connect = connect;
        }

        @Override
        public <T> T run(Work<T> work) throws Exception {
            Connection tx = idle.poll();
            if (tx == null) {
                tx = connect.call();
            }
            try {
                tx.setAutoCommit(false); // or the claim would commit without the work
                T result = work.run(tx);
                tx.commit();
                idle.push(tx);
                return result;
            } catch (Throwable error) {
                try {
                    tx.rollback();
                    idle.push(tx);
                } catch (SQLException broken) {
                    discard(tx);
                    closeIdleConnections(); // they have probably met the same fate
                }
                throw error;
            }
        }

        @Override
        public void endWith(Connection tx, String statement) throws SQLException {
            execute(tx, statement + "; COMMIT"); // one round trip for both
        }

        @Override
        public void closeIdleConnections() {
            for (Connection connection = idle.poll(); connection != null; connection = idle.poll()) {
                discard(connection);
            }
        }

        private static void discard(Connection connection) {
            try {
                connection.close();
            } catch (SQLException error) {
                LOG.log(WARNING, "cannot close a connection: " + describe(error));
            }
        }
    }

    private static void abort(Connection connection) {
        try {
            connection.abort(Runnable::run);
        } catch (SQLException error) {
            LOG.log(WARNING, "cannot abort a connection: " + describe(error));
        }
    }

    /** Returns the first value of the result, if there is one. */
    private static String execute(Connection tx, String sql, Object... values) throws SQLException {
        try (PreparedStatement statement = tx.prepareStatement(sql)) {
            for (int i = 0; i < values.length; i++) {
                statement.setObject(i + 1, values[i]);
            }
            ResultSet rows = statement.execute() ? statement.getResultSet() : null;
            return rows != null && rows.next() ? rows.getString(1) : null;
        }
    }

    private String sql(String template, Object... parts) {
        return template.formatted(parts).replace("inbox.", prefix);
    }

    private void pause() {
        try {
            Thread.sleep(1000);
        } catch (InterruptedException interruption) {
            Thread.currentThread().interrupt();
        }
        refuseIfStopping();
    }

    private void refuseIfStopping() {
        if (stopping) {
            throw new CancellationException("the inbox is closed");
        }
    }

    private static Thread daemon(Runnable task) {
        var thread = new Thread(task, "inbox");
        thread.setDaemon(true);
        return thread;
    }

    // Ids, keys and errors

    private static boolean isStorable(String name) {
        if (name == null || name.isEmpty() || name.contains("\0")) {
            return false;
        }
        byte[] bytes = name.getBytes(UTF_8); // turns half a surrogate pair into "?"
        return bytes.length <= 1024 && new String(bytes, UTF_8).equals(name);
    }

    private static String storedKey(String key) {
        if (key == null || key.isEmpty()) {
            return null;
        }
        try {
            return isStorable(key) ? key : "sha256:"
                    + HexFormat.of().formatHex(MessageDigest.getInstance("SHA-256").digest(key.getBytes(UTF_8)));
        } catch (NoSuchAlgorithmException impossible) {
            throw new AssertionError(impossible);
        }
    }

    private static String[] flatten(Map<String, String> headers) {
        return headers.entrySet().stream()
                .flatMap(header -> Stream.of(header.getKey(), header.getValue())).toArray(String[]::new);
    }

    /** SQLSTATE class 22 is bad data, and 54 is a limit. */
    private static boolean isInvalid(Throwable error) {
        return causes(error).stream().anyMatch(cause -> cause instanceof InvalidMessage
                || cause instanceof SQLException sql && String.valueOf(sql.getSQLState()).matches("(22|54)..."));
    }

    /** The root cause, because a wrapper's text is often the same for all failures. */
    private static String describe(Throwable error) {
        List<Throwable> causes = causes(error);
        Throwable root = causes.get(causes.size() - 1);
        return printable(root.getClass().getSimpleName() + ": " + Objects.toString(root.getMessage(), "no text"));
    }

    private static List<Throwable> causes(Throwable error) {
        return Stream.iterate(error, Objects::nonNull, Throwable::getCause).limit(20).toList();
    }

    /** One line of ASCII, which a database of any encoding accepts. */
    private static String printable(String text) {
        var line = new StringBuilder();
        String.valueOf(text).chars().limit(2000).forEach(c -> line.append(switch (c) {
            case '\n' -> "\\n";
            case '\\' -> "\\\\";
            default -> c >= ' ' && c <= '~' ? Character.toString(c) : "\\u%04x".formatted(c);
        }));
        return line.toString();
    }
}
