import java.nio.charset.StandardCharsets;
import java.sql.*;
import java.util.*;
import java.util.concurrent.*;
import java.util.concurrent.atomic.AtomicInteger;

/** Rates MESSAGES SIDE...: runs a round for each SIDE, "example" or "bare", and prints that with its rate. */
public class Rates {
    static final int SLOTS = 10, PREFETCH = 20;
    static final String URL = "jdbc:postgresql://127.0.0.1:" + System.getenv("PGPORT") + "/postgres?user=postgres";
    static final byte[] BODY =
            "{\"order_id\": 1042, \"title\": \"Dune\", \"copies\": 2}".getBytes(StandardCharsets.UTF_8);
    static final AtomicInteger orders = new AtomicInteger();

    static void work(Connection tx) throws SQLException {
        try (var update = tx.prepareStatement("UPDATE stock SET copies = copies - 1 WHERE book = ?")) {
            update.setInt(1, orders.incrementAndGet() % 10_000);
            update.execute();
        }
    }

    static Void bareLoop(Connection tx, AtomicInteger left) throws SQLException {
        while (left.getAndDecrement() > 0) {
            try (var claim = tx.prepareStatement("INSERT INTO plain_inbox VALUES (?, 'bench') ON CONFLICT DO NOTHING")) {
                claim.setString(1, UUID.randomUUID().toString());
                if (claim.executeUpdate() == 1) {
                    work(tx);
                }
            }
            tx.commit();
        }
        return null;
    }

    /** As with a broker, each acknowledgement lets another message in. */
    static void feed(Inbox inbox, AtomicInteger left, CountDownLatch drained) {
        if (left.getAndDecrement() > 0) {
            inbox.submit(new Inbox.Message(UUID.randomUUID().toString(), BODY, Map.of()), null, false)
                    .thenRun(() -> feed(inbox, left, drained));
        } else {
            drained.countDown();
        }
    }

    public static void main(String[] arguments) throws Exception {
        int messages = Integer.parseInt(arguments[0]);
        var inbox = new Inbox(new Inbox.JdbcTransactions(() -> DriverManager.getConnection(URL)), "bench",
                (tx, message) -> work(tx), new Inbox.Options());
        var left = new AtomicInteger();
        var loops = new ArrayList<Callable<Void>>();
        for (int i = 0; i < SLOTS; i++) {
            Connection connection = DriverManager.getConnection(URL);
            connection.setAutoCommit(false);
            loops.add(() -> bareLoop(connection, left));
        }
        ExecutorService threads = Executors.newFixedThreadPool(SLOTS);
        try (inbox) {
            for (String side : List.of(arguments).subList(1, arguments.length)) {
                left.set(messages);
                long started = System.nanoTime();
                if (side.equals("example")) {
                    var drained = new CountDownLatch(PREFETCH);
                    for (int i = 0; i < PREFETCH; i++) {
                        feed(inbox, left, drained);
                    }
                    drained.await();
                } else {
                    for (Future<Void> loop : threads.invokeAll(loops)) {
                        loop.get();
                    }
                }
                System.out.println(side + " " + messages * 1e9 / (System.nanoTime() - started));
            }
        } finally {
            threads.shutdown();
        }
    }
}
