/*
 * The mock cluster of librdkafka: one broker that speaks Kafka's protocol and
 * keeps everything in memory.  Prints where it listens, and runs until it is
 * killed.
 *
 *     kafka_mock TOPIC PARTITIONS
 *
 * It takes commands from standard input, and echoes each when it is done:
 * "down", "up", "create TOPIC PARTITIONS", "topic-error TOPIC ERROR" for its
 * metadata, "leader TOPIC PARTITION BROKER" with -1 for none, and
 * "fail API ERROR N", which makes only the next N requests of that API fail.
 * APIs and errors are the protocol's numbers.
 */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <librdkafka/rdkafka.h>
#include <librdkafka/rdkafka_mock.h>

static void
run_command(rd_kafka_mock_cluster_t *cluster, const char *command)
{
	int			api;
	int			error;
	int			count;
	int			partition;
	int			broker;
	char		topic[64];

	if (strcmp(command, "down\n") == 0)
		rd_kafka_mock_broker_set_down(cluster, 1);
	else if (strcmp(command, "up\n") == 0)
		rd_kafka_mock_broker_set_up(cluster, 1);
	else if (sscanf(command, "create %63s %d", topic, &count) == 2)
		rd_kafka_mock_topic_create(cluster, topic, count, 1);
	else if (sscanf(command, "topic-error %63s %d", topic, &error) == 2)
		rd_kafka_mock_topic_set_error(cluster, topic, error);
	else if (sscanf(command, "leader %63s %d %d", topic, &partition, &broker) == 3)
		rd_kafka_mock_partition_set_leader(cluster, topic, partition, broker);
	else if (sscanf(command, "fail %d %d %d", &api, &error, &count) == 3)
	{
		rd_kafka_mock_clear_request_errors(cluster, api);
		while (count-- > 0)
			rd_kafka_mock_push_request_errors(cluster, api, 1, error);
	}
	else
		exit(1);
}

int
main(int argc, char **argv)
{
	char		error[512];
	char		command[64];
	rd_kafka_t *client = rd_kafka_new(RD_KAFKA_PRODUCER, rd_kafka_conf_new(),
									  error, sizeof(error));
	rd_kafka_mock_cluster_t *cluster;

	if (!client || argc != 3 ||
		!(cluster = rd_kafka_mock_cluster_new(client, 1)) ||
		rd_kafka_mock_topic_create(cluster, argv[1], atoi(argv[2]), 1))
		return 1;
	printf("%s\n", rd_kafka_mock_cluster_bootstraps(cluster));
	fflush(stdout);
	while (fgets(command, sizeof(command), stdin))
	{
		run_command(cluster, command);
		fputs(command, stdout);
		fflush(stdout);
	}
	for (;;)
		pause();
}
