/*
 * Claims a message, does its work and commits, then acknowledges.
 *
 *     AMQP_HOST=... AMQP_PORT=... PGHOST=... consumer QUEUE
 *
 * The queue's name serves as the consumer's name.  On an error that is not the
 * message's fault the process ends, which returns what it has not acknowledged
 * to the queue; a supervisor starts it again.
 */
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <libpq-fe.h>
#include <amqp.h>
#include <amqp_tcp_socket.h>

#define ATTEMPTS 3

static const char *const invalid[] = {"22", "23", "54", NULL};

/* SQLSTATEs that blame the server, the schema or another transaction */
static const char *const outage[] = {
	"08", "0A", "25006", "26", "3F", "40", "42", "53", "55", "57P", "58", "XX",
	NULL
};

static PGconn *database;
static bool retryable;			/* could the last error go away? */

static void
die(const char *what)
{
	fprintf(stderr, "%s\n", what);
	exit(1);
}

static bool
starts_with_any(const char *state, const char *const *prefixes)
{
	for (; *prefixes; prefixes++)
		if (strncmp(state, *prefixes, strlen(*prefixes)) == 0)
			return true;
	return false;
}

/*
 * Runs a statement.  Returns its first value, or "" if it has none; NULL if it
 * failed.  An outage ends the process.
 */
static char *
run(const char *sql, int n, const char *const *values)
{
	static char value[64];
	PGresult   *result = PQexecParams(database, sql, n, NULL, values,
									  NULL, NULL, 0);
	ExecStatusType status = PQresultStatus(result);
	const char *state = PQresultErrorField(result, PG_DIAG_SQLSTATE);

	value[0] = '\0';
	if (status == PGRES_TUPLES_OK && PQntuples(result) > 0)
		snprintf(value, sizeof(value), "%s", PQgetvalue(result, 0, 0));
	else if (status != PGRES_COMMAND_OK && status != PGRES_TUPLES_OK)
	{
		fprintf(stderr, "%s", PQerrorMessage(database));
		if (!state || starts_with_any(state, outage))
			exit(1);
		retryable = !starts_with_any(state, invalid);
		PQclear(result);
		return NULL;
	}
	PQclear(result);
	return value;
}

/* Returns the outcome, or NULL after a rollback. */
static char *
process(const char *message_id, const char *queue, const char *body)
{
	static char outcome[64];
	const char *claim[] = {message_id, queue, body};
	const char *work[] = {queue, body};
	char	   *answer;

	if (!run("BEGIN", 0, NULL))
		die("could not begin a transaction");
	answer = run("SELECT idem_claim($1, $2, idem_fingerprint($3::jsonb))",
				 3, claim);
	if (answer)
		strcpy(outcome, answer);
	if (answer && strcmp(answer, "claimed") == 0)
		answer = run("INSERT INTO reservation"
					 " SELECT $1, (d->>'order_id')::int, d->>'title',"
					 " (d->>'copies')::int"
					 " FROM (SELECT $2::jsonb->'data') AS message (d)",
					 2, work);
	if (answer && strcmp(outcome, "claimed") == 0)
		answer = run("SELECT idem_complete()", 0, NULL);
	if (!answer)
	{
		run("ROLLBACK", 0, NULL);
		return NULL;
	}
	/* a constraint may have waited until here */
	return run("COMMIT", 0, NULL) ? outcome : NULL;
}

/* Returns the outcome, or NULL if the message must be dead-lettered. */
static char *
retry(const char *message_id, const char *queue, const char *body)
{
	if (!message_id || !body)
	{
		fprintf(stderr, "the id or body is missing, or is not text\n");
		return NULL;
	}
	for (int attempt = 1;; attempt++)
	{
		char	   *outcome = process(message_id, queue, body);

		if (outcome || !retryable || attempt == ATTEMPTS)
			return outcome;
		usleep(200000 * attempt);
	}
}

/* A zero-terminated copy; NULL if empty, or if a zero would truncate it. */
static char *
text(amqp_bytes_t bytes)
{
	char	   *copy;

	if (bytes.len == 0 || memchr(bytes.bytes, '\0', bytes.len))
		return NULL;
	copy = malloc(bytes.len + 1);
	if (!copy)
		die("out of memory");
	memcpy(copy, bytes.bytes, bytes.len);
	copy[bytes.len] = '\0';
	return copy;
}

int
main(int argc, char **argv)
{
	const char *queue = argc == 2 ? argv[1] : "";
	amqp_connection_state_t broker = amqp_new_connection();
	amqp_socket_t *socket = amqp_tcp_socket_new(broker);

	database = PQconnectdb("");
	if (PQstatus(database) != CONNECTION_OK)
		die(PQerrorMessage(database));

	if (amqp_socket_open(socket, getenv("AMQP_HOST"), atoi(getenv("AMQP_PORT"))) ||
		amqp_login(broker, "/", 0, AMQP_DEFAULT_FRAME_SIZE, 60,
				   AMQP_SASL_METHOD_PLAIN, "guest", "guest").reply_type !=
		AMQP_RESPONSE_NORMAL ||
		!amqp_channel_open(broker, 1) ||
		!amqp_basic_qos(broker, 1, 0, 20, 0) ||
		!amqp_basic_consume(broker, 1, amqp_cstring_bytes(queue),
							amqp_empty_bytes, 0, 0, 0, amqp_empty_table))
		die("no connection to the broker");

	for (;;)
	{
		amqp_envelope_t envelope;
		amqp_basic_properties_t *properties = &envelope.message.properties;
		char	   *message_id = NULL;
		char	   *body;
		char	   *outcome;

		amqp_maybe_release_buffers(broker);
		if (amqp_consume_message(broker, &envelope, NULL, 0).reply_type !=
			AMQP_RESPONSE_NORMAL)
			die("the connection to the broker is gone");

		if (properties->_flags & AMQP_BASIC_MESSAGE_ID_FLAG)
			message_id = text(properties->message_id);
		body = text(envelope.message.body);
		outcome = retry(message_id, queue, body);

		if (outcome && (strcmp(outcome, "claimed") == 0 ||
						strcmp(outcome, "duplicate") == 0))
			amqp_basic_ack(broker, 1, envelope.delivery_tag, 0);
		else
			/* not again: to the dead letters */
			amqp_basic_reject(broker, 1, envelope.delivery_tag,
							  outcome && strcmp(outcome, "mismatch") != 0);

		free(message_id);
		free(body);
		amqp_destroy_envelope(&envelope);
	}
}
