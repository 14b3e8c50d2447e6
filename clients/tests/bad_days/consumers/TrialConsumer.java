import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.time.Duration;
import java.util.concurrent.Semaphore;
import java.util.regex.Pattern;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.DataSourceUtils;

/** TrialConsumer java|spring QUEUE: the Java examples. ../trial.py describes the handler. */
public class TrialConsumer {
    public static void main(String[] arguments) throws Exception {
        String queue = arguments[1];
        String url = "jdbc:postgresql://%s:%s/postgres?user=%s"
                .formatted(System.getenv("PGHOST"), System.getenv("PGPORT"), System.getenv("PGUSER"));
        var options = new Inbox.Options();
        options.schema = "inbox";
        if (System.getenv("TIME_LIMIT") != null) {
            options.timeLimit = options.grace = Duration.ofSeconds(Long.parseLong(System.getenv("TIME_LIMIT")));
        }
        Inbox inbox;
        if (arguments[0].equals("spring")) {
            var pool = SpringConsumer.createPool(url, options);
            inbox = new Inbox(new SpringTransactions(new DataSourceTransactionManager(pool), pool), queue,
                    (tx, message) -> handle(DataSourceUtils.getConnection(pool), queue, message), options);
        } else {
            inbox = new Inbox(new Inbox.JdbcTransactions(() -> DriverManager.getConnection(url)), queue,
                    (tx, message) -> handle(tx, queue, message), options);
        }
        Consumer.consume(System.getenv("AMQP_URL"), queue, inbox);
    }

    static void handle(Connection tx, String queue, Inbox.Message message) throws Exception {
        execute(tx, "INSERT INTO effect VALUES (?, ?)", queue, message.id());
        execute(tx, "SELECT inbox.idem_send_text(?, ?)", queue + ".out", message.id());
        if (!field(message, "call").isEmpty()) {
            URI.create(field(message, "call")).toURL().openStream().close();
        }
        switch (field(message, "then")) {
            case "fail" -> throw new Exception("no such tenant");
            case "crash" -> Runtime.getRuntime().halt(137);
            case "hang" -> new Semaphore(0).acquireUninterruptibly();
            case "swallow" -> {
                try {
                    execute(tx, "SELECT FROM no_such_table");
                } catch (SQLException swallowed) {
                    return;
                }
            }
            case "rollback" -> tx.rollback();
            case "panic" -> throw new StackOverflowError();
            case "mute" -> throw new Exception((String) null);
            case "garble" -> throw new Exception("Zo\u00eb \0\ud800");
            case "invalid" -> throw new Inbox.InvalidMessage("no title");
            case "echo" -> throw new Exception(message.headers().get("note"));
            default -> {}
        }
    }

    static String field(Inbox.Message message, String name) {
        var match = Pattern.compile('"' + name + "\": \"(.*?)\"")
                .matcher(new String(message.body(), StandardCharsets.UTF_8));
        return match.find() ? match.group(1) : "";
    }

    static void execute(Connection tx, String sql, String... values) throws SQLException {
        try (var statement = tx.prepareStatement(sql)) {
            for (int i = 0; i < values.length; i++) {
                statement.setString(i + 1, values[i]);
            }
            statement.execute();
        }
    }
}
