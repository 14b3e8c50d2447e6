# shellcheck shell=bash disable=SC2154,SC2034
# Builds the inbox and the packages for the contract suite.  Each build is cached under a hash of
# its sources, so that running one scenario again takes only seconds.

declare -A sources=(
    [extension]="Makefile META.json idem_inbox.control src schema portable"
    [portable]=portable/idem_inbox.sql
    [python]=clients/python/src
    [node]="clients/node/src clients/node/package.json clients/node/tsconfig.json"
    [dotnet]="clients/dotnet/Directory.Build.props clients/dotnet/IdemInbox
              clients/dotnet/IdemInbox.EntityFrameworkCore portable/idem_inbox.sql clients/prelude.sql"
)

node_modules="$node_client_tools $(node_dependencies 'kysely|drizzle-orm|@prisma/.*')"

# archive COMMIT PATH...: an empty COMMIT is the work tree.  Equal files give equal archives.
archive()
{
    if [ -n "$1" ]; then
        git -C "$top" archive "$@"
    else
        tar -C "$top" -cf - --sort=name --mtime=2020-01-01Z --mode=a+rX \
            --exclude={'*.o','*.bc',bin,obj,__pycache__} "${@:2}"
    fi
}

# archives_of PART COMMIT
archives_of()
{
    # shellcheck disable=SC2086
    archive "$2" ${sources[$1]} || return
    [ "$1" != dotnet ] || archive "" clients/tests/contract/drivers/dotnet
}

# build PART COMMIT: sets $built to the directory with the result.
build()
{
    local part=$1 commit=$2 hash

    if [ "$part" = node ]; then
        # shellcheck disable=SC2086
        cache_install node-adapters npm install --prefix "$cache/node-adapters" --no-audit \
            --no-fund --loglevel=error $node_modules
    fi
    hash=$({ "$PG_CONFIG"; cat "${BASH_SOURCE[0]}"; archives_of "$part" "$commit"; } | sha256sum)
    built=$cache/contract-$part-${hash:0:16}
    cache_install "${built##*/}" unpack_and_compile || die "could not build $part"
    touch "$built" "$built.lock"
}

# Closes the cache's lock, which a compiler's server would otherwise inherit and keep.
unpack_and_compile()
(
    exec 9>&-
    mkdir "$built" && cd "$built" && archives_of "$part" "$commit" | tar -xif - || exit
    compile >compile.log 2>&1 || { cat compile.log; exit 1; }
)

compile()
(
    case $part in
        extension)
            PATH=$("$PG_CONFIG" --bindir):$PATH top=$built sandbox=$built sandbox_build_quickly ;;
        python) /usr/bin/python3 -m compileall -q . ;;
        node)
            ln -s "$cache/node-adapters/node_modules" . && ln -s clients/node idem-inbox &&
                node_modules/.bin/tsc -p clients/node ;;
        dotnet) dotnet publish clients/tests/contract/drivers/dotnet -o out --use-current-runtime \
            -maxCpuCount:1 -p:PublishReadyToRun=true ;;
    esac
)

remove_unused_builds()
{
    [ ! -d "$cache" ] || find "$cache" -maxdepth 1 -name 'contract-*' -mtime +2 -exec rm -rf {} +
}
