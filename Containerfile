# docker buildx build --platform linux/amd64,linux/arm64 -f Containerfile -t REGISTRY/unmoor:0.11.0 --push .
# tests/e2e/test_containerfile.py runs these steps without a container engine.
ARG BASE=docker.io/library/python:3.15-slim
ARG RUST=docker.io/library/rust:1.100-slim

FROM ${BASE} AS tools-amd64

# common-expression-language has no wheel for arm64, so that platform compiles it.
FROM ${RUST} AS rust
FROM ${BASE} AS tools-arm64
RUN apt-get update && apt-get install --yes --no-install-recommends gcc libc6-dev
COPY --from=rust /usr/local/rustup /usr/local/rustup
COPY --from=rust /usr/local/cargo /usr/local/cargo
ENV RUSTUP_HOME=/usr/local/rustup CARGO_HOME=/usr/local/cargo PATH=/usr/local/cargo/bin:$PATH

# Older releases of buildah do not set TARGETARCH.
FROM tools-${TARGETARCH:-amd64} AS build
WORKDIR /src
COPY requirements requirements
RUN python -m venv --without-pip /opt/build \
 && pip --python /opt/build/bin/python install --require-hashes --only-binary :all: -r requirements/build.txt
# Without build isolation, a compilation uses only the locked build backend.
RUN PATH=/opt/build/bin:$PATH pip --python /opt/build/bin/python wheel --require-hashes --no-build-isolation -r requirements/image.txt --wheel-dir wheels \
 && python -m venv --without-pip /opt/unmoor \
 && pip --python /opt/unmoor/bin/python install --no-deps --no-index wheels/*.whl
COPY pyproject.toml README.md LICENSE ./
COPY examples examples
COPY src src
RUN /opt/build/bin/python -m hatchling build --target wheel \
 && pip --python /opt/unmoor/bin/python install --no-deps --no-index dist/*.whl

FROM ${BASE}
COPY --from=build /opt/unmoor /opt/unmoor
ENV PATH=/opt/unmoor/bin:$PATH
# The user owns no file, and unmoor writes only to TMPDIR, so the root file system can be read-only.
USER 65532:65532
ENTRYPOINT ["/opt/unmoor/bin/unmoor"]
CMD ["--help"]
