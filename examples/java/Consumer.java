import com.rabbitmq.client.*;
import java.nio.ByteBuffer;
import java.nio.charset.CharacterCodingException;
import java.nio.charset.StandardCharsets;
import java.sql.*;

/**
 * Claims a message, does its work and commits, then acknowledges.
 *
 *     AMQP_URL=amqp://... JDBC_URL=jdbc:postgresql://... java Consumer QUEUE
 *
 * The queue's name serves as the consumer's name. On an error that is not the
 * message's fault the process ends, which returns what it has not acknowledged
 * to the queue; a supervisor starts it again.
 */
public class Consumer {
    static final int ATTEMPTS = 3;
    static final String INVALID = "(22|23|54).*";
    // SQLSTATEs for which the server, the schema or another transaction is at fault
    static final String OUTAGE = "(08|0A|25006|26|3F|40|42|53|55|57P|58|XX).*";

    static java.sql.Connection database;
    static String queue;

    public static void main(String[] arguments) throws Exception {
        queue = arguments[0];
        database = DriverManager.getConnection(System.getenv("JDBC_URL"));
        // JDBC's default makes each statement a transaction of its own: the
        // claim would be committed before the work is done.
        database.setAutoCommit(false);

        ConnectionFactory factory = new ConnectionFactory();
        factory.setUri(System.getenv("AMQP_URL"));
        Channel broker = factory.newConnection().createChannel();
        broker.basicQos(20);
        broker.basicConsume(queue, false, new DefaultConsumer(broker) {
            @Override
            public void handleDelivery(String tag, Envelope envelope,
                    AMQP.BasicProperties properties, byte[] body) {
                try {
                    String outcome = retry(properties.getMessageId(), body);
                    long delivery = envelope.getDeliveryTag();
                    switch (outcome) {
                        case "claimed", "duplicate" -> broker.basicAck(delivery, false);
                        case "mismatch", "poison" -> broker.basicReject(delivery, false);
                        default -> broker.basicReject(delivery, true);
                    }
                } catch (Throwable error) {
                    // thrown on, it would only close the channel
                    System.err.println(error);
                    Runtime.getRuntime().halt(1);
                }
            }
        });
    }

    /** Returns the outcome, or "poison". An outage is thrown. */
    static String retry(String messageId, byte[] bytes) throws SQLException, InterruptedException {
        // The client decodes invalid UTF-8 to U+FFFD, which could make two ids equal.
        if (messageId == null || messageId.contains("\uFFFD")) {
            System.err.println("the id is missing or invalid");
            return "poison";
        }
        for (int attempt = 1; ; attempt++) {
            try {
                return process(messageId,
                        StandardCharsets.UTF_8.newDecoder().decode(ByteBuffer.wrap(bytes)).toString());
            } catch (CharacterCodingException error) {
                System.err.println("the body is not UTF-8");
                return "poison";
            } catch (SQLException | RuntimeException error) {
                String state = error instanceof SQLException sql ? String.valueOf(sql.getSQLState()) : "";
                if (state.matches(OUTAGE)) {
                    throw error;
                }
                database.rollback();
                System.err.println((messageId + " " + error).replaceAll("\\p{Cntrl}", " "));
                if (state.matches(INVALID) || attempt == ATTEMPTS) {
                    return "poison";
                }
            }
            Thread.sleep(200L * attempt);
        }
    }

    static String process(String messageId, String body) throws SQLException {
        try (PreparedStatement claim = database.prepareStatement(
                    "SELECT idem_claim(?, ?, idem_fingerprint(?::jsonb))");
                PreparedStatement work = database.prepareStatement(
                    "INSERT INTO reservation"
                    + " SELECT ?, (d->>'order_id')::int, d->>'title', (d->>'copies')::int"
                    + " FROM (SELECT ?::jsonb->'data') AS message (d)");
                PreparedStatement complete = database.prepareStatement("SELECT idem_complete()")) {
            claim.setString(1, messageId);
            claim.setString(2, queue);
            claim.setString(3, body);
            ResultSet result = claim.executeQuery();
            result.next();
            String outcome = result.getString(1);
            if (outcome.equals("claimed")) {
                work.setString(1, queue);
                work.setString(2, body);
                work.executeUpdate();
                complete.execute();
            }
            database.commit();
            return outcome;
        }
    }
}
