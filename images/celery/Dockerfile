# Celery from the Debian packages. Only tests use this image, to migrate and restore a real application.
# Since version 5.5, Celery can store countdown tasks in quorum queues with a TTL.
ARG RELEASE
FROM warren/debian:${RELEASE}
ARG SERIES

RUN apt-get update -q \
 && apt-get install -q -y --no-install-recommends "python3-celery${SERIES:+=$SERIES.*}" \
 && rm -rf /var/lib/apt/lists/* /var/cache/apt/*.bin /var/log/*.log /var/log/apt

USER nobody
