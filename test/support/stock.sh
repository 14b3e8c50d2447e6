# shellcheck shell=bash disable=SC2154
# A server into which a plain "make install" can write.  Needs a sandbox.

# Copies this machine's server without idem_inbox, and puts its $bindir first in the PATH.
use_stock_server()
{
    mkdir "$sandbox/server"
    "$PG_CONFIG" --bindir --sharedir --pkglibdir --includedir-server | cut -c 2- |
        tar -C / -cf - --exclude='idem_*' --exclude=bitcode -T - | tar -C "$sandbox/server" -xf -
    bindir=$sandbox/server$("$PG_CONFIG" --bindir)
    [[ $("$bindir/pg_config" --sharedir) == "$sandbox"/* ]] || die "$PG_CONFIG: this server cannot be copied"
    unset PG_CONFIG
    PATH=$bindir:$PATH
    : >"$sandbox/load.conf"
}
