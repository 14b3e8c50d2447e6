/*
 * Claim, work and commit in one round trip: libpq's pipeline mode.
 *
 * Reads messages, and says what to tell the broker; see ../README.md.  If the
 * connection is lost the program ends, and the broker redelivers.
 */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <libpq-fe.h>

static PGconn *database;

/* Returns the SQLSTATE of the error that stopped it, or "" if it is committed. */
static const char *
process(const char *message_id, const char *order_id, const char *title)
{
	static char state[6];
	const char *claim[] = {message_id, title};
	const char *work[] = {order_id, title};
	PGresult   *result;
	ExecStatusType status = PGRES_EMPTY_QUERY;

	PQsendQueryParams(database,
					  "SELECT idem_claim_strict($1, 'orders',"
					  " idem_fingerprint($2::text), max_wait => '1 s')",
					  2, NULL, claim, NULL, NULL, 0);
	PQsendQueryParams(database,
					  "INSERT INTO reservation VALUES ('orders', $1, $2, 1)",
					  2, NULL, work, NULL, NULL, 0);
	PQsendQueryParams(database, "SELECT idem_complete()",
					  0, NULL, NULL, NULL, NULL, 0);
	PQpipelineSync(database);

	/* Also an error at the commit comes before the answer to Sync. */
	state[0] = '\0';
	while (status != PGRES_PIPELINE_SYNC)
	{
		/* NULL ends the results of each statement */
		result = PQgetResult(database);
		if (PQstatus(database) != CONNECTION_OK)
		{
			fprintf(stderr, "%s", PQerrorMessage(database));
			exit(1);
		}
		if (result)
			status = PQresultStatus(result);
		if (result && status == PGRES_FATAL_ERROR)
			strcpy(state, PQresultErrorField(result, PG_DIAG_SQLSTATE));
		PQclear(result);
	}
	return state;
}

int
main(void)
{
	char	   *message_id;
	char	   *order_id;
	char	   *title;

	database = PQconnectdb("");
	if (!PQenterPipelineMode(database))
	{
		fprintf(stderr, "%s", PQerrorMessage(database));
		return 1;
	}
	while (scanf("%ms %ms %ms", &message_id, &order_id, &title) == 3)
	{
		const char *state = process(message_id, order_id, title);
		const char *answer = "requeue";

		if (strcmp(state, "") == 0 || strcmp(state, "ID001") == 0)
			answer = "ack";
		else if (strcmp(state, "ID005") == 0 ||
				 strncmp(state, "22", 2) == 0 || strncmp(state, "23", 2) == 0)
			answer = "dead";
		printf("%s %s\n", answer, message_id);
		fflush(stdout);
		free(message_id);
		free(order_id);
		free(title);
	}
	return 0;
}
