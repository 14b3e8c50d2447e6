# shellcheck shell=bash disable=SC2154,SC2034
# The Python and Node.js packages, for scripts that run programs built on them.

export PYTHONPATH=$top/clients/python/src${PYTHONPATH:+:$PYTHONPATH}

# What the packages' own tests need from Debian.
client_test_packages="pgbouncer git=git npm=npm python3-pip python3-setuptools python3-wheel python3-venv
    python3-pytest python3-psycopg python3-psycopg-pool python3-psycopg2 python3-sqlalchemy
    python3-greenlet python3-asyncpg python3-django python3-celery python3-pika rabbitmq-server
    uwsgi-core uwsgi-plugin-python3"

# node_dependencies PATTERN: the package's devDependencies whose names match, as NAME@VERSION.
node_dependencies()
{
    sed -En '/"devDependencies"/,/}/s#^ *"('"$1"')": "(.*)",?$#\1@\2#p' \
        "$top/clients/node/package.json" | tr '\n' ' '
}

# What building the Node.js package and running it on node-postgres takes; add it to sandbox_npm.
node_client_tools=$(node_dependencies '@electric-sql/pglite|@types/.*|amqplib|pg|typescript')

# Builds the tarball into $sandbox/packages, and unpacks it in the copy of the work tree.
install_node_client()
{
    "$top/clients/pack" node "$sandbox/packages" >"$sandbox/pack.log" 2>&1 ||
        { cat "$sandbox/pack.log" >&2; die "could not build the Node.js package"; }
    mkdir -p "$top/node_modules/idem-inbox"
    tar -C "$top/node_modules/idem-inbox" --strip-components=1 -xf "$sandbox"/packages/*.tgz
}

# Recent Python libraries, in $cache/python-client.  Needs cache.sh.  The versions are
# fixed, because legs of the default run use them.
install_python_latest()
{
    conda_install python-client python=3.12 psycopg=3.3 psycopg-c psycopg-pool sqlalchemy=2.1 \
        greenlet django=6.0 pytest=9 mypy=1.20 celery=5 opentelemetry-sdk=1 pika=1 flask=3 waitress=3
}

# Web servers, asyncpg and a recent Kafka client, in $cache/python-hosts.
# No one Python has builds of these and of the above.
install_python_hosts()
{
    conda_install python-hosts python=3.13 psycopg=3.2 psycopg-pool sqlalchemy=2.1 greenlet asyncpg=0.31 \
        django=6.0 fastapi-core=0.136 uvicorn gunicorn gevent=25 pika=1 sentry-sdk=2 pytest=9 \
        pytest-asyncio=1 celery=5 mypy=1.20 python-confluent-kafka=2
}
