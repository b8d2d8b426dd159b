# Builds the image from source, for the architecture of the engine. `docker compose build` uses it, as does
#   docker build -f deploy/Dockerfile -t rivermark .
# Without a registry, `cargo xtask image` makes the image from a binary that was built on this machine.
ARG RUST_IMAGE=rust:1.100-bookworm

# The workspace without our code. The engine compiles the dependencies again only if this changes.
# A cache mount would need BuildKit, which not every engine has.
FROM ${RUST_IMAGE} AS manifests
WORKDIR /source
COPY . .
RUN find . ! -type d ! -name Cargo.toml ! -name Cargo.lock ! -name lib.rs ! -name main.rs ! -path '*/examples/*.rs' \
        ! -path ./.cargo/config.toml -delete \
    && find . -type d -empty -delete \
    && for file in $(find . -name '*.rs'); do echo 'pub fn main() {}' > "$file"; done

FROM ${RUST_IMAGE} AS build
# `shipped` is optimised as a whole, which takes much longer.
ARG PROFILE=release
WORKDIR /source
# The C library is linked into the binary, because the image contains nothing else.
ENV RUSTFLAGS="-C target-feature=+crt-static"
COPY --from=manifests /source .
# This script compiles Luau, which is a dependency too.
COPY crates/core/lua/build.rs crates/core/lua/
# With an explicit target, that flag does not apply to procedural macros. The Rust image has only its own architecture's target.
RUN cargo build --profile "$PROFILE" --locked --target "$(rustc --print host-tuple)" --bin rivermark
COPY . .
# Cargo goes by modification times, and those of the copied files are from before the empty crates were built.
RUN target="$(rustc --print host-tuple)" \
    && find crates -name '*.rs' -exec touch {} + \
    && touch -t 200001010000 crates/core/lua/build.rs \
    && cargo build --profile "$PROFILE" --locked --target "$target" --bin rivermark \
    && mkdir -p /image/archive /image/data /image/secret /image/tmp /image/etc/rivermark /image/etc/ssl/certs \
    && cp /etc/ssl/certs/ca-certificates.crt /image/etc/ssl/certs/ \
    && cp deploy/image.toml /image/etc/rivermark/rivermark.toml \
    && cp "target/$target/$PROFILE/rivermark" /image/rivermark \
    && rm -rf target

FROM scratch
COPY --from=build --chown=10001:10001 /image/ /
USER 10001:10001
VOLUME /data
ENV RIVERMARK_DATA_DIR=/data RIVERMARK_CONFIG=/etc/rivermark/rivermark.toml
ENV RIVERMARK_DEV_DATA_DIR=/data RIVERMARK_DEV_BIND=0.0.0.0
EXPOSE 6379 16379 8379
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=2s --timeout=3s --start-period=30s --retries=5 CMD ["/rivermark", "health"]
ENTRYPOINT ["/rivermark"]
CMD ["server"]
