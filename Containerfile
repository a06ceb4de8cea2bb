# docker buildx build --platform linux/amd64,linux/arm64 -f Containerfile -t REGISTRY/unmoor:0.10.0 --push .
# tests/e2e/test_containerfile.py runs these steps without a container engine.
ARG BASE=docker.io/library/python:3.15-slim

FROM ${BASE} AS build
WORKDIR /src
COPY requirements requirements
RUN python -m venv --without-pip /opt/build \
 && pip --python /opt/build/bin/python install --require-hashes --only-binary :all: -r requirements/build.txt
RUN python -m venv --without-pip /opt/unmoor \
 && pip --python /opt/unmoor/bin/python install --require-hashes --only-binary :all: -r requirements/runtime.txt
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
