# Build it in the root of the repository: docker build -f deploy/Dockerfile -t tautolog .
FROM python:3.13-slim AS build
WORKDIR /source
COPY pyproject.toml requirements.lock README.md LICENSE ./
COPY checkers checkers
COPY files files
COPY reference reference
COPY spec spec
RUN python -m venv /opt/tautolog \
    && /opt/tautolog/bin/pip install --no-cache-dir --constraint requirements.lock ".[fast,codecs,regex,oauth,schemas,remote,worker]"

FROM python:3.13-slim
# Many health checks of compose files run `nc -z`.
RUN apt-get update \
    && apt-get install --yes --no-install-recommends netcat-openbsd \
    && rm -rf /var/lib/apt/lists/*
# The base image has no .pyc files, and user 1000 cannot write them, so each start would compile the standard library.
RUN python -c "import compileall, sysconfig; compileall.compile_dir(sysconfig.get_path('stdlib'), quiet=1)"
COPY deploy/image /opt/image
# The user id and the folders are those of the image apache/kafka, so the mounts of its compose files still fit.
# A new volume gets the owner of the image's folder, so those of Bitnami's and wurstmeister's images exist, too. Group 0 is for `user: 1001`.
RUN useradd --uid 1000 --no-create-home tautolog \
    && install -d -o tautolog -g 0 -m 775 /var/lib/kafka /var/lib/kafka/data /bitnami /bitnami/kafka /bitnami/kafka/data /kafka \
    && sh /opt/image/install \
    && chown -R tautolog /etc/confluent/docker
COPY --from=build /opt/tautolog /opt/tautolog
ENV PATH=/opt/tautolog/bin:$PATH
# Each start of a container gets an empty /dev/shm, which can be written even if the root file system cannot.
ENV TAUTOLOG_READY_FILE=/dev/shm/tautolog-ready.json
USER 1000
VOLUME /var/lib/kafka/data
# Clients, other nodes, metrics.
EXPOSE 9092 9093 9404
HEALTHCHECK --interval=2s --start-period=60s CMD ["/etc/kafka/healthy"]
CMD ["/etc/kafka/docker/run"]
