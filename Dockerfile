# The official PostgreSQL image with idem_inbox, preloaded. "make check-package"
# builds it on an image of its own, since it reaches no registry of images.
#
#     docker build --pull --build-arg INBOX_SCHEMA=inbox -t postgres-idem-inbox .
#     docker build --pull --build-arg PG_MAJOR=17 -t postgres-idem-inbox:17 .
#
# --pull, as a server older than the headers may not load what they compile.

ARG PG_MAJOR=15

FROM postgres:${PG_MAJOR} AS build
RUN apt-get update \
    && apt-get install -y --no-install-recommends gcc libc6-dev make "postgresql-server-dev-$PG_MAJOR" \
    && rm -rf /var/lib/apt/lists/*
COPY . /idem_inbox
RUN make -C /idem_inbox PG_CONFIG="/usr/lib/postgresql/$PG_MAJOR/bin/pg_config" DESTDIR=/dest install

FROM postgres:${PG_MAJOR}
COPY --from=build /dest/ /
# For databases that docker-entrypoint.sh creates; in one that is there already,
# run CREATE EXTENSION idem_inbox.
ARG INBOX_SCHEMA=public
RUN if [ "$INBOX_SCHEMA" = public ]; then \
        echo 'CREATE EXTENSION idem_inbox;'; \
    else \
        echo "CREATE SCHEMA IF NOT EXISTS \"$INBOX_SCHEMA\";"; \
        echo "CREATE EXTENSION idem_inbox SCHEMA \"$INBOX_SCHEMA\";"; \
    fi >/docker-entrypoint-initdb.d/idem_inbox.sql
# A container's own command replaces CMD, so new volumes also get the setting in
# postgresql.conf.  It goes first there, so that a user's own line wins.
RUN sed -i --follow-symlinks "1i shared_preload_libraries = 'idem_inbox'" \
    "/usr/share/postgresql/$PG_MAJOR/postgresql.conf.sample"
CMD ["postgres", "-c", "shared_preload_libraries=idem_inbox"]
