# debian_cargo ARGUMENT...: cargo, with Debian's crates
debian_cargo()
{
    cargo --offline --quiet --config 'source.crates-io.replace-with = "debian"' \
        --config 'source.debian.directory = "/usr/share/cargo/registry"' "$@"
}

# build_rust SOURCES TARGET [OPTION...]: if Debian's cargo and crates are there
build_rust()
{
    command -v cargo >/dev/null && [ -d /usr/share/cargo/registry ] || return 0
    debian_cargo build --manifest-path "$1/Cargo.toml" --target-dir "$2" "${@:3}"
}
