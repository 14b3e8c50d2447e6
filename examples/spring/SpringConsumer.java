import com.zaxxer.hikari.HikariDataSource;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;

/**
 * ../java/Consumer.java, with its work in Spring's transactions.
 *
 *     AMQP_URL=amqp://... JDBC_URL=jdbc:postgresql://... java SpringConsumer QUEUE
 *
 * Under Spring Boot, the pool, the transaction manager and the template are beans that you inject.
 * An Inbox that is a bean must start and stop with the context, as docs/sql/spring.md shows.
 */
public class SpringConsumer {
    public static void main(String[] arguments) throws Exception {
        if (arguments.length == 0) {
            throw new IllegalArgumentException("usage: java SpringConsumer QUEUE");
        }
        String queue = arguments[0];
        var options = new Inbox.Options();
        options.schema = System.getenv().getOrDefault("INBOX_SCHEMA", "inbox");
        options.compareAsJson = true;

        var pool = createPool(Consumer.setting("JDBC_URL"), options);
        var transactions = new SpringTransactions(new DataSourceTransactionManager(pool), pool);
        var jdbc = new JdbcTemplate(pool);

        Inbox.Handler reserve = (tx, message) -> jdbc.update("""
                INSERT INTO reservation
                SELECT ?, (d->>'order_id')::int, d->>'title', (d->>'copies')::int
                FROM (SELECT convert_from(?, 'UTF8')::jsonb->'data') AS message (d)""",
                queue, message.body());
        Consumer.consume(Consumer.setting("AMQP_URL"), queue, new Inbox(transactions, queue, reserve, options));
    }

    static HikariDataSource createPool(String url, Inbox.Options options) {
        var pool = new HikariDataSource();
        pool.setJdbcUrl(url);
        pool.setMaximumPoolSize(options.slots + options.retrySlots);
        // The pool opens one connection at a time, so one that never answers would stop it for good.
        pool.addDataSourceProperty("socketTimeout", Long.toString(options.timeLimit.toSeconds() + 5));
        return pool;
    }
}
