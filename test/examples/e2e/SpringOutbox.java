import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.*;
import java.util.concurrent.*;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.dao.DataAccessException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.stereotype.Component;

/** SpringOutbox STEP...: runs the manual's classes Once and Outbox, with stand-ins for Kafka's client. */
public class SpringOutbox extends SpringListener {
    // The manual's example goes here.

    static class Headers extends HashMap<String, String> {
        void add(String name, byte[] value) {
            put(name, new String(value, UTF_8));
        }
    }

    record ProducerRecord<K, V>(String topic, K key, V value, Headers headers) {
        ProducerRecord(String topic, K key, V value) {
            this(topic, key, value, new Headers());
        }
    }

    /** Prints each record that it accepts. */
    static class KafkaTemplate<K, V> {
        boolean isAway;

        CompletableFuture<?> send(ProducerRecord<K, byte[]> sent) {
            if (isAway) {
                return CompletableFuture.failedFuture(new TimeoutException("Kafka is away"));
            }
            System.out.println(String.join(" ", sent.topic, sent.key.toString(), new String(sent.value, UTF_8),
                    sent.headers.get("message_id")));
            return CompletableFuture.completedFuture(null);
        }
    }

    public static void main(String[] steps) {
        var source = new DriverManagerDataSource(System.getenv("JDBC_URL"));
        var jdbc = new JdbcTemplate(source);
        var kafka = new KafkaTemplate<String, byte[]>();
        var transaction = new TransactionTemplate(source);
        Once once = new SpringListener().new Once(transaction, new JdbcClient(jdbc, null));
        Outbox outbox = new SpringOutbox().new Outbox(transaction, new JdbcClient(jdbc, null), kafka);

        for (String step : steps) {
            String id = step.substring(step.indexOf(' ') + 1), verb = step.split(" ")[0];
            kafka.isAway = verb.equals("relay-in-vain");
            try {
                switch (verb) {
                    case "relay", "relay-in-vain" -> outbox.relay();
                    case "maintain" -> once.removeOldRecords();
                    default -> once.process(id, verb.equals("ship") ? "shipping" : "billing", () -> {
                        jdbc.update("INSERT INTO invoice VALUES (?)", id);
                        outbox.send("invoices", "customer", id);
                        makeMistake(verb, jdbc);
                    });
                }
            } catch (RuntimeException error) {
                error.printStackTrace();
                System.out.println("failed: " + step);
            }
        }
    }

    static void makeMistake(String verb, JdbcTemplate jdbc) {
        if (verb.equals("throw")) {
            throw new IllegalStateException("no stock");
        } else if (verb.equals("swallow")) {
            try {
                jdbc.execute("SELECT FROM no_such_table");
            } catch (DataAccessException swallowed) {
                return;
            }
        }
    }
}
