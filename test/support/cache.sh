# shellcheck shell=bash
# Tools that Debian does not package, and builds, kept between runs.
# The directory can be deleted at any time.

if [ "$(id -u)" -eq 0 ]; then
    # not root's home: the tests run as postgres
    cache=/var/cache/idem_inbox
else
    cache=${XDG_CACHE_HOME:-$HOME/.cache}/idem_inbox
fi

# cache_install NAME COMMAND...: runs the command, which fills $cache/NAME,
# unless the same command has already succeeded.
cache_install()
(
    directory=$cache/$1
    shift
    umask 022
    mkdir -p "$cache" && exec 9>"$directory.lock" && flock 9 || exit 1
    if [ "$(cat "$directory/.installed" 2>/dev/null)" != "$*" ]; then
        rm -rf "$directory"
        "$@" >&2 || { echo "could not install ${directory##*/} with $1" >&2; exit 1; }
        echo "$*" >"$directory/.installed"
    fi
)

# conda_install NAME PACKAGE...: installs from conda-forge into $cache/NAME.
conda_install()
{
    if ! command -v micromamba >/dev/null; then
        echo "micromamba is not installed, and is needed to install ${*:2}" >&2
        return 1
    fi
    cache_install "$1" micromamba create --quiet --yes --prefix "$cache/$1" \
        --override-channels --channel conda-forge "${@:2}"
}

newest_major=18

# conda_postgresql VERSION: installs that server into $cache/postgresql-VERSION.
conda_postgresql()
{
    local target compiler=()

    # From 18 on, the headers and flags need the compiler and the C library that built the server.
    target=linux-$(uname -m | sed 's/^x86_//')
    [ "${1%.*}" -lt 18 ] || compiler=("gcc_$target" "sysroot_$target=2.17")
    conda_install "postgresql-$1" "postgresql=$1" "${compiler[@]}"
}

# use_newest_postgresql: installs that version from conda-forge, and exports its PG_CONFIG.
use_newest_postgresql()
{
    conda_postgresql "$newest_major"
    export PG_CONFIG=$cache/postgresql-$newest_major/bin/pg_config
}
