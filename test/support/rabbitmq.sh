# A RabbitMQ of a script's own, on the loopback interface.

# free_ports HOW_MANY: prints them. All are bound at once, so that they differ; below
# those that the system gives to connections, or one of them could have such a port by
# the time it is wanted. Tests that run at once reserve their ports in PG_TEST_PORT_DIR,
# in the format of PostgreSQL::Test::Cluster.
free_ports()
{
    /usr/bin/python3 -c '
import os, random, socket, sys
sockets = []
for port in random.sample(range(10000, 32000), 1000):
    try:
        if directory := os.environ.get("PG_TEST_PORT_DIR"):
            with open(f"{directory}/{port}.rsv", "x") as reservation:
                print(sys.argv[2], file=reservation)
        sockets.append(socket.create_server(("127.0.0.1", port)))
    except OSError:
        continue
    if len(sockets) == int(sys.argv[1]):
        break
print(*(s.getsockname()[1] for s in sockets))' "$1" $$
}

# rabbitmq_programs: prints where they are, as a PATH. They are Debian's, unless RABBITMQ
# names another installation.
rabbitmq_programs()
{
    local path=/usr/lib/rabbitmq/bin

    if [ -n "${RABBITMQ:-}" ]; then
        path=$RABBITMQ/lib/rabbitmq/sbin:$RABBITMQ/sbin:$RABBITMQ/bin
        [[ $RABBITMQ == /* && $(PATH=$path command -v rabbitmq-server) ]] ||
            die "RABBITMQ must be the absolute path of an installation of RabbitMQ"
    fi
    echo "$path"
}

# start_rabbitmq PORT DIST_PORT EPMD_PORT [PLUGIN]
# The Debian wrapper insists on the user rabbitmq; the program itself does not.
start_rabbitmq()
{
    local dir=$sandbox/rabbitmq PATH=$PATH deadline=$((SECONDS + 600))

    PATH=$(rabbitmq_programs):$PATH
    mkdir "$dir"
    echo "[${4:-}]." >"$dir/plugins"
    # in the foreground, so that it ends with this script's process group
    epmd -port "$3" -address 127.0.0.1 >/dev/null 2>&1 &
    export RABBITMQ_NODENAME=e2e@localhost RABBITMQ_NODE_IP_ADDRESS=127.0.0.1 \
        RABBITMQ_NODE_PORT=$1 RABBITMQ_DIST_PORT=$2 \
        ERL_EPMD_ADDRESS=127.0.0.1 ERL_EPMD_PORT=$3 \
        RABBITMQ_MNESIA_BASE=$dir/mnesia RABBITMQ_LOG_BASE=$dir/log \
        RABBITMQ_PID_FILE=$dir/pid RABBITMQ_CONF_ENV_FILE=/dev/null \
        RABBITMQ_ENABLED_PLUGINS_FILE=$dir/plugins \
        RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS="-kernel inet_dist_use_interface {127,0,0,1}"
    # On a busy machine, a rabbitmqctl whose schedulers spin while they wait takes minutes.
    export RABBITMQ_CTL_ERL_ARGS="+S 1 +sbwt none +sbwtdcpu none +sbwtdio none"
    rabbitmq-server >"$dir/out" 2>&1 &
    # It says so once it listens.  "rabbitmqctl wait" would start a second Erlang VM.
    until grep -qs 'completed with [0-9]* plugins' "$dir/out"; do
        kill -0 $! && [ "$SECONDS" -lt "$deadline" ] ||
            { cat "$dir/out" >&2; die "RabbitMQ did not start"; }
        sleep 0.5
    done
}
