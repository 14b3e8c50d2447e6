import com.rabbitmq.client.*;
import java.io.IOException;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.SQLException;
import java.util.HashMap;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeoutException;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLSocket;

/**
 * A RabbitMQ consumer on Inbox.java. It runs until SIGTERM.
 *
 *     AMQP_URL=amqp://... JDBC_URL=jdbc:postgresql://... java Consumer QUEUE
 *
 * The queue's name serves as the consumer's name. Set INBOX_SCHEMA unless the
 * inbox is in the schema inbox.
 *
 * It acknowledges each message as it finishes. With offsets, as in Kafka, that
 * would lose messages; see Inbox.submit().
 */
public class Consumer {
    private static volatile Connection broker;

    public static void main(String[] arguments) throws Exception {
        if (arguments.length == 0) {
            throw new IllegalArgumentException("usage: java Consumer QUEUE");
        }
        String queue = arguments[0], url = setting("JDBC_URL");
        var options = new Inbox.Options();
        options.schema = System.getenv().getOrDefault("INBOX_SCHEMA", "inbox");
        options.compareAsJson = true;
        var transactions = new Inbox.JdbcTransactions(() -> DriverManager.getConnection(url));
        consume(setting("AMQP_URL"), queue,
                new Inbox(transactions, queue, (tx, message) -> reserve(tx, queue, message), options));
    }

    static void reserve(java.sql.Connection tx, String queue, Inbox.Message message) throws SQLException {
        try (PreparedStatement work = tx.prepareStatement("""
                INSERT INTO reservation
                SELECT ?, (d->>'order_id')::int, d->>'title', (d->>'copies')::int
                FROM (SELECT convert_from(?, 'UTF8')::jsonb->'data') AS message (d)""")) {
            work.setString(1, queue);
            work.setBytes(2, message.body());
            work.executeUpdate();
        }
    }

    static String setting(String name) {
        return Objects.requireNonNull(System.getenv(name), name + " is not set");
    }

    /** Feeds the inbox until the process is told to stop, and reconnects whenever necessary. */
    static void consume(String url, String queue, Inbox inbox) throws Exception {
        ConnectionFactory factory = factoryFor(url);
        Thread stop = new Thread(() -> {
            inbox.close(); // first, so that what finishes is still acknowledged
            disconnect();
            Runtime.getRuntime().halt(0); // SIGTERM's own status, 143, would look like a failure
        });
        Runtime.getRuntime().addShutdownHook(stop);
        try {
            while (true) {
                try {
                    broker = connect(factory);
                    Exception reason = subscribe(broker.createChannel(), queue, inbox).join();
                    Throwable cause = reason.getCause();
                    if (cause instanceof MalformedFrameException || cause instanceof StackOverflowError) {
                        inbox.close(); // a new connection would only get the same message
                        throw new IllegalStateException("amqp-client cannot decode a message's headers", cause);
                    }
                    System.err.println("the subscription has ended: " + reason);
                } catch (IOException | TimeoutException | ShutdownSignalException error) {
                    System.err.println("cannot subscribe: " + Objects.requireNonNullElse(error.getCause(), error));
                }
                disconnect();
                Thread.sleep(1000);
            }
        } finally {
            Runtime.getRuntime().removeShutdownHook(stop);
            disconnect();
        }
    }

    /** The result says why the subscription has ended. */
    private static CompletableFuture<Exception> subscribe(Channel channel, String queue, Inbox inbox)
            throws IOException {
        var ended = new CompletableFuture<Exception>();
        DeliverCallback deliver = (tag, delivery) -> {
            Inbox.Message message = toMessage(delivery);
            Envelope envelope = delivery.getEnvelope();
            inbox.submit(message, message.headers().get("idem-ordering-key"), envelope.isRedeliver()).thenRun(() -> {
                try {
                    channel.basicAck(envelope.getDeliveryTag(), false);
                } catch (IOException | ShutdownSignalException error) {
                    ended.complete(error); // it will come again, as a duplicate
                }
            });
        };
        channel.basicQos(20);
        channel.basicConsume(queue, false, deliver, tag -> ended.complete(new ConsumerCancelledException()),
                (tag, signal) -> ended.complete(signal));
        return ended;
    }

    private static Inbox.Message toMessage(Delivery delivery) {
        var headers = new HashMap<String, String>();
        if (delivery.getProperties().getHeaders() != null) {
            delivery.getProperties().getHeaders().forEach((name, value) -> {
                if (value instanceof byte[] bytes) {
                    headers.put(name, new String(bytes, java.nio.charset.StandardCharsets.UTF_8));
                } else if (value != null) {
                    headers.put(name, value.toString());
                }
            });
        }
        // The client decodes invalid UTF-8 to U+FFFD, which could make two ids equal.
        String id = delivery.getProperties().getMessageId();
        return new Inbox.Message(id == null || id.contains("\uFFFD") ? null : id, delivery.getBody(), headers);
    }

    private static ConnectionFactory factoryFor(String url) throws Exception {
        var factory = new ConnectionFactory();
        factory.setAutomaticRecoveryEnabled(false); // it covers neither a closed channel nor a cancellation
        factory.setRequestedHeartbeat(10);
        factory.setUri(url);
        if (factory.isSSL()) { // setUri() alone accepts any certificate
            factory.useSslProtocol(SSLContext.getDefault());
            factory.setSocketConfigurator(socket -> {
                var parameters = ((SSLSocket) socket).getSSLParameters();
                parameters.setEndpointIdentificationAlgorithm("HTTPS");
                ((SSLSocket) socket).setSSLParameters(parameters);
                socket.setTcpNoDelay(true);
            });
        }
        return factory;
    }

    private static Connection connect(ConnectionFactory factory) throws IOException, TimeoutException {
        if (!factory.isSSL()) {
            return factory.newConnection();
        }
        // Older clients would replace the host's name by its address, which is not in the certificate.
        var address = new Address(factory.getHost(), factory.getPort());
        return factory.newConnection(new ListAddressResolver(List.of(address)));
    }

    private static void disconnect() {
        if (broker != null) {
            broker.abort(5000);
        }
    }
}
