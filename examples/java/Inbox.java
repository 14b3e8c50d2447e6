import static java.lang.System.Logger.Level.WARNING;
import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.NANOSECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.sql.*;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import java.util.function.IntConsumer;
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
            (headers == null ? Map.<String, String>of() : headers).forEach((name, value) -> {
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
        public String schema; // the inbox's, or null if it is on the search path
        public int slots = 10; // how many deliveries are handled at once
        public int retrySlots = 4; // how many stored messages are, in addition
        public Duration timeLimit = Duration.ofSeconds(60); // for each transaction, including its handler
        public Duration grace = Duration.ofSeconds(20); // how long close() lets handlers finish
        public boolean compareAsJson; // compare copies of a message as JSON, instead of byte for byte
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

    private final ThreadPoolExecutor slots;
    private final ScheduledExecutorService retrySlots;
    private final ExecutorService spareThreads = Executors.newCachedThreadPool(Inbox::daemon);
    private final Map<String, CompletableFuture<Void>> lastOfKey = new ConcurrentHashMap<>();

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
        finish = sql("SELECT CASE WHEN inbox.idem_complete() THEN 1 ELSE 1 / inbox.idem_finish() END");

        slots = new ThreadPoolExecutor(options.slots, options.slots, 0, SECONDS,
                new LinkedBlockingQueue<>(), Inbox::daemon);
        retrySlots = Executors.newScheduledThreadPool(options.retrySlots, Inbox::daemon);
        // A letter whose last try was never reported may have killed its process, or may have died
        // with another. Only one loop takes those, which tells them apart. It starts late, so that
        // the broker's redeliveries are stored before the next crash.
        retrySlots.scheduleWithFixedDelay(() -> retryWhileDue(1), 3, 1, SECONDS);
        for (int i = 1; i < options.retrySlots; i++) {
            retrySlots.scheduleWithFixedDelay(() -> retryWhileDue(0), 0, 1, SECONDS);
        }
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
        var outcome = new CompletableFuture<String>();
        CompletableFuture<Void> result = outcome.handle((value, error) -> settle(message, line, value, error));
        CompletableFuture<Void> previous = line == null ? null : lastOfKey.put(line, result);
        (previous == null ? CompletableFuture.completedFuture(null) : previous)
                .thenRunAsync(() -> deliver(message, line, redelivered, outcome), slots)
                .exceptionally(closed -> {
                    result.completeExceptionally(closed);
                    return null;
                });
        // A failed one stays, so that nothing overtakes it.
        return line == null ? result : result.thenRun(() -> lastOfKey.remove(line, result));
    }

    /** Starts nothing new, and waits for the grace period at most. What still runs then ends with the process. */
    @Override
    public void close() {
        slots.shutdown();
        retrySlots.shutdown();
        long end = System.nanoTime() + grace.toNanos();
        try {
            slots.awaitTermination(end - System.nanoTime(), NANOSECONDS);
            retrySlots.awaitTermination(end - System.nanoTime(), NANOSECONDS);
        } catch (InterruptedException interruption) {
            Thread.currentThread().interrupt();
        }
        transactions.closeIdleConnections();
    }

    // Delivering

    private void deliver(Message message, String key, boolean redelivered, CompletableFuture<String> outcome) {
        refuseIfStopping();
        if (!isStorable(message.id) || message.id.startsWith(SUBSTITUTE)) {
            parkAsSubstitute(message, key, "the id is missing or invalid");
            outcome.complete("stored");
        } else if (redelivered && receive(message, key)) {
            // It may be what killed the last process. Now that it is stored, its tries are counted.
            outcome.complete("stored");
        } else {
            Work<String> work = key == null
                    ? tx -> process(tx, message, claim, message.id, consumer, message.body)
                    : tx -> process(tx, message, claimInOrder, message.id, consumer, key, message.body);
            transactHere(work, outcome, this::addSlots);
        }
    }

    /** One try. Returns the claim's outcome. */
    private String process(Connection tx, Message message, String statement, Object... values) throws Exception {
        String outcome = execute(tx, statement, values);
        if (outcome.equals("claimed")) {
            handler.handle(tx, message);
            transactions.endWith(tx, finish);
        } else {
            execute(tx, AWAIT_STANDBY);
        }
        return outcome;
    }

    /** Stores a message that is neither processed nor stored yet. */
    private Void settle(Message message, String key, String outcome, Throwable error) {
        if (error != null) {
            fail(message, key, error);
        } else if (outcome.equals("out_of_order")) {
            if (!receive(message, key)) {
                fail(message, key, new InvalidMessage("it is too large to wait for its turn"));
            }
        } else if (!List.of("claimed", "duplicate", "stored").contains(outcome)) {
            fail(message, key, new IllegalStateException(outcome));
        }
        return null;
    }

    // Storing

    private boolean receive(Message message, String key) {
        return store(message.id, key,
                sql("SELECT inbox.idem_receive(?::text, ?::text, ?::bytea, jsonb_object(?::text[]), %s)", fingerprint),
                message.id, consumer, message.body, flatten(message.headers), message.body);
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

    private boolean storeFailure(String id, Message message, String key, String reason, String digest, boolean retry) {
        return store(id, key, sql("""
                SELECT inbox.idem_fail(?::text, ?::text, ?::text, ?::bytea, jsonb_object(?::text[]),
                                       %s, ?::bool)""", digest),
                id, consumer, reason, message.body, flatten(message.headers), message.body, retry);
    }

    /** Repeats the statement until it commits. Returns false if the database refuses its values. */
    private boolean store(String id, String key, String statement, Object... values) {
        while (true) {
            try {
                return transact(tx -> {
                    execute(tx, "SELECT " + serverLimits);
                    execute(tx, statement, values);
                    if (key != null) {
                        execute(tx, sql("SELECT inbox.idem_set_key(?::text, ?::text, ?::text)"), id, consumer, key);
                    }
                    execute(tx, AWAIT_STANDBY);
                    return true;
                });
            } catch (CompletionException failure) {
                LOG.log(WARNING, "cannot store message " + printable(id) + ": " + describe(failure));
                if (isInvalid(failure)) {
                    return false;
                }
                pause();
            }
        }
    }

    // Retrying

    private record Letter(Message message, boolean hasBody, String reason) {}

    private void retryWhileDue(int maxUnreported) {
        try {
            while (!slots.isShutdown()) {
                Letter letter = transact(tx -> take(tx, maxUnreported));
                if (letter == null) {
                    return;
                }
                retry(letter);
            }
        } catch (RuntimeException | Error failure) { // or this loop would never run again
            LOG.log(WARNING, "cannot retry stored messages: " + describe(failure));
        }
    }

    /** Takes only one, because a crash counts against every letter that was taken. */
    private Letter take(Connection tx, int maxUnreported) throws SQLException {
        execute(tx, "SELECT " + serverLimits);
        try (PreparedStatement take = tx.prepareStatement(sql("""
                SELECT message_id, body, reason,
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
                    row.getString("reason"));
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
            if (transact(tx -> process(tx, letter.message, claimRetry, id, consumer)).equals("busy")) {
                store(id, null, sql("SELECT inbox.idem_postpone(?::text, ?::text, '1 s')"), id, consumer);
            }
        } catch (CompletionException failure) {
            LOG.log(WARNING, "stored message " + printable(id) + " failed", failure.getCause());
            store(id, null, report, id, consumer, describe(failure), !isInvalid(failure));
        }
    }

    // Transactions

    /** Waits for a transaction, for the time limit at most. */
    private <T> T transact(Work<T> work) {
        var result = new CompletableFuture<T>();
        spareThreads.execute(() -> transactHere(work, result, count -> {})); // that pool grows by itself
        return result.join();
    }

    /**
     * Runs a transaction on this thread, since a handover would cost a delivery a tenth of its time.
     * If it hangs in a handler or a socket, another thread fails the result at the time limit, and
     * its pool gets an extra thread for as long as it hangs.
     */
    private <T> void transactHere(Work<T> work, CompletableFuture<T> result, IntConsumer addThreads) {
        var connection = new CompletableFuture<Connection>();
        var task = new FutureTask<>(() -> transactions.run(tx -> {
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
        var deadline = new CompletableFuture<Void>().orTimeout(timeLimit.toMillis(), MILLISECONDS);
        CompletableFuture<Void> abandoned = deadline.exceptionally(passed -> {
            addThreads.accept(1);
            spareThreads.execute(() -> {
                if (!task.isDone()) {
                    // In this order, so that a handler that swallows the interruption cannot commit.
                    connection.thenAccept(Inbox::abort);
                    task.cancel(true);
                }
                result.completeExceptionally(new TimeoutException("the time limit was exceeded"));
            });
            return null;
        });
        task.run();
        if (!deadline.complete(null)) {
            abandoned.thenRun(() -> addThreads.accept(-1));
            return;
        }
        try {
            result.complete(task.get());
        } catch (ExecutionException | InterruptedException failure) {
            result.completeExceptionally(failure);
        }
    }

    private synchronized void addSlots(int count) {
        int size = slots.getCorePoolSize() + count;
        slots.setMaximumPoolSize(Math.max(size, slots.getCorePoolSize())); // never less than the core size
        slots.setCorePoolSize(size);
        slots.setMaximumPoolSize(size);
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
        if (slots.isShutdown()) {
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
