# shellcheck shell=bash disable=SC2154
# Finds Citus for a sandbox.  CITUS may name the DESTDIR of an installation; otherwise it
# must be installed in PostgreSQL's own directories.

sandbox_keep+=" CITUS"

has_citus()
{
    [ -e "${CITUS:-}$("${PG_CONFIG:-pg_config}" --sharedir 2>/dev/null)/extension/citus.control" ]
}

# citus_settings SOCKET_DIRECTORY: what every node needs.  Call it after sandbox_build.
citus_settings()
{
    if [ -n "${CITUS:-}" ]; then
        cp -rn "$CITUS/." "$IDEM_SANDBOX/dest"
        # Citus looks for its version in pg_available_extensions, which omits that directory.
        printf '%s\n' "citus.enable_version_checks = off" "columnar.enable_version_checks = off"
    fi
    cat "$IDEM_SANDBOX/load.conf"
    printf '%s\n' "citus.enable_statistics_collection = off" \
        "listen_addresses = ''" "unix_socket_directories = '$1'" \
        "citus.local_hostname = '$1'" "citus.node_conninfo = 'sslmode=disable'"
}
