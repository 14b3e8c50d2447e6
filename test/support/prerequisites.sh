# shellcheck shell=bash
# What "make try", "make demo" and "make check" need of a machine.  On Debian they
# install it; elsewhere, one message names all that is missing.  Needs sandbox.sh.
#
# This file must work in Bash 3.2 and with BSD's tools, which is what macOS has.

. "$(dirname "${BASH_SOURCE[0]}")/tap.sh"

can_install()
{
    [ "${SANDBOX_INSTALLS:-yes}" = yes ] && command -v dpkg-query >/dev/null &&
        { [ "$(id -u)" -eq 0 ] || command -v sudo >/dev/null; }
}

# report_missing WHAT REMEDY...: prints one entry of the message.
report_missing()
{
    printf -- '- %s\n' "$1"
    shift
    printf '    %s\n' "$@"
}

missing_tools()
{
    # shellcheck disable=SC2016
    local gnubin='"$(brew --prefix)/opt/%/libexec/gnubin" first in PATH.'

    [ $((BASH_VERSINFO[0] * 100 + BASH_VERSINFO[1])) -ge 404 ] ||
        report_missing "Bash 4.4 or later" \
            'Install it (on macOS, "brew install bash"), and put it first in PATH.'
    { env -C / true && realpath --relative-to=/ / && nproc; } >/dev/null 2>&1 ||
        report_missing "GNU coreutils" \
            'Install the package coreutils. On macOS, run "brew install coreutils", and put' \
            "${gnubin/\%/coreutils}"
    [[ $(tar --version 2>&1) == *"GNU tar"* ]] ||
        report_missing "GNU tar" \
            'Install the package tar. On macOS, run "brew install gnu-tar", and put' \
            "${gnubin/\%/gnu-tar}"
    [[ $(sed --version 2>&1) == *"(GNU sed)"* ]] ||
        report_missing "GNU sed" \
            'Install the package sed. On macOS, run "brew install gnu-sed", and put' \
            "${gnubin/\%/gnu-sed}"
    [[ $(make --version 2>&1) == *"GNU Make"* ]] ||
        report_missing "GNU make" 'Install it, and put it first in PATH under the name "make".'
}

missing_server_parts()
{
    local version compiler bindir=

    version=$("$PG_CONFIG" --version 2>/dev/null | sed 's/[^0-9]*\([0-9]*\).*/\1/') || true
    compiler=$("$PG_CONFIG" --cc 2>/dev/null) || true
    [ "${version:-0}" -lt 15 ] || bindir=$("$PG_CONFIG" --bindir)

    if [ -z "$bindir" ] || [ ! -x "$bindir/postgres" ]; then
        report_missing "A PostgreSQL server, version 15 or later" \
            "$PG_CONFIG was not found, or belongs to an older server or only to a client." \
            'Install a server (on macOS, "brew install postgresql@18"), and add' \
            'PG_CONFIG=/path/to/pg_config to the make command.'
    elif [ ! -e "$("$PG_CONFIG" --includedir-server)/postgres.h" ]; then
        report_missing "The headers of PostgreSQL $version" \
            "Install its development package, such as postgresql-server-dev-$version."
    fi
    PATH=$PATH${bindir:+:$bindir} command -v "${compiler%% *}" gcc >/dev/null ||
        report_missing "A C compiler" 'Install gcc. On macOS, run "xcode-select --install".'
}

# missing_for KIND: what only this kind of test needs.
missing_for()
{
    local tools remedy="Install the package with PostgreSQL's test tools, such as postgresql-test."

    # These programs usually come with the server, whose absence is reported already.
    [ "$1" = tap ] || "$PG_CONFIG" --pgxs >/dev/null 2>&1 || return 0
    tools=$(server_test_tools 2>/dev/null) || true
    case $1 in
        regress)
            [ -x "$tools/regress/pg_regress" ] ||
                report_missing "pg_regress, for the regression tests" "$remedy"
            ;;
        isolation | module)
            [ -x "$tools/isolation/pg_isolation_regress" ] ||
                report_missing "pg_isolation_regress, for the $1 tests" "$remedy"
            ;;
        tap)
            tap_modules >/dev/null 2>&1 ||
                report_missing "PostgreSQL's Perl modules, for the TAP tests" \
                    'Configure PostgreSQL with --enable-tap-tests, or add the directory' \
                    'src/test/perl of its sources to PERL5LIB.'
            { command -v prove && perl -MIPC::Run -e 1; } >/dev/null 2>&1 ||
                report_missing "Perl with prove and IPC::Run, for the TAP tests" \
                    'Install the package libipc-run-perl or perl-IPC-Run, or run "cpan IPC::Run".'
            ;;
    esac
}

# prepare_machine "PACKAGE..." [KIND...]: call it before sandbox_enter.  Sets PG_CONFIG, and
# exits if something essential is missing.  The caller skips a kind of test that cannot run.
prepare_machine()
{
    local packages=$1 essential optional kind

    shift
    [ -z "${IDEM_SANDBOX:-}" ] || return 0
    if can_install; then
        # shellcheck disable=SC2086
        install_missing $packages ${1:+libipc-run-perl}
    elif [[ ${SANDBOX_INSTALLS:-yes} == yes && $packages == *[a-z]* ]]; then
        echo "These Debian packages, or their equivalents, must already be installed: $packages" >&2
    fi
    SANDBOX_INSTALLS=no PG_CONFIG=${PG_CONFIG:-pg_config}

    essential=$(missing_tools; missing_server_parts)
    optional=$(for kind; do missing_for "$kind"; done)
    if [ -n "$essential" ]; then
        printf '%s\n' "Install the following, and try again:" "$essential" ${optional:+"$optional"} >&2
        exit 1
    elif [ -n "$optional" ]; then
        printf '%s\n' "Some tests will be skipped, because this machine lacks:" "$optional" >&2
    fi

    # The sandbox has another PATH and another working directory.
    PG_CONFIG=$(realpath --no-symlinks "$(command -v "$PG_CONFIG")")
}
